//! What the leader does to the repositories itself: it creates, prunes and checks them, and saves the cluster's state.

use shoal_common::{Name, Timestamp, snapshot::RepositoryName};
use shoal_state::{Repository, State, Upkeep};
use std::time::Duration;

use super::{has_passed, is_retry_due};

const HOUR: Duration = Duration::from_secs(3600);
const PRUNE_EVERY: Duration = HOUR.saturating_mul(24);
const CHECK_EVERY: Duration = HOUR.saturating_mul(7 * 24);
/// The shortest time between two saves of the state that no user waits for.
const SAVE_PAUSE: Duration = Duration::from_secs(30);
/// The longest pause after a failure to create a repository, or to save the state.
const SHORT_RETRY: Duration = Duration::from_secs(300);
/// The same for a prune or a check, which read much of a repository.
const LONG_RETRY: Duration = HOUR.saturating_mul(6);

/// The leader does one step at a time in each lane, so that a long check delays no first snapshot and no save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Cluster,
    NewServices,
    Services,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    AnnouncePrune(RepositoryName),
    Run(RepositoryName, Upkeep),
}

pub fn next(state: &State, lane: Lane, now: Timestamp) -> Option<Duty> {
    match lane {
        Lane::NewServices => return creation(state, now),
        Lane::Cluster if is_save_due(state, now) => return Some(Duty::Run(RepositoryName::Cluster, Upkeep::Save)),
        Lane::Cluster | Lane::Services => {}
    }
    let is_in_lane = |name: &RepositoryName| (*name == RepositoryName::Cluster) == (lane == Lane::Cluster);
    let is_there = |it: &Repository| it.created().is_some() && state.snapshots.is_prepared(it);
    let own = || state.snapshots.repositories.iter().filter(|(name, it)| is_in_lane(name) && is_there(it));
    // An announced prune holds snapshots back, so nothing else may come before it.
    if let Some((name, _)) = own().find(|(_, it)| it.is_pruning) {
        let waits = matches!(name, RepositoryName::Service(service) if state.snapshots.has_orders(service));
        return (!waits).then(|| Duty::Run(name.clone(), Upkeep::Prune));
    }
    own().find_map(|(name, repository)| {
        let is_due = |step, every| state.snapshots.writable().is_some() && is_due(repository, step, every, now);
        let is_requested = repository.check_requested > repository.attempt(Upkeep::Check).begun;
        if is_requested || is_due(Upkeep::Check, CHECK_EVERY) {
            return Some(Duty::Run(name.clone(), Upkeep::Check));
        }
        (may_expire(state, name) && is_due(Upkeep::Prune, PRUNE_EVERY)).then(|| Duty::AnnouncePrune(name.clone()))
    })
}

fn may_expire(state: &State, repository: &RepositoryName) -> bool {
    let RepositoryName::Service(name) = repository else { return true };
    state.services.named(name.as_str()).is_some_and(|service| service.spec.snapshots.retention().is_some())
}

fn is_due(repository: &Repository, step: Upkeep, every: Duration, now: Timestamp) -> bool {
    let attempt = repository.attempt(step);
    let is_old = || attempt.succeeded.or(repository.created()).is_some_and(|at| has_passed(at, every, now));
    is_retry_due(attempt, LONG_RETRY, now).unwrap_or_else(is_old)
}

fn is_save_due(state: &State, now: Timestamp) -> bool {
    let snapshots = &state.snapshots;
    let cluster = snapshots.writable().and(snapshots.repositories.get(&RepositoryName::Cluster));
    let Some(last) = cluster.map(|cluster| cluster.attempt(Upkeep::Save)) else { return false };
    let pause = if snapshots.changed > last.begun { SAVE_PAUSE } else { HOUR };
    snapshots.awaited > last.begun || is_retry_due(last, SHORT_RETRY, now).unwrap_or(has_passed(last.ended, pause, now))
}

/// A repository is created only once after each setup. If it is missing later, that is a failure, and not a reason for an empty one.
fn creation(state: &State, now: Timestamp) -> Option<Duty> {
    let snapshots = state.snapshots.writable().map(|_| &state.snapshots)?;
    let scheduled =
        state.services.values().filter(|it| it.spec.snapshots.interval().is_some()).map(|it| (&it.spec.name, None));
    let known = snapshots.slots.iter().filter(|(_, it)| it.requested.is_some() || it.newest.is_some());
    let is_due = |(service, request): &(&Name, _)| {
        let repository = snapshots.repository_of(service).filter(|it| snapshots.is_prepared(it));
        let Some(attempt) = repository.map(|it| it.attempt(Upkeep::Create)) else { return true };
        is_retry_due(attempt, SHORT_RETRY, now).is_some_and(|is_due| is_due || *request > Some(attempt.begun))
    };
    let earlier = snapshots.repositories.iter().filter_map(|(name, it)| match name {
        RepositoryName::Service(service) if it.created().is_some() => Some((service, None)),
        RepositoryName::Service(_) | RepositoryName::Cluster => None,
    });
    let mut wanted = known.map(|(slot, it)| (&slot.service, it.requested)).chain(scheduled).chain(earlier);
    let (service, _) = wanted.find(is_due)?;
    Some(Duty::Run(RepositoryName::Service(service.clone()), Upkeep::Create))
}
