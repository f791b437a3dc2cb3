//! Gives a host the keys for its orders of snapshots, and takes its reports on them.

use shoal_common::{LogIndex, NodeId, snapshot::OrderStatus};
use shoal_proto::pb;
use shoal_state::{SnapshotChange, State};
use tonic::Status;

pub(super) fn access(
    state: &State,
    node: NodeId,
    asked: &pb::GetRepositoryRequest,
) -> Result<pb::RepositoryAccess, Status> {
    let access = || {
        let order = &state.snapshots.orders.get(&(node, LogIndex(asked.order)))?.assigned;
        let service = if asked.service.is_empty() { order.slot.service.clone() } else { asked.service.parse().ok()? };
        Some(state.snapshots.setup.as_ref().filter(|_| order.uses(&service))?.access_for_hosts(&service))
    };
    let access = access().ok_or_else(|| Status::not_found(format!("{node} has no order {}", asked.order)))?;
    Ok((&access).into())
}

/// `None` if the report says nothing new, or the order is not the host's.
pub(super) fn news(state: &State, node: NodeId, order: LogIndex, status: OrderStatus) -> Option<SnapshotChange> {
    let open = state.snapshots.orders.get(&(node, order))?;
    let is_known = matches!(&status, OrderStatus::UnderWay(progress) if *progress == open.progress);
    (!is_known).then_some(SnapshotChange::Report { node, order, status })
}
