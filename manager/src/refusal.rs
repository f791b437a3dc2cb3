//! Why a call is refused, and the only map from refusals to gRPC statuses.

use shoal_common::{Invalid, Name, WorkloadId};
use shoal_raft::ProposeError;
use shoal_state::{Command, Rejection, State};
use std::{sync::Arc, time::Duration};
use tonic::{Code, Status};

/// Why a call fails. The text is for the user, so no variant has the id of a node: see `State::node_name`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Denied(Box<Denial>),
    #[error(transparent)]
    Unanswered(#[from] ProposeError),
    /// The call asks for more than a limit allows.
    #[error("{0}")]
    TooMuch(String),
    /// A worker's users asked about another host.
    #[error("on a worker, you can access only that host's containers and networks: run the command on a manager")]
    NotYours,
    #[error("{0} belongs to the whole cluster: run the command on a manager")]
    ManagersOnly(String),
    #[error("network {0} cannot be joined after a container is created: create a new one with --network {0}")]
    StackJoined(String),
    #[error("network {0} cannot be left: it is fixed when a container is created")]
    StackLeft(String),
    #[error("{0} is running: stop it first, or remove it with --force; its service then creates a replacement")]
    TaskRuns(WorkloadId),
    #[error("{task} is a task of service {service}, so it cannot be {what}: change the service instead")]
    TaskOfService { task: WorkloadId, service: Name, what: &'static str },
    #[error(
        "without {leaving} the managers would lose their quorum, because {} does not answer: start it again, \
         or demote it first (shoal node demote {})",
        .silent.join(" and "), .silent.first().map_or("", String::as_str)
    )]
    LosesQuorum { leaving: String, silent: Vec<String> },
    #[error("{0}")]
    Exposes(String),
    #[error(
        "{node} does not have the managers' log yet: {why}. It becomes a manager when it can, unless you demote it"
    )]
    LacksLog { node: String, why: String },
    #[error("timed out after {0:?} waiting for the container")]
    TooLate(Duration),
    #[error("this host is not a manager any more: try again")]
    Ending,
    #[error("volume {volume} cannot move: {why}")]
    Immovable { volume: String, why: String },
    #[error(
        "no flows were learned on network {0}; begin with 'shoal network update --policy learn {0}', under which all \
         connections pass"
    )]
    NothingLearned(Name),
    #[error("the stack has changed since this plan was made: make a new plan")]
    PlanOutdated,
    #[error("the cluster's CA certificate cannot be read: {0}")]
    BadCertificate(String),
}

/// A command that was refused for lack of a right. It travels in the status to the gate, which records it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Denial {
    pub(crate) why: Rejection,
    /// The action and the target for the audit.
    pub(crate) deed: Option<(String, String)>,
}

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Self {
        Refusal::Rejected(Rejection::Invalid(invalid))
    }
}

impl Refusal {
    /// The refusal of a command that is judged here, and never reaches the log.
    pub(crate) fn denied(state: &State, command: &Command, why: Rejection) -> Self {
        let deed = state.deed(command).map(|(action, target)| (action.to_owned(), target));
        Self::Denied(Box::new(Denial { why, deed }))
    }

    pub(crate) fn code(&self) -> Code {
        match self {
            Refusal::Rejected(rejection) => of_rejection(rejection),
            Refusal::Denied(denial) => of_rejection(&denial.why),
            Refusal::Unanswered(error) => of_propose(error),
            Refusal::TooMuch(_) => Code::ResourceExhausted,
            Refusal::NotYours | Refusal::ManagersOnly(_) => Code::PermissionDenied,
            Refusal::StackJoined(_)
            | Refusal::StackLeft(_)
            | Refusal::TaskRuns(_)
            | Refusal::Immovable { .. }
            | Refusal::TaskOfService { .. }
            | Refusal::Exposes(_)
            | Refusal::NothingLearned(_)
            | Refusal::LosesQuorum { .. } => Code::FailedPrecondition,
            Refusal::TooLate(_) | Refusal::LacksLog { .. } => Code::DeadlineExceeded,
            Refusal::Ending => Code::Unavailable,
            Refusal::PlanOutdated => Code::Aborted,
            Refusal::BadCertificate(_) => Code::Internal,
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Unanswered(ProposeError::NotInitialised) => shoal_rt::not_a_manager::status(refusal.to_string()),
            Refusal::Denied(denial) => {
                let mut status = Status::permission_denied(denial.to_string());
                status.set_source(Arc::<Denial>::from(denial));
                status
            }
            _ => Status::new(refusal.code(), refusal.to_string()),
        }
    }
}

fn of_rejection(rejection: &Rejection) -> Code {
    match rejection {
        Rejection::Invalid(_) => Code::InvalidArgument,
        Rejection::NotFound { .. } => Code::NotFound,
        Rejection::NameTaken { .. }
        | Rejection::FileExists { .. }
        | Rejection::NotOfStack { .. }
        | Rejection::NoEarlierDeploy { .. }
        | Rejection::SubnetOverlap { .. }
        | Rejection::UnderlayOverlap { .. }
        | Rejection::AddressTaken { .. }
        | Rejection::PortTaken { .. }
        | Rejection::RouteTaken { .. }
        | Rejection::ConnectedAlready { .. } => Code::AlreadyExists,
        Rejection::PoolExhausted { .. }
        | Rejection::PoolsFull { .. }
        | Rejection::VniExhausted
        | Rejection::IngressExhausted
        | Rejection::AddressesExhausted { .. }
        | Rejection::PortsExhausted { .. }
        | Rejection::OverQuota { .. }
        | Rejection::ResourceTaken { .. } => Code::ResourceExhausted,
        Rejection::VersionConflict { .. } | Rejection::MoveOvertaken { .. } => Code::Aborted,
        Rejection::AlreadyInitialised
        | Rejection::NotInitialised
        | Rejection::NetworkInUse { .. }
        | Rejection::NetworkCannotChange { .. }
        | Rejection::FileInUse { .. }
        | Rejection::OverlapInService { .. }
        | Rejection::ContainerRuns { .. }
        | Rejection::StackInUse { .. }
        | Rejection::StackGone { .. }
        | Rejection::NotConnected { .. }
        | Rejection::NeverConnected { .. }
        | Rejection::NotAttachable { .. }
        | Rejection::NetworkElsewhere { .. }
        | Rejection::NoParent { .. }
        | Rejection::DataInUse { .. }
        | Rejection::VolumeMoves { .. }
        | Rejection::PredefinedNetwork { .. }
        | Rejection::LocalNetwork { .. }
        | Rejection::NodeIsReady { .. }
        | Rejection::NodeIsManager { .. }
        | Rejection::LastManager { .. }
        | Rejection::Rotating
        | Rejection::SnapshotsNotSetUp
        | Rejection::SnapshotsReadOnly
        | Rejection::RestoreUnderWay { .. }
        | Rejection::NamesInUse { .. }
        | Rejection::LevelUnknown { .. } => Code::FailedPrecondition,
        Rejection::NotYourTask { .. }
        | Rejection::Forbidden { .. }
        | Rejection::LoginNotGranted { .. }
        | Rejection::NameNotGranted { .. } => Code::PermissionDenied,
        Rejection::NodeDown { .. } => Code::Unavailable,
    }
}

fn of_propose(error: &ProposeError) -> Code {
    match error {
        ProposeError::NotInitialised | ProposeError::AboveLevel { .. } => Code::FailedPrecondition,
        ProposeError::TooLarge { .. } => Code::InvalidArgument,
        ProposeError::NoLeader { .. }
        | ProposeError::Unconfirmed { .. }
        | ProposeError::Unread { .. }
        | ProposeError::Stopped(_) => Code::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{LogIndex, NodeId};

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    #[test]
    fn each_refusal_has_the_code_that_the_interface_promises() {
        let text = |s: &str| s.to_owned();
        let rejections = [
            (Rejection::AlreadyInitialised, Code::FailedPrecondition),
            (Rejection::NotInitialised, Code::FailedPrecondition),
            (Invalid::new("port", 0, "a port").into(), Code::InvalidArgument),
            (Rejection::NotFound { kind: text("service"), name: text("web") }, Code::NotFound),
            (
                Rejection::NameTaken { kind: text("service"), name: name("web"), holder: text("svc-1") },
                Code::AlreadyExists,
            ),
            (
                Rejection::SubnetOverlap { subnet: text("a"), other: text("b"), holder: text("net-1") },
                Code::AlreadyExists,
            ),
            (
                Rejection::UnderlayOverlap { subnet: text("a"), other: text("b"), node: text("node-1") },
                Code::AlreadyExists,
            ),
            (Rejection::PoolExhausted { pool: text("10.0.0.0/8"), used: 9 }, Code::ResourceExhausted),
            (Rejection::VniExhausted, Code::ResourceExhausted),
            (
                Rejection::AddressesExhausted {
                    network: name("blue"),
                    subnet: text("10.0.1.0/29"),
                    total: 5,
                    holders: text("web"),
                },
                Code::ResourceExhausted,
            ),
            (Rejection::NetworkInUse { network: name("blue"), users: text("web") }, Code::FailedPrecondition),
            (
                Rejection::OverlapInService {
                    first: name("blue"),
                    second: name("red"),
                    subnet: text("a"),
                    other: text("b"),
                },
                Code::FailedPrecondition,
            ),
            (
                Rejection::VersionConflict { service: name("web"), given: LogIndex(1), current: LogIndex(2) },
                Code::Aborted,
            ),
            (Rejection::NodeIsReady { node: text("node-2") }, Code::FailedPrecondition),
            (Rejection::NodeDown { node: text("w1") }, Code::Unavailable),
            (Rejection::NodeIsManager { node: text("node-2") }, Code::FailedPrecondition),
            (Rejection::LastManager { node: text("node-1") }, Code::FailedPrecondition),
            (Rejection::NotYourTask { task: WorkloadId(1), node: NodeId(2) }, Code::PermissionDenied),
            (Rejection::ContainerRuns { container: name("a") }, Code::FailedPrecondition),
            (Rejection::StackInUse { container: name("a"), user: name("b") }, Code::FailedPrecondition),
            (Rejection::StackGone { container: name("a") }, Code::FailedPrecondition),
            (Rejection::NotConnected { container: name("a"), network: name("blue") }, Code::FailedPrecondition),
            (Rejection::NeverConnected { container: name("a"), stack: text("loopback") }, Code::FailedPrecondition),
            (Rejection::ConnectedAlready { container: name("a"), network: name("blue") }, Code::AlreadyExists),
            (Rejection::NotAttachable { network: name("blue") }, Code::FailedPrecondition),
            (Rejection::NetworkElsewhere { network: name("br"), node: NodeId(2) }, Code::FailedPrecondition),
            (Rejection::NoParent { network: name("lan"), node: text("w1") }, Code::FailedPrecondition),
            (Rejection::AddressTaken { address: text("10.0.0.9"), holder: text("container a") }, Code::AlreadyExists),
            (Rejection::PortTaken { port: text("80/tcp"), holder: text("container a") }, Code::AlreadyExists),
            (Rejection::RouteTaken { route: text("a.test"), holder: text("service a") }, Code::AlreadyExists),
            (Rejection::PortsExhausted { node: NodeId(2) }, Code::ResourceExhausted),
            (Rejection::IngressExhausted, Code::ResourceExhausted),
            (Rejection::PredefinedNetwork { network: text("bridge") }, Code::FailedPrecondition),
            (Rejection::LocalNetwork { network: name("br"), driver: text("bridge") }, Code::FailedPrecondition),
        ];
        for (rejection, code) in rejections {
            let status = Status::from(Refusal::from(rejection.clone()));
            assert_eq!((status.code(), status.message()), (code, rejection.to_string().as_str()));
        }
        let unanswered = [
            (ProposeError::NotInitialised, Code::FailedPrecondition),
            (ProposeError::TooLarge { bytes: 2 << 20 }, Code::InvalidArgument),
            (ProposeError::NoLeader { reachable: text("1 of 3") }, Code::Unavailable),
            (ProposeError::Unconfirmed { why: text("the disk is full") }, Code::Unavailable),
            (ProposeError::Stopped(text("disk full")), Code::Unavailable),
        ];
        for (error, code) in unanswered {
            assert_eq!(Status::from(Refusal::from(error.clone())).code(), code, "{error}");
        }
    }
}
