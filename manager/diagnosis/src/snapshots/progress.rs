//! What has become of a user's request. It follows from the state alone, so any manager can tell, also after an election.

use shoal_common::{LogIndex, data::SlotName, snapshot::RepositoryName};
use shoal_control::snapshots::coverage;
use shoal_proto::pb::{self, snapshot_request::Action};
use shoal_state::{Repository, SlotSnapshots, State, Upkeep};
use std::collections::BTreeSet;

use super::{jobs, recovery, warnings::REPAIR};

pub fn of(state: &State, request: &pb::SnapshotRequest, slots: &[SlotName]) -> pb::SnapshotProgress {
    let (mut progress, entry) = (pb::SnapshotProgress::default(), LogIndex(request.entry));
    let done = match request.action() {
        Action::Stop => {
            recovery::last_snapshots(state, slots, &mut progress);
            Ok(())
        }
        Action::Recover => recovery::recovered(state, (entry, slots), |slot| under_way(state, slot), &mut progress),
        _ if state.snapshots.setup.as_ref().is_none_or(|setup| setup.entry > entry) => {
            Err("snapshots have been set up again meanwhile".to_owned())
        }
        Action::Unspecified => Err("the request has no action".to_owned()),
        Action::SetUp => saved(state, &mut progress),
        Action::Create => created(state, entry, slots, &mut progress),
        Action::Restore => slots.iter().try_for_each(|slot| restored(state, entry, slot, &mut progress)),
        Action::Check => checked(state, entry, &mut progress),
    };
    if !progress.restarted.is_empty() {
        progress.warnings.extend(jobs::after_restore(state, &progress.restarted));
    }
    pb::SnapshotProgress {
        is_done: done.is_err() || progress.notes.is_empty(),
        error: done.err().unwrap_or_default(),
        ..progress
    }
}

/// What a host is doing for the slot.
pub(super) fn under_way(state: &State, slot: &SlotName) -> Option<String> {
    let ((node, _), order) = state.snapshots.slots.get(slot)?.order.zip(state.snapshots.order_of(slot))?;
    let (host, verb) = (state.hostname(node), if order.assigned.is_fetch() { "fetches a" } else { "takes a" });
    Some(format!("{host} {verb} snapshot{}{}", if order.progress.is_empty() { "" } else { ": " }, order.progress))
}

fn waiting(state: &State, slot: &SlotName) -> String {
    let why = match state.snapshots.repository_of(&slot.service) {
        Some(repository) if repository.is_pruning => "waiting for the prune of its repository",
        Some(repository) if repository.created().is_some() => "waiting for its turn",
        Some(_) | None => "preparing its repository",
    };
    format!("{slot}: {}", under_way(state, slot).as_deref().unwrap_or(why))
}

fn record<'s>(state: &'s State, slot: &SlotName) -> Result<&'s SlotSnapshots, String> {
    state.snapshots.slots.get(slot).map(AsRef::as_ref).ok_or_else(|| format!("{slot} has no volumes any more"))
}

fn saved(state: &State, progress: &mut pb::SnapshotProgress) -> Result<(), String> {
    let last = state.snapshots.repositories.get(&RepositoryName::Cluster).map(|it| it.attempt(Upkeep::Save));
    match last.filter(|last| last.begun >= state.snapshots.awaited) {
        // Another cluster has taken the repositories over meanwhile.
        None if state.snapshots.writable().is_none() => {
            return Err(shoal_state::Rejection::SnapshotsReadOnly.to_string());
        }
        None => progress.notes.push("saving the state of the cluster".to_owned()),
        Some(last) => {
            last.error.as_ref().map_or(Ok(()), |why| Err(format!("cannot save the state of the cluster: {why}")))?
        }
    }
    Ok(())
}

fn created(
    state: &State,
    entry: LogIndex,
    slots: &[SlotName],
    progress: &mut pb::SnapshotProgress,
) -> Result<(), String> {
    for slot in slots {
        let SlotSnapshots { take, newest, .. } = record(state, slot)?;
        match &take.error {
            _ if take.begun <= entry => progress.notes.push(waiting(state, slot)),
            Some(why) => return Err(format!("cannot take a snapshot of {slot}: {why}")),
            None => progress.snapshots.extend(newest.as_ref().map(|(snapshot, _)| pb::Snapshot::new(slot, snapshot))),
        }
    }
    if progress.notes.is_empty() {
        saved(state, progress)?;
    }
    let service = slots.first().and_then(|slot| state.services.named(slot.service.as_str()));
    match service.filter(|_| progress.notes.is_empty()).and_then(|it| coverage::gap(state, &it.spec)) {
        Some(gap) => Err(format!("the volumes are saved, but {gap}")),
        None => Ok(()),
    }
}

fn restored(
    state: &State,
    entry: LogIndex,
    slot: &SlotName,
    progress: &mut pb::SnapshotProgress,
) -> Result<(), String> {
    let SlotSnapshots { restore, restored, .. } = record(state, slot)?;
    match (&restore.error, restored) {
        (Some(why), _) if restore.begun > entry && !state.may_have_snapshots(slot) => {
            return Err(format!("{slot} has no snapshot that the cluster knows of, and its data is unchanged ({why})"));
        }
        (Some(why), _) if restore.begun > entry => {
            return Err(format!("cannot restore {slot}, and its data is unchanged: {why}"));
        }
        (None, Some(it)) if restore.begun > entry => {
            progress.snapshots.push(pb::Snapshot::new(slot, &it.snapshot));
            (progress.host, progress.old_host) = (it.host.clone(), it.old_host.clone());
            recovery::note_old_data(state, &it.old, progress);
            let volumes = state.snapshot_volumes(slot);
            let users = BTreeSet::from_iter(state.claims_of_instances(&volumes).map(|claim| claim.of.to_string()));
            progress.restarted = users.into_iter().collect();
            if state.snapshot_data(slot).any(|(_, data, _)| !state.is_present(data) && state.is_up(data.node)) {
                progress
                    .notes
                    .push(format!("{slot}: {} puts the volumes in place, once no container has the old ones", it.host));
            }
        }
        (None, None) if restore.begun > entry => {
            return Err(format!("the restore of {slot} has been undone meanwhile"));
        }
        _ => progress.notes.push(waiting(state, slot)),
    }
    Ok(())
}

fn checked(state: &State, entry: LogIndex, progress: &mut pb::SnapshotProgress) -> Result<(), String> {
    let (requested, mut failed) = (|it: &Repository| it.check_requested >= entry && it.created().is_some(), Vec::new());
    for (name, repository) in state.snapshots.repositories.iter().filter(|(_, it)| requested(it)) {
        let check = repository.attempt(Upkeep::Check);
        let unsaved = unsaved(state, name);
        match &check.error {
            _ if check.begun < repository.check_requested || unsaved.iter().any(|slot| is_coming(state, slot)) => {
                progress.notes.extend(progress.notes.is_empty().then(|| format!("checking repository {name}")))
            }
            Some(why) => failed.push(format!("the check of repository {name} has failed: {why}")),
            None if !unsaved.is_empty() => {
                failed.extend(unsaved.iter().map(|it| format!("{it} has no snapshot of its data")))
            }
            None if is_empty(state, name) => {}
            None => {
                progress.warnings.extend(not_in_newest(state, name));
                progress.checked.push(name.to_string());
            }
        }
    }
    let mut gaps = Vec::new();
    for service in state.services.values().filter(|it| it.spec.snapshots.interval().is_some()) {
        gaps.extend(coverage::gap(state, &service.spec).or_else(|| coverage::lacks_volume(state, service)));
        let (name, repository) = (&service.spec.name, state.snapshots.repository_of(&service.spec.name));
        let why =
            repository.filter(|it| it.created().is_none()).and_then(|it| it.attempt(Upkeep::Create).error.clone());
        failed.extend(why.map(|why| format!("{name} has no repository: {why}")));
    }
    let damage = (!failed.is_empty()).then(|| {
        format!(
            "{}; {} others are good. If one is damaged or gone, {REPAIR}",
            failed.join("; "),
            progress.checked.len()
        )
    });
    let errors = Vec::from_iter(damage.into_iter().chain(gaps));
    if errors.is_empty() || !progress.notes.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

/// The slots with a schedule that have a volume in no snapshot.
fn unsaved(state: &State, repository: &RepositoryName) -> Vec<SlotName> {
    let RepositoryName::Service(name) = repository else { return Vec::new() };
    let service = state.services.named(name.as_str()).filter(|it| it.spec.snapshots.interval().is_some());
    let slots = service.into_iter().flat_map(|service| state.snapshot_slots(service));
    slots.filter(|slot| !state.unsaved_volumes(slot).is_empty()).collect()
}

/// Names the present volumes that no snapshot has. Without a schedule, they do not fail a check.
fn not_in_newest(state: &State, repository: &RepositoryName) -> Vec<String> {
    let RepositoryName::Service(name) = repository else { return Vec::new() };
    let slots = state.services.named(name.as_str()).into_iter().flat_map(|service| state.snapshot_slots(service));
    let of_slot = |slot: SlotName| {
        let volumes = state.unsaved_volumes(&slot).into_iter();
        volumes.map(move |it| {
            format!("no snapshot of {slot} has the data of volume {it}; 'shoal snapshot create' takes one")
        })
    };
    slots.flat_map(of_slot).collect()
}

/// Whether the slot's schedule is about to take a snapshot.
fn is_coming(state: &State, slot: &SlotName) -> bool {
    let has_failed = state.snapshots.slots.get(slot).is_some_and(|record| record.take.error.is_some());
    let may_take = state.snapshots.may_take(&slot.service) && state.snapshot_source(slot).is_ok();
    state.snapshots.order_of(slot).is_some() || (may_take && !has_failed)
}

fn is_empty(state: &State, repository: &RepositoryName) -> bool {
    let RepositoryName::Service(name) = repository else { return false };
    !state.snapshots.slots.iter().any(|(slot, record)| slot.service == *name && record.newest.is_some())
}
