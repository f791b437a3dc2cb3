//! Finds the slots whose snapshots no other host could fetch, for lack of room or of restic. Hosts report both.

use shoal_common::{NodeId, data::SlotName, finding::Code};
use shoal_control::snapshots::protection::lacks_room;
use shoal_proto::pb;
use shoal_state::Rights;

use crate::ClusterSnapshot;

pub(crate) fn findings(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<pb::Finding> {
    let (state, mut found) = (&it.state, Vec::new());
    for node in state.nodes.values() {
        for (slot, bytes) in it.health_report(node.id).into_iter().flat_map(|report| &report.snapshot_bytes) {
            let Ok(slot) = slot.parse::<SlotName>() else { continue };
            let is_seen = state.services.named(slot.service.as_str()).is_some_and(|service| rights.sees(service));
            let has_restic = |other| it.health_report(other).is_none_or(|report| !report.lacks_restic);
            let has_room = |other| has_restic(other) && room_bytes(it, other).is_none_or(|room| room >= *bytes);
            if is_seen && state.snapshot_source(&slot) == Ok(node.id) && lacks_room(state, &slot, &has_room) {
                let (host, size) = (&node.description.hostname, bytes.div_ceil(1 << 20));
                let needs = if state.nodes.keys().copied().all(has_restic) { "room" } else { "restic and room" };
                let message = format!("{slot}: if its host is lost, no other host has {needs} for its {size} MiB");
                found.push(pb::Finding::new(Code::NotRestorable.as_str(), host, slot.service.as_str(), message));
            }
        }
    }
    found
}

/// A host deletes its own mirrors for a restore, so their space counts as free. `None` if the host has not said.
fn room_bytes(it: &ClusterSnapshot, node: NodeId) -> Option<u64> {
    let report = it.health_report(node)?;
    Some(report.snapshot_bytes.values().fold(report.volume_spare_bytes?, |sum, bytes| sum.saturating_add(*bytes)))
}
