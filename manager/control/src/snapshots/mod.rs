//! Which snapshots hosts should take and fetch now ([`decide`]), and what the leader should do to the repositories
//! ([`upkeep`]).
//!
//! A user's command only logs a request. It becomes an *order*, which stays in its host's assignment until the log has
//! the result. So a new leader needs no memory of its own.

pub mod catalog;
pub mod choice;
pub mod coverage;
pub mod last;
mod layout;
pub mod loss;
pub mod protection;
pub mod prune;
pub mod succession;
mod target;
pub mod upkeep;

use shoal_common::{Timestamp, data::SlotName};
use shoal_state::{Attempt, Cause, Service, SlotSnapshots, SnapshotChange, State, Upkeep};
use std::{collections::BTreeSet, time::Duration};

use crate::draft::due;

pub use target::{check_undo, restore_target};

/// The longest pause between two attempts at a restore that no user has asked for.
const RESTORE_RETRY: Duration = Duration::from_secs(300);

/// The changes to propose. At most one is a fetch, because the next choice of a host depends on it. The leader
/// adds its [choice](choice::choose) to the fetch for a loss.
pub fn decide(state: &State, now: Timestamp) -> Vec<SnapshotChange> {
    let (snapshots, mut changes, none) = (&state.snapshots, Vec::new(), SlotSnapshots::default());
    if snapshots.setup.is_none() {
        return changes;
    }
    for (&(node, order), it) in &snapshots.orders {
        changes.extend(state.why_obsolete(node, it).map(|why| SnapshotChange::Cancel { node, order, why }));
    }
    let mut has_fetch = false;
    for slot in BTreeSet::from_iter(state.claims.values().map(|claim| &claim.of)) {
        let record = snapshots.slots.get(slot).map_or(&none, AsRef::as_ref);
        let Some(service) = state.services.named(slot.service.as_str()).filter(|_| record.order.is_none()) else {
            continue;
        };
        let it = Slot { state, service, name: slot, record, now };
        let restore = (!has_fetch).then(|| it.restore()).flatten();
        has_fetch |= matches!(restore, Some(SnapshotChange::Fetch { .. }));
        changes.extend(restore.or_else(|| it.take()));
    }
    changes
}

/// Whether `pause` has passed since this time.
fn has_passed(since: Timestamp, pause: Duration, now: Timestamp) -> bool {
    due(since, pause, now).is_none()
}

/// `None` unless the last attempt has failed. Otherwise, whether it is time for the next one.
fn is_retry_due(attempt: &Attempt, longest: Duration, now: Timestamp) -> Option<bool> {
    attempt.pause(longest).map(|pause| has_passed(attempt.ended, pause, now))
}

/// A slot without an open order.
struct Slot<'a> {
    state: &'a State,
    service: &'a Service,
    name: &'a SlotName,
    record: &'a SlotSnapshots,
    now: Timestamp,
}

impl Slot<'_> {
    fn restore(&self) -> Option<SnapshotChange> {
        let (state, slot) = (self.state, || self.name.clone());
        let is_wanted = self.record.restore_request.is_some() || self.is_lost();
        let volumes = is_wanted.then(|| state.snapshot_volumes(self.name))?;
        let is_fetched = |user| state.snapshots.order_of(user).is_some_and(|order| order.assigned.is_fetch());
        let plan = self.record.restore_request.as_ref().and_then(|request| request.plan.as_ref());
        if !state.may_restore(self.name, plan) || state.claims_of_instances(&volumes).any(|it| is_fetched(&it.of)) {
            return None;
        }
        let Some(request) = &self.record.restore_request else {
            let node = restore_target(state, self.name, None).ok()?;
            return Some(SnapshotChange::Fetch { slot: slot(), node, cause: Cause::Loss, plan: None });
        };
        let fits = |node| plan.map_or(Ok(()), |plan| state.check_plan(self.name, plan, node)).map(|()| node);
        Some(match restore_target(state, self.name, request.to).and_then(fits) {
            Ok(node) => SnapshotChange::Fetch { slot: slot(), node, cause: Cause::Request(request.entry), plan: None },
            Err(why) => SnapshotChange::Refuse { slot: slot(), request: request.entry, why },
        })
    }

    /// Whether the slot should get its newest snapshot now, although no user has asked for that.
    fn is_lost(&self) -> bool {
        self.state.may_have_snapshots(self.name)
            && is_retry_due(&self.record.restore, RESTORE_RETRY, self.now) != Some(false)
            && self.writes_lost_volume()
            && loss::is_given_up(self.state, self.service, self.name, self.now)
    }

    /// A volume that the slot only reads is left to its writer.
    fn writes_lost_volume(&self) -> bool {
        let lost = self.state.snapshot_data(self.name).filter(|(_, data, _)| !self.state.is_up(data.node));
        lost.filter_map(|(_, data, _)| data.instance).any(|it| self.state.other_writer(self.name, it).is_none())
    }

    fn take(&self) -> Option<SnapshotChange> {
        let (snapshots, slot) = (&self.state.snapshots, || self.name.clone());
        if self.record.restore_request.is_some() || !(self.record.requested.is_some() || self.is_scheduled()) {
            return None;
        }
        let why = match (self.state.snapshot_source(self.name), self.record.requested) {
            (Ok(_), _) if snapshots.may_take(&self.name.service) => return Some(SnapshotChange::Take { slot: slot() }),
            (_, None) => return None,
            (Err(why), Some(_)) => why,
            (Ok(_), Some(request)) => {
                let creation = snapshots.repository_of(&self.name.service)?.attempt(Upkeep::Create);
                creation.error.clone().filter(|_| creation.begun >= request)?
            }
        };
        Some(SnapshotChange::Refuse { slot: slot(), request: self.record.requested?, why })
    }

    fn is_scheduled(&self) -> bool {
        let SlotSnapshots { newest, take, restore, saved, .. } = self.record;
        let Some(every) = self.service.spec.snapshots.interval() else { return false };
        // After a restore of an older snapshot, the newest one has the data that the user has just discarded.
        let is_restored = restore.error.is_none() && restore.begun > take.begun;
        let is_old = newest.as_ref().is_none_or(|(_, ordered)| has_passed(*ordered, every, self.now));
        let has_other_volumes = || match saved {
            Some(saved) => saved.instances != self.state.snapshot_volumes(self.name),
            // The log does not know which volumes a snapshot without tags has.
            None => true,
        };
        // A setup may have brought the keys that the last attempt lacked.
        let is_set_up_since = self.state.snapshots.writable().is_some_and(|setup| setup.entry > take.begun);
        let is_retry_due = is_retry_due(take, every, self.now).map(|is_due| is_due || is_set_up_since);
        is_retry_due.unwrap_or_else(|| is_old || is_restored || has_other_volumes())
            || last::awaited(self.state, self.name).is_some_and(|stopped| take.begun < stopped)
    }
}
