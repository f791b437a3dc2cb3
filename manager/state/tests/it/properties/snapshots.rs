//! The commands that concern snapshots.

use shoal_common::{
    LogIndex, NodeId, Timestamp,
    data::{SlotName, VolumeInstanceId},
    file::Content,
    inventory::Inventory,
    service::{Mount, MountSource},
    snapshot::{Access, OrderStatus, PASSWORD, RepositoryName, Snapshot},
};
use shoal_state::{Cause, Command, SnapshotChange, State, Upkeep};
use std::time::Duration;

use crate::world::service;

pub(super) fn set_up(place: u64) -> SnapshotChange {
    let access = Access::new(format!("/backup{place}"), [(PASSWORD.to_owned(), "x".repeat(16))].into()).unwrap();
    SnapshotChange::SetUp { access, seed: Content(vec![1]), location: None }
}

/// Two of these services share a volume.
pub(super) fn create_service(nth: u64) -> Command {
    let mut spec = service(&format!("db{nth}"), 1, &[]);
    spec.container.mounts.push(Mount::new(MountSource::Volume(format!("v{}", nth % 2).parse().unwrap()), "/data"));
    spec.snapshots.every = (nth > 0).then_some(Duration::from_secs(60));
    Command::CreateService { spec: Box::new(spec) }
}

/// The host creates both volumes at first, and later gives its volumes the names that its assignment has.
pub(super) fn report_volumes(state: &State, node: NodeId) -> Command {
    let first = || [0, 1].map(|n| (format!("v{n}").parse().unwrap(), VolumeInstanceId(10 * node.0 + n))).into();
    let known = state.instances.get(&node).map(|it| (**it).clone());
    let mut instances = known.unwrap_or_else(|| if node == NodeId(1) { first() } else { Default::default() });
    let assigned = shoal_state::assignment(state, node).and_then(|it| it.node);
    for (instance, name) in assigned.into_iter().flat_map(|it| it.snapshots.names) {
        if !instances.contains_key(&name) {
            instances.retain(|_, it| *it != instance);
            instances.insert(name, instance);
        }
    }
    let volumes = instances.keys().map(|name| (name.clone(), None)).collect();
    let report = state.volumes_report(node, Inventory { volumes, instances, ..Inventory::default() });
    Command::ReportContainers { reports: vec![], volumes: report.into_iter().collect() }
}

pub(super) fn change(state: &State, (a, b, n, flag): (u64, u64, u32, bool)) -> SnapshotChange {
    let (slot, host): (SlotName, _) = (format!("db{}.1", b % 3).parse().unwrap(), NodeId(1 + u64::from(n) % 3));
    let repository = RepositoryName::Service(slot.service.clone());
    let record = state.snapshots.slots.get(&slot);
    let request = record.and_then(|it| it.restore_request.as_ref()).map(|it| it.entry);
    let open = state.snapshots.orders.keys().nth(b as usize % state.snapshots.orders.len().max(1));
    let ((node, order), why) = (open.copied().unwrap_or((host, LogIndex(b))), "it has failed".to_owned());
    let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: Timestamp(b), pause: Duration::ZERO };
    match (a, n) {
        (0, 0) => set_up(b % 2),
        (0, 1..=3) => SnapshotChange::RequestCheck,
        (0, 4) if b % 4 == 0 => SnapshotChange::NoteTakeOver { begun: state.applied },
        (0, 4) if flag && b % 4 == 2 => SnapshotChange::FailRestore { slot, why },
        (0, 4) if b % 4 == 1 => SnapshotChange::NoteMissing { slot, snapshot: snapshot.id },
        (0, 4) => SnapshotChange::ConfirmLoss,
        (8, 0..=1) => SnapshotChange::Undo { slot },
        (8, 2) if flag => SnapshotChange::PrepareRestore { slot, paths: ["/data".parse().unwrap()].into() },
        (0, _) => SnapshotChange::AnnouncePrune { repository },
        (1, _) if flag => SnapshotChange::RequestSnapshot { slots: vec![slot] },
        (1, _) => SnapshotChange::RequestRestore { slot, snapshot: None, to: Some(host), plan: None },
        (2 | 3, _) => {
            let step = [Upkeep::Create, Upkeep::Create, Upkeep::Prune, Upkeep::Check][n as usize % 4];
            SnapshotChange::Finish { repository, step, begun: state.applied, error: (n == 0).then_some(why) }
        }
        (4 | 5, _) => SnapshotChange::Take { slot },
        (6 | 7, _) => {
            SnapshotChange::Fetch { slot, node: host, cause: request.map_or(Cause::Loss, Cause::Request), plan: None }
        }
        (8, _) if flag => SnapshotChange::Cancel { node, order, why },
        (8, _) => SnapshotChange::Refuse { slot, request: request.unwrap_or_default(), why },
        (_, 0) => SnapshotChange::Report { node, order, status: OrderStatus::Failed(why) },
        (_, 1) => SnapshotChange::Report { node, order, status: OrderStatus::UnderWay(b.to_string()) },
        _ => SnapshotChange::Report { node, order, status: OrderStatus::Done(snapshot) },
    }
}
