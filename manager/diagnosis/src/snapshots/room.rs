//! Finds the slots whose snapshots could not be fetched, for lack of room or of restic. Hosts report both.

use shoal_common::{
    NodeId,
    data::SlotName,
    finding::{Code, Severity},
};
use shoal_control::snapshots::protection::lacks_room;
use shoal_proto::pb;
use shoal_state::Rights;
use std::collections::BTreeSet;

use crate::ClusterSnapshot;

pub(crate) fn findings(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<pb::Finding> {
    let (state, mut found) = (&it.state, Vec::new());
    for node in state.nodes.values() {
        let Some(report) = it.health_report(node.id) else { continue };
        for name in BTreeSet::from_iter(report.snapshot_bytes.keys().chain(report.filled_snapshot_bytes.keys())) {
            let Ok(slot) = name.parse::<SlotName>() else { continue };
            let is_seen = state.services.named(slot.service.as_str()).is_some_and(|service| rights.sees(service));
            if !is_seen || state.snapshot_source(&slot) != Ok(node.id) {
                continue;
            }
            let has_restic = |other| it.health_report(other).is_none_or(|report| !report.lacks_restic);
            let fits_nowhere = |bytes: &u64| {
                let has_room = |other| has_restic(other) && room_bytes(it, other).is_none_or(|room| room >= *bytes);
                lacks_room(state, &slot, &has_room)
            };
            let finding = |what: String| {
                let message = format!("{slot}: if its host is lost, no other host {what}");
                pb::Finding::new(
                    Code::NotRestorable.as_str(),
                    &node.description.hostname,
                    slot.service.as_str(),
                    message,
                )
            };
            let (used, filled) =
                (report.snapshot_bytes.get(name).copied(), report.filled_snapshot_bytes.get(name).copied());
            let room = room_bytes(it, node.id);
            if let Some(bytes) = filled.filter(|bytes| Some(*bytes) > used && room.is_some_and(|room| room < *bytes)) {
                let message = format!(
                    "{slot}: its own host cannot restore it, because its files take {} MiB with their holes filled; install \
                     restic 0.15 or newer there, which keeps holes",
                    bytes.div_ceil(1 << 20)
                );
                found.push(pb::Finding { message, ..finding(String::new()) });
            }
            if let Some(bytes) = used.filter(fits_nowhere) {
                let needs = if state.nodes.keys().copied().all(has_restic) { "room" } else { "restic and room" };
                found.push(finding(format!("has {needs} for its {} MiB", bytes.div_ceil(1 << 20))));
            } else if let Some(bytes) = filled.filter(|bytes| Some(*bytes) > used && fits_nowhere(bytes)) {
                // This is only a note, because another host may have a newer restic.
                let what = format!(
                    "can hold the {} MiB that its files take with their holes filled; restic 0.15 or newer keeps holes",
                    bytes.div_ceil(1 << 20)
                );
                found.push(pb::Finding { severity: Severity::Note.as_str().to_owned(), ..finding(what) });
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
