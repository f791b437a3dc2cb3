//! The changes that lead to snapshots and restores: volumes, claims, orders and reports.

use shoal_common::{
    NodeId, Timestamp,
    data::VolumeInstanceId,
    file::Content,
    inventory::Inventory,
    service::VolumeName,
    snapshot::{Access, OrderStatus, PASSWORD, RepositoryName, Snapshot},
};
use shoal_state::{Cause, Command, SnapshotChange, State, TaskChange, Upkeep};
use std::time::Duration;

use super::dice::Dice;

pub(super) const VOLUME: &str = "data";

/// The next change that the state is ready for.
pub(super) fn any(dice: &mut Dice, state: &State, node: NodeId) -> Command {
    let volume: VolumeName = VOLUME.parse().expect("this is a name");
    if state.snapshots.setup.is_none() {
        let access = Access::new("/backup".to_owned(), [(PASSWORD.to_owned(), "x".repeat(16))].into());
        return SnapshotChange::SetUp {
            access: access.expect("this is a location"),
            seed: Content(vec![1]),
            location: None,
        }
        .into();
    }
    if let Some(&(node, order)) = state.snapshots.orders.keys().next() {
        let taken =
            Snapshot { id: "0123abcd".parse().expect("this is an id"), time: Timestamp(1), pause: Duration::ZERO };
        let status =
            if dice.below(4) == 0 { OrderStatus::Failed("no disk".to_owned()) } else { OrderStatus::Done(taken) };
        return SnapshotChange::Report { node, order, status }.into();
    }
    if !state.instances.contains_key(&node) {
        let (volumes, instances) = ([(volume.clone(), None)].into(), [(volume, VolumeInstanceId(node.0))].into());
        let report = state.volumes_report(node, Inventory { volumes, instances, ..Inventory::default() });
        return Command::ReportContainers { reports: Vec::new(), volumes: report.into_iter().collect() };
    }
    let claims = Vec::from_iter(state.claims.values().filter_map(|claim| Some((&claim.of, claim.data.as_ref()?.node))));
    let Some(&(slot, node)) = dice.pick(&claims) else {
        let claim = |task| TaskChange::Claim { task, volumes: [(VOLUME.to_owned(), volume.clone())].into() };
        return Command::Orchestrate { changes: state.tasks.keys().copied().map(claim).collect() };
    };
    let request = state.snapshots.slots.get(slot).and_then(|it| it.restore_request.as_ref());
    let change = match (request, slot.clone()) {
        (Some(request), slot) => SnapshotChange::Fetch { slot, node, cause: Cause::Request(request.entry), plan: None },
        (None, slot) if !state.snapshots.may_take(&slot.service) => {
            let repository = RepositoryName::Service(slot.service);
            SnapshotChange::Finish { repository, step: Upkeep::Create, begun: state.applied, error: None }
        }
        (None, slot) if dice.below(2) == 0 => SnapshotChange::Take { slot },
        (None, slot) => SnapshotChange::RequestRestore { slot, snapshot: None, to: None, plan: None },
    };
    change.into()
}
