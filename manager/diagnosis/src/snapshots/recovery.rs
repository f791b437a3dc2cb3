//! Messages on the recovery of a lost cluster's data, an undo, and the last snapshots after a stop.

use shoal_common::{
    LogIndex,
    data::{SlotName, VolumeInstances},
    node::Liveness,
    snapshot::replaced_name,
};
use shoal_control::snapshots::{last, restore_target};
use shoal_proto::pb;
use shoal_state::{State, Upkeep};
use std::collections::BTreeSet;

/// The slots that a recovery restores, and the warnings for its user.
pub fn plan(state: &State) -> (Vec<SlotName>, Vec<String>) {
    let (slots, others): (Vec<_>, Vec<_>) =
        state.slots_lost_with_cluster().into_iter().partition(|slot| state.may_have_snapshots(slot));
    let waits = |slot| format!("{slot} has no snapshots, so it waits for its host; see 'shoal service ps'");
    (slots, others.iter().map(waits).collect())
}

/// A slot that fails does not end the wait for the others. `under_way` says what a host is doing for a slot.
pub(super) fn recovered(
    state: &State,
    (entry, slots): (LogIndex, &[SlotName]),
    under_way: impl Fn(&SlotName) -> Option<String>,
    progress: &mut pb::SnapshotProgress,
) -> Result<(), String> {
    let mut failures = Vec::new();
    let is_joining = state.nodes.values().any(|node| node.liveness == Liveness::Unknown);
    for slot in slots {
        let record = state.snapshots.slots.get(slot).filter(|record| record.restore.begun > entry);
        if !state.is_lost_with_cluster(slot) {
            let restored = record.and_then(|record| record.restored.as_ref());
            progress.snapshots.extend(restored.map(|it| pb::Snapshot::new(slot, &it.snapshot)));
            progress.restarted.push(slot.to_string());
            continue;
        }
        let (failure, step) = (record.and_then(|record| record.restore.error.clone()), under_way(slot));
        match failure.or_else(|| restore_target(state, slot, None).err().filter(|_| step.is_none() && !is_joining)) {
            Some(why) => failures.push(format!("cannot restore {slot}: {why}")),
            None => progress.notes.push(format!("{slot}: {}", step.as_deref().unwrap_or("waiting for its turn"))),
        }
    }
    match failures.is_empty() || !progress.notes.is_empty() {
        true => Ok(()),
        false => Err(format!("{}; Shoal keeps trying, and 'shoal doctor' shows what is left", failures.join("; "))),
    }
}

/// Says which host keeps the replaced instances. Hosts are told apart by what they report, because a name may be used again.
pub(super) fn note_old_data(state: &State, old: &VolumeInstances, progress: &mut pb::SnapshotProgress) {
    progress.replaced = old.iter().map(|(volume, instance)| replaced_name(volume, *instance).into()).collect();
    if let Some(node) = state.node_with(old).and_then(|node| state.nodes.get(&node)) {
        (progress.old_host, progress.has_old_data) = (node.description.hostname.clone(), state.is_up(node.id));
    }
}

/// The outcome of an undo that has just taken effect.
pub fn undone(state: &State, slot: &SlotName) -> pb::SnapshotProgress {
    let mut progress = pb::SnapshotProgress { is_done: true, ..Default::default() };
    let Some(undo) = state.last_restore(slot) else { return progress };
    let claims = || state.claims_of_instances(&undo.claimed);
    progress.host = claims().find_map(|claim| Some(claim.data.as_ref()?.host.clone())).unwrap_or_default();
    progress.restarted = BTreeSet::from_iter(claims().map(|claim| claim.of.to_string())).into_iter().collect();
    note_old_data(state, &undo.replaced, &mut progress);
    progress
}

/// Waits for an attempt at each last snapshot. Each that fails, or cannot be taken, is a warning, so that the wait for the
/// others goes on. The client fails if there is any.
pub(super) fn last_snapshots(state: &State, slots: &[SlotName], progress: &mut pb::SnapshotProgress) {
    for slot in slots {
        let awaited = last::awaited(state, slot).zip(state.snapshots.slots.get(slot));
        if awaited.is_none() && last::writer(state, slot).is_none() {
            continue;
        }
        if let Some((_, data, _)) = state.snapshot_data(slot).find(|(_, data, _)| !state.is_up(data.node)) {
            progress.warnings.push(format!(
                "no snapshot has the last writes of {slot}: {} is down (if it is gone for good, 'shoal snapshot restore \
                 {slot}' goes on with the newest snapshot)",
                data.host
            ));
            continue;
        }
        let Some((stopped, record)) = awaited else {
            progress.notes.push(format!("{slot}: waiting for the end of its task"));
            continue;
        };
        let creation = || state.snapshots.repository_of(&slot.service)?.attempt(Upkeep::Create).error.clone();
        let failure = match state.snapshots.writable() {
            None => Some("the cluster does not write to its repositories".to_owned()),
            Some(_) if record.order.is_some() => None,
            Some(_) if record.take.begun > stopped => record.take.error.clone(),
            Some(_) => state.snapshot_source(slot).err().or_else(creation),
        };
        match failure {
            Some(why) => progress.warnings.push(format!("no snapshot has the last writes of {slot}: {why}")),
            None => progress.notes.push(format!("{slot}: taking a last snapshot")),
        }
    }
}
