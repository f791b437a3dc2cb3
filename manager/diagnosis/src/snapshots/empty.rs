//! Finds the snapshots without files, as their hosts report them. The program then probably writes beside its volumes.

use shoal_common::{data::SlotName, finding::Code};
use shoal_proto::pb;
use shoal_state::Rights;

use crate::ClusterSnapshot;

/// The warnings of `snapshot create` for the snapshots that it has taken.
pub fn warnings(it: &ClusterSnapshot, taken: &[pb::Snapshot]) -> Vec<String> {
    let warning = |snapshot: &pb::Snapshot| {
        let slot: SlotName = snapshot.slot.parse().ok()?;
        reporter(it, &slot, snapshot.time_ms)?;
        let (id, paths) = (&snapshot.id, paths(it, &slot));
        Some(format!("snapshot {id} of {slot} has no files; check that the program writes its data to {paths}"))
    };
    taken.iter().filter_map(warning).collect()
}

pub(crate) fn findings(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<pb::Finding> {
    let finding = |slot: &SlotName| {
        it.state.services.named(slot.service.as_str()).filter(|service| rights.sees(*service))?;
        let (newest, _) = it.state.snapshots.slots.get(slot)?.newest.as_ref()?;
        let host = reporter(it, slot, newest.time.0)?;
        let message = format!("{slot}: its newest snapshot has no files in {}", paths(it, slot));
        Some(pb::Finding::new(Code::SnapshotEmpty.as_str(), host, slot.service.as_str(), message))
    };
    it.state.snapshots.slots.keys().filter_map(finding).collect()
}

/// The name of the slot's host, if that reports that the snapshot of this time is empty.
fn reporter<'a>(it: &'a ClusterSnapshot, slot: &SlotName, time_ms: u64) -> Option<&'a str> {
    let (_, data, _) = it.state.snapshot_data(slot).next()?;
    let reported = it.health_report(data.node)?.empty_snapshots.get(&slot.to_string())?;
    (*reported == time_ms).then_some(data.host.as_str())
}

/// Where the slot's containers have the volumes.
fn paths(it: &ClusterSnapshot, slot: &SlotName) -> String {
    Vec::from_iter(it.state.snapshot_data(slot).filter_map(|(.., claim)| it.state.claim_target(claim))).join(" or ")
}
