//! Which snapshots of a service a prune deletes. `keep` counts within each history, so the last of each always stays.

use shoal_common::{
    Name, Timestamp,
    data::SlotName,
    snapshot::{HistoryId, Listed, Listing},
};
use shoal_state::{SnapshotOwner, State};
use std::collections::BTreeMap;

pub fn expired<'a>(state: &State, service: &Name, listing: &'a Listing, now: Timestamp) -> Vec<&'a Listed> {
    let Some(present) = state.services.named(service.as_str()) else { return Vec::new() };
    let Some(keep) = present.spec.snapshots.retention() else { return Vec::new() };
    let mut last = BTreeMap::new();
    for listed in &listing.snapshots {
        last.extend(histories(listed).into_iter().map(|history| ((listed.host.as_str(), history), listed)));
    }
    let is_kept_by = |listed: &Listed, history: Option<HistoryId>| {
        let end = last[&(listed.host.as_str(), history)];
        let next = history.is_none().then(|| continued(state, listed)).flatten();
        let newest = next.and_then(|next| last.get(&(listed.host.as_str(), Some(next))).copied()).unwrap_or(end);
        // A clock that is ahead must not make all earlier snapshots look old.
        end.long_id == listed.long_id || newest.snapshot.time.min(now).since(listed.snapshot.time) <= keep
    };
    // An earlier service of this name may have belonged to another stack, with a longer `keep`.
    let is_own = |listed: &Listed| match state.snapshot_owner(service, listed) {
        SnapshotOwner::Service(_) => true,
        SnapshotOwner::Stack(stack) => present.owner.as_ref().is_some_and(|owner| owner.stack == stack),
        SnapshotOwner::Cluster => present.owner.is_none(),
    };
    let is_known = |listed: &Listed| {
        let record = listed.host.parse().ok().and_then(|slot: SlotName| state.snapshots.slots.get(&slot));
        record.and_then(|it| it.newest.as_ref()).is_some_and(|(newest, _)| newest.id == listed.snapshot.id)
    };
    let is_old = |listed: &Listed| !histories(listed).into_iter().any(|history| is_kept_by(listed, history));
    listing.snapshots.iter().filter(|it| is_old(it) && is_own(it) && !is_known(it)).collect()
}

/// All snapshots of a slot that have no tags count as one history.
fn histories(listed: &Listed) -> Vec<Option<HistoryId>> {
    let tagged = Vec::from_iter(listed.tags.iter().flat_map(|tags| tags.volumes.values().map(|it| Some(it.history))));
    if tagged.is_empty() { vec![None] } else { tagged }
}

/// The history that continues a snapshot without tags.
fn continued(state: &State, listed: &Listed) -> Option<HistoryId> {
    let volumes = state.snapshot_volumes(&listed.host.parse().ok()?);
    volumes.into_values().map(|it| state.history_of(it)).find(|it| it.has_untagged).map(|it| it.id)
}
