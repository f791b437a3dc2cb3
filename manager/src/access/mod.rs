//! Which calls other hosts may make: the table of [`shoal_proto::access`], enforced before the router.
//!
//! A certificate is valid for months, and says only what its node was when it was issued. So each call looks up the
//! membership: on a manager in the state, on other hosts in the managers' last assignment. For users, see [`Gate`].

mod answers;
mod body;
mod close;
mod guard;
mod in_flight;
mod machines;
mod named;
mod pace;
mod revoke;
mod users;

use shoal_common::{
    NodeId, WorkloadId,
    docker_socket::DockerSocket,
    node::Role,
    user::{Access, Origin, Principal},
};
use shoal_proto::Who;
use shoal_rt::PeerIdentity;
use std::{fmt, sync::Arc};
use tonic::Status;

use crate::{ManagerHandle, refused, removed};

pub use close::close_departed;
pub use guard::Guard;
pub(crate) use machines::OfLostHistory;
pub use revoke::close_revoked;
pub use users::{Calling, Gate, KeepsImages};

/// Whether a node is among the managers in this host's last assignment.
pub type IsManager = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// What this host knows about the members of the cluster.
#[derive(Clone)]
pub struct Members {
    handle: ManagerHandle,
    is_manager: IsManager,
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Members").field("handle", &self.handle).finish_non_exhaustive()
    }
}

/// Whether a node is a manager, a worker or removed, as far as this host knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Manager,
    /// The node is not a manager. A host that is itself a worker counts every node outside its list of managers as a
    /// worker.
    Worker,
    Removed,
    /// This manager may be behind, and not know the node yet.
    Unknown,
}

/// Whether a call is admitted.
#[derive(Debug)]
enum Verdict {
    Admitted,
    Refused(Status),
    /// This manager may be behind, so the leader's state decides.
    Ask,
}

impl Members {
    pub fn new(handle: ManagerHandle, is_manager: IsManager) -> Self {
        Self { handle, is_manager }
    }

    fn standing(&self, node: NodeId) -> Standing {
        let Ok(manager) = self.handle.manager() else {
            return if (self.is_manager)(node) { Standing::Manager } else { Standing::Worker };
        };
        let states = manager.consensus.state();
        let state = states.borrow();
        match state.nodes.get(&node).map(|n| n.role) {
            Some(Role::Manager) => Standing::Manager,
            Some(Role::Worker) => Standing::Worker,
            None if state.was_removed(node) => Standing::Removed,
            None => Standing::Unknown,
        }
    }

    /// Looks the node up in the leader's state. A host that is not a manager uses its last assignment instead.
    async fn confirmed(&self, node: NodeId) -> Result<Standing, Status> {
        let Ok(manager) = self.handle.manager() else { return Ok(self.standing(node)) };
        let state = manager.consensus.read().await.map_err(refused)?;
        Ok(match state.nodes.get(&node).map(|n| n.role) {
            Some(Role::Manager) => Standing::Manager,
            Some(Role::Worker) => Standing::Worker,
            None => Standing::Removed,
        })
    }

    /// Whether the node is a voter or a learner. A demoted manager is one until it has left the group.
    fn is_member(&self, node: NodeId) -> bool {
        let Ok(manager) = self.handle.manager() else { return false };
        let leadership = manager.consensus.leadership();
        let leadership = leadership.borrow();
        leadership.voters.contains(&node) || leadership.learners.contains(&node)
    }

    /// Admits a call that a host forwards for a task. The task must run on that host and mount Docker's socket. A
    /// standalone container does not count, because the host could create one itself.
    fn forwarded(&self, node: NodeId, task: Option<WorkloadId>) -> Result<Calling, Status> {
        let state = self.handle.manager()?.consensus.state().borrow().clone();
        let reads = |id: &WorkloadId| {
            let task = state.task_with(*id).filter(|task| task.node == Some(node) && !task.status.state.is_terminal());
            task.is_some_and(|task| {
                let sidecar = task.sidecars().find(|(sidecar, _)| sidecar == id).map(|(_, sidecar)| &sidecar.container);
                DockerSocket::of(sidecar.unwrap_or(&task.spec.container)).and_then(DockerSocket::access).is_some()
            })
        };
        let refusal =
            || Status::permission_denied("a host can make this call only for a task that mounts Docker's socket");
        let task = task.filter(reads).ok_or_else(refusal)?;
        Ok(Calling { principal: Principal::Container(task, Access::Read), origin: Origin::Host })
    }

    async fn admit(&self, who: Who, identity: Option<PeerIdentity>) -> Result<(), Status> {
        match verdict(who, identity, |node| self.standing(node)) {
            Verdict::Admitted => Ok(()),
            Verdict::Refused(status) => Err(status),
            Verdict::Ask => {
                let Some(identity) = identity else { return Err(no_certificate()) };
                let standing = self.confirmed(identity.node).await?;
                match verdict(who, Some(identity), |_| standing) {
                    Verdict::Admitted => Ok(()),
                    Verdict::Refused(status) => Err(status),
                    Verdict::Ask => Err(no_manager(identity.node)),
                }
            }
        }
    }
}

fn no_certificate() -> Status {
    Status::unauthenticated("this call needs a node's certificate")
}

fn no_manager(node: NodeId) -> Status {
    Status::permission_denied(format!(
        "{node} is not a manager, as far as this host knows: only managers can make this call"
    ))
}

fn verdict(who: Who, identity: Option<PeerIdentity>, standing: impl Fn(NodeId) -> Standing) -> Verdict {
    let identity = match (who, identity) {
        (Who::Local, _) => {
            return Verdict::Refused(Status::permission_denied("this call is only possible on the host's own socket"));
        }
        (Who::Stranger, _) => return Verdict::Admitted,
        (Who::Former | Who::Holder | Who::Node | Who::Forwarder | Who::Manager | Who::Member, None) => {
            return Verdict::Refused(no_certificate());
        }
        (Who::Former, Some(_)) => return Verdict::Admitted,
        (Who::Holder | Who::Node | Who::Forwarder | Who::Manager | Who::Member, Some(identity)) => identity,
    };
    let node = identity.node;
    let worker = identity.role == Role::Worker;
    match (who, standing(node)) {
        (_, Standing::Removed) => Verdict::Refused(removed(node)),
        (Who::Manager | Who::Member, _) if worker => Verdict::Refused(no_manager(node)),
        (Who::Local | Who::Stranger | Who::Former | Who::Member, _) => Verdict::Admitted,
        (Who::Holder | Who::Node | Who::Forwarder | Who::Manager, Standing::Manager) => Verdict::Admitted,
        (Who::Holder | Who::Node | Who::Forwarder, Standing::Worker) => Verdict::Admitted,
        // The node may have been promoted in log entries that this manager has not applied yet.
        (Who::Manager, Standing::Worker) => Verdict::Ask,
        (Who::Holder | Who::Node | Who::Forwarder | Who::Manager, Standing::Unknown) => Verdict::Ask,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Standing::{Manager, Removed, Unknown, Worker};
    use tonic::Code;

    /// The whole table: the result for each certificate and each standing.
    #[test]
    fn a_certificate_alone_opens_nothing() {
        let yes = "yes";
        let outcome = |who, role: Option<Role>, standing| {
            let identity = role.map(|role| PeerIdentity { node: NodeId(7), role });
            match verdict(who, identity, |_| standing) {
                Verdict::Admitted => yes,
                Verdict::Ask => "ask",
                Verdict::Refused(status) if status.code() == Code::Unauthenticated => "certificate",
                Verdict::Refused(status) if status.code() == Code::PermissionDenied => "no",
                Verdict::Refused(status) => panic!("{status}"),
            }
        };
        let (none, worker, manager) = (None, Some(Role::Worker), Some(Role::Manager));
        for (who, role, [is_manager, is_worker, is_removed, is_unknown]) in [
            (Who::Local, none, ["no"; 4]),
            (Who::Local, manager, ["no"; 4]),
            (Who::Stranger, none, [yes; 4]),
            (Who::Stranger, manager, [yes; 4]),
            (Who::Former, none, ["certificate"; 4]),
            (Who::Former, worker, [yes; 4]),
            (Who::Holder, none, ["certificate"; 4]),
            (Who::Holder, worker, [yes, yes, "no", "ask"]),
            (Who::Node, none, ["certificate"; 4]),
            (Who::Node, worker, [yes, yes, "no", "ask"]),
            (Who::Node, manager, [yes, yes, "no", "ask"]),
            (Who::Manager, none, ["certificate"; 4]),
            (Who::Manager, worker, ["no"; 4]),
            (Who::Manager, manager, [yes, "ask", "no", "ask"]),
            (Who::Member, none, ["certificate"; 4]),
            (Who::Member, worker, ["no"; 4]),
            (Who::Member, manager, [yes, yes, "no", yes]),
        ] {
            let answers = [Manager, Worker, Removed, Unknown].map(|standing| outcome(who, role, standing));
            assert_eq!(answers, [is_manager, is_worker, is_removed, is_unknown], "{who:?} {role:?}");
        }
    }
}
