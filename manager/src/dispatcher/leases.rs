//! Renews the leases of a host's single writers.

use shoal_common::{LogIndex, NodeId, TaskId, assignment::LeaseTerm, node::Liveness};
use shoal_proto::pb;
use shoal_state::{State, TaskChange};

/// `state` must come from a linearizable read that began after the request arrived. The leader counts the time of a
/// lease from the entry that calls the node down, so nothing may be renewed after that entry.
pub(super) fn renew(state: &State, node: NodeId, asked: &pb::RenewLeasesRequest) -> pb::RenewLeasesReply {
    let is_ready = state.nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Ready && !node.left);
    let mut reply = pb::RenewLeasesReply::default();
    for &id in &asked.tasks {
        let task = state.tasks.get(&TaskId(id));
        match task.filter(|task| task.node == Some(node) && !task.status.state.is_terminal()) {
            None => reply.ended.push(id),
            Some(task) => {
                let lease = task.lease.filter(|_| is_ready);
                reply.renewed_ms.extend(lease.map(|lease| (id, u64::try_from(lease.as_millis()).unwrap_or(u64::MAX))));
            }
        }
    }
    reply
}

/// The open offers of leases that the host has accepted for its own tasks.
pub(super) fn accepted(state: &State, node: NodeId, asked: &pb::RenewLeasesRequest) -> Vec<TaskChange> {
    let is_open = |(task, offer): &(TaskId, LogIndex)| {
        let task = state.tasks.get(task).filter(|task| task.node == Some(node) && task.is_live());
        task.is_some_and(|task| task.lease_term == LeaseTerm::Offered(*offer))
    };
    let all = asked.accepted.iter().map(|(task, offer)| (TaskId(*task), LogIndex(*offer)));
    all.filter(is_open).map(|(task, offer)| TaskChange::AcceptLease { task, offer }).collect()
}
