//! The errors of commands: a sentence for people, and an exit status for scripts.

use shoal_client::{
    containers,
    context::{self, store},
    endpoint,
    recovery::Outage,
};
use shoal_common::{Invalid, WorkloadId};
use shoal_flags::{Usage, of_a_flag};
use shoal_rt::connect::root_cause;
use std::{error::Error as _, fmt};
use tonic::{Code, Status};

/// Exit statuses. Scripts rely on them, so their meaning never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    General = 1,
    Usage = 2,
    NotFound = 3,
    /// The object is taken or in use, or it has changed in the meantime.
    Conflict = 4,
    /// The service has not converged yet, or its tasks keep failing.
    NotConverged = 5,
    /// No address, port, node or resource is free for the request.
    NotPlaced = 6,
    /// No daemon or manager answers, or the managers have no quorum.
    NoManager = 7,
    NotAllowed = 8,
    /// `doctor` has found warnings, and no error.
    Warnings = 9,
    /// `doctor` has found an error, or the packet of `trace` has not arrived.
    Broken = 10,
    /// As in Docker, `run` exits with this if Shoal has failed, and not the container's program.
    NotRun = 125,
    /// The program cannot be executed.
    NotExecutable = 126,
    /// The program does not exist.
    NoProgram = 127,
}

impl Exit {
    /// The exit status for a process that could not be started, by the exit code that the runtime reported.
    fn of_unstarted(code: Option<i32>) -> Self {
        match code {
            Some(126) => Exit::NotExecutable,
            Some(127) => Exit::NoProgram,
            Some(_) | None => Exit::NotRun,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into() }
    }

    /// `run` exits with 125 for every error that is not about the program.
    pub(crate) fn of_run(self) -> Self {
        match self.exit {
            Exit::NotExecutable | Exit::NoProgram => self,
            _ => Self { exit: Exit::NotRun, ..self },
        }
    }

    /// Replaces the container's id, which the host reports, by the name that the user typed.
    pub(crate) fn calling(self, id: u64, name: &str) -> Self {
        Self {
            message: self.message.replace(&format!("container {}", WorkloadId(id)), &format!("container {name}")),
            ..self
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<Invalid> for Failure {
    fn from(e: Invalid) -> Self {
        Self::usage(of_a_flag(&e.to_string()))
    }
}

impl From<Usage> for Failure {
    fn from(e: Usage) -> Self {
        Self::usage(e.message)
    }
}

impl From<std::io::Error> for Failure {
    fn from(e: std::io::Error) -> Self {
        Self::new(Exit::General, e.to_string())
    }
}

impl From<shoal_client::Error> for Failure {
    fn from(e: shoal_client::Error) -> Self {
        endpoint::Error::from(e).into()
    }
}

impl From<endpoint::Error> for Failure {
    fn from(e: endpoint::Error) -> Self {
        Self::new(if e.is_forbidden() { Exit::NotAllowed } else { Exit::NoManager }, e.to_string())
    }
}

impl From<context::Error> for Failure {
    fn from(e: context::Error) -> Self {
        let exit = match e {
            context::Error::Dial(e) => return e.into(),
            context::Error::Store(e) => return e.into(),
            context::Error::Refused(_) => Exit::NotAllowed,
            context::Error::Count | context::Error::NoTls | context::Error::Relative(_) => Exit::Usage,
            context::Error::NoManager(..) | context::Error::NoQuorum { .. } => Exit::NoManager,
            context::Error::OtherCluster { .. } => Exit::Conflict,
        };
        Self::new(exit, e.to_string())
    }
}

impl From<store::Error> for Failure {
    fn from(e: store::Error) -> Self {
        let exit = match e {
            store::Error::NotFound(_) => Exit::NotFound,
            store::Error::Exists(_) => Exit::Conflict,
            store::Error::BuiltIn | store::Error::NoHome => Exit::Usage,
            store::Error::File { .. } => Exit::General,
        };
        Self::new(exit, e.to_string())
    }
}

impl From<containers::Error> for Failure {
    fn from(e: containers::Error) -> Self {
        match e {
            containers::Error::Call(status) => status.into(),
            containers::Error::Unstarted { why, exit_code } => Self::new(Exit::of_unstarted(exit_code), why),
        }
    }
}

impl From<Outage> for Failure {
    fn from(outage: Outage) -> Self {
        match outage {
            Outage::Failing(why) => Self::new(Exit::NotConverged, why),
            Outage::Unplaced(why) => Self::new(Exit::NotPlaced, why),
        }
    }
}

impl From<Status> for Failure {
    fn from(s: Status) -> Self {
        // An error has a source if the call reached no server or its connection broke. A server's own answer has none.
        if s.source().is_some() {
            let why = match shoal_client::is_cut_off(&s) {
                true => "the manager has closed it: it is stopping or has no leader, or your key or one of your grants was revoked".to_owned(),
                false => root_cause(&s),
            };
            return Self::new(Exit::NoManager, format!("the connection to the shoal daemon broke: {why}"));
        }
        let (exit, unexplained) = match s.code() {
            Code::InvalidArgument | Code::OutOfRange => {
                (Exit::Usage, "the daemon refused a value, and did not say which")
            }
            Code::NotFound => (Exit::NotFound, "it does not exist"),
            Code::AlreadyExists => (Exit::Conflict, "it already exists"),
            Code::FailedPrecondition => (Exit::Conflict, "the current state does not allow it"),
            Code::Aborted => {
                (Exit::Conflict, "somebody else changed it in the meantime: check it, and repeat the command")
            }
            Code::ResourceExhausted => (Exit::NotPlaced, "there is no address, subnet or resource left for it"),
            Code::Unavailable => (Exit::NoManager, "no manager answers, or the managers have no quorum"),
            Code::DeadlineExceeded => (Exit::NoManager, "no manager answered in time"),
            Code::PermissionDenied | Code::Unauthenticated => (Exit::NotAllowed, "permission denied"),
            Code::Unimplemented => {
                let message = "this host cannot do that: it is not a manager, or its daemon is older than this program";
                return Self::new(Exit::NoManager, message);
            }
            Code::Cancelled => (Exit::General, "the daemon cancelled the command"),
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
                (Exit::General, "the daemon failed, and did not say why: see its log")
            }
        };
        let message = if s.message().is_empty() { unexplained } else { s.message() };
        Self::new(exit, if exit == Exit::Usage { of_a_flag(message) } else { message.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_code_has_an_exit_status_and_a_message() {
        for (code, number) in [
            (Code::InvalidArgument, 2),
            (Code::OutOfRange, 2),
            (Code::NotFound, 3),
            (Code::AlreadyExists, 4),
            (Code::FailedPrecondition, 4),
            (Code::Aborted, 4),
            (Code::ResourceExhausted, 6),
            (Code::Unavailable, 7),
            (Code::DeadlineExceeded, 7),
            (Code::Unimplemented, 7),
            (Code::PermissionDenied, 8),
            (Code::Unauthenticated, 8),
            (Code::Internal, 1),
            (Code::Unknown, 1),
            (Code::Cancelled, 1),
        ] {
            let silent = Failure::from(Status::new(code, ""));
            assert_eq!(silent.exit as i32, number, "{code:?}");
            assert!(!silent.message.is_empty() && !silent.message.contains("status"), "{code:?}: {silent}");
            if code != Code::Unimplemented {
                assert_eq!(
                    Failure::from(Status::new(code, "network blue is in use by web")).message,
                    "network blue is in use by web"
                );
            }
        }
    }

    #[test]
    fn errors_name_the_flag_instead_of_the_api_field() {
        for (told, shown) in [
            ("subnets[0].ip_range: \"x\" is invalid: a.b", "ip-range: \"x\" is invalid: a.b"),
            ("container.image: bad", "image: bad"),
            ("networks[1]: bad", "network: bad"),
            ("container.mounts[0].source: bad", "mount source: bad"),
            ("mounts.target: bad", "mount target: bad"),
            ("ports[0].host_port: bad", "publish: bad"),
            ("publish[0].target: bad", "publish: bad"),
            ("container.ports[0].name: bad", "service-port: bad"),
            ("container.dns[1]: bad", "dns: bad"),
            ("container.dns-search[0]: bad", "dns-search: bad"),
            ("container.env.A.B: bad", "env A.B: bad"),
            ("bridge.com.docker.network.bridge.name: bad", "opt com.docker.network.bridge.name: bad"),
            ("parent@w1.example: bad", "opt parent@w1.example: bad"),
            ("mtu: bad", "opt mtu: bad"),
            ("subnets[0].aux_addresses.nas: bad", "aux-address nas: bad"),
            ("resources.limits.memory_bytes: bad", "limit-memory: bad"),
            ("update.parallelism: bad", "update-parallelism: bad"),
            ("placement.constraints[0]: bad", "constraint: bad"),
            ("cannot parse this: bad", "cannot parse this: bad"),
            ("bad", "bad"),
        ] {
            assert_eq!(Failure::from(Status::invalid_argument(told)).message, shown);
        }
    }

    #[test]
    fn a_broken_connection_is_not_reported_as_the_servers_answer() {
        let broken = std::io::Error::new(std::io::ErrorKind::BrokenPipe, "broken pipe");
        let f = Failure::from(Status::from_error(Box::new(broken)));
        assert_eq!(
            (f.exit, f.message.as_str()),
            (Exit::NoManager, "the connection to the shoal daemon broke: broken pipe")
        );
        let cut_off = Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)));
        assert!(Failure::from(cut_off).message.contains("revoked"));
    }
}
