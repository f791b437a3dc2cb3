//! Decides whether a service has converged, from the messages of `WatchService`.
//!
//! A service has converged once all of this has held for a while: the managers say that every wanted slot serves or has
//! completed with the current spec version; no task of an older version is alive; no
//! task is surplus. A job has converged when all its tasks have completed. If there are new tasks, this must hold for
//! the service's monitor time. The managers watch the tasks of an update themselves, and say when it is complete.
//!
//! A task of a silent host does not count as running, and no wait expects its end. If nothing can replace it, a release
//! or an unchanged service converges without it, as long as another task runs. Any wait does so without a replica
//! that has ended with 0, as long as not all have.

mod later;
mod observe;
mod reported;
mod summary;

use shoal_common::{
    Timestamp,
    service::{DEPENDENCY_START_TIME, UpdateState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use later::{LaterFailure, later_failure};
use reported::Slot;
pub use reported::why_ended;
pub(crate) use reported::{monitor, restart};
pub use summary::{Summary, TaskLine};

/// How long all tasks must keep running if the service has no new tasks.
pub const SETTLE: Duration = Duration::from_secs(1);
/// If tasks are pending or blocked with a reason and nothing changes for this long, the service cannot be placed for now.
pub const STUCK: Duration = Duration::from_secs(10);
/// The service counts as failing after this many tasks of one slot have failed.
pub const FAILURES: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Ask again after the next message, or after this time.
    Waiting {
        again: Duration,
    },
    Converged,
    /// Tasks of one slot fail repeatedly.
    Failing {
        task: String,
        failures: usize,
        why: String,
    },
    /// A slot gets no further task.
    Ended {
        task: String,
        failures: usize,
        why: String,
    },
    /// Tasks are pending, or cannot be replaced, for these reasons, and nothing changes.
    Stuck {
        why: Vec<String>,
    },
    /// The managers have stopped the update.
    Paused {
        why: String,
        is_rollback: bool,
    },
    /// The managers have undone the change.
    RolledBack {
        why: String,
    },
    /// The service was removed in the meantime.
    Removed,
    /// The user's `--timeout` has passed.
    TimedOut,
}

#[derive(Debug, Clone)]
pub struct Watch {
    /// The version to wait for. Messages about an older version are ignored.
    at_least: u64,
    started: Timestamp,
    timeout: Option<Duration>,
    moved: Timestamp,
    /// Everything whose change counts as progress. Messages do not count: some contain a countdown.
    fingerprint: Option<BTreeSet<(u64, i32, i32)>>,
    /// The tasks that had failed before the change.
    old_failures: BTreeSet<u64>,
    failures: BTreeMap<Slot, BTreeMap<u64, Ended>>,
    whole_since: Option<Timestamp>,
    /// How long all tasks must keep running before the service counts as converged.
    settle: Duration,
    /// The tasks that already ran before the change.
    unchanged: Option<BTreeSet<u64>>,
    update: Option<Update>,
    /// The change to wait for is a rollback itself.
    rolls_back: bool,
    /// The deploy did not change the service, so the wait only checks that it runs.
    is_kept: bool,
    /// The service may fail while one that it needs is starting.
    is_patient: bool,
    /// The change only moves tasks, so their versions and the state of an update do not matter.
    only_moves: bool,
    removed: bool,
    summary: Summary,
    waiting: Vec<String>,
    /// The verdict on a slot that gets no further task.
    given_up: Option<Verdict>,
    /// The verdict on a task that runs on unhealthy, and the time until its next check. The change may have mended the cause.
    unhealthy: Option<(Verdict, Duration)>,
    under_way: bool,
    enough_failures: usize,
}

/// The state of the update, as the managers report it.
#[derive(Debug, Clone)]
struct Update {
    state: UpdateState,
    why: String,
}

#[derive(Debug, Clone)]
struct Ended {
    name: String,
    why: String,
    /// When its program has ended. `None` if that never started.
    exited: Option<Timestamp>,
}

impl Watch {
    pub fn new(version: u64, timeout: Option<Duration>, now: Timestamp) -> Self {
        Self {
            at_least: version,
            started: now,
            timeout,
            moved: now,
            fingerprint: None,
            old_failures: BTreeSet::new(),
            failures: BTreeMap::new(),
            whole_since: None,
            settle: SETTLE,
            unchanged: None,
            update: None,
            rolls_back: false,
            is_kept: false,
            is_patient: false,
            only_moves: false,
            removed: false,
            summary: Summary::default(),
            waiting: vec![],
            given_up: None,
            unhealthy: None,
            under_way: true,
            enough_failures: FAILURES,
        }
    }

    /// Watches a service that a deploy has not changed. The time that its tasks have already run counts, and so do
    /// their failures.
    pub fn kept(self) -> Self {
        Self { is_kept: true, ..self }
    }

    /// Watches a new service whose dependency has only just started. Its program may fail for [`DEPENDENCY_START_TIME`].
    pub fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// Watches a service that is being rebalanced. A paused update does not stop that.
    pub fn moved(self) -> Self {
        Self { only_moves: true, ..self }
    }

    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    pub fn verdict(&self, now: Timestamp) -> Verdict {
        if self.removed {
            return Verdict::Removed;
        }
        let left = |since: Timestamp, limit: Duration| limit.saturating_sub(now.since(since));
        match &self.update {
            Some(Update { state, why }) if state.is_rollback() && !state.is_under_way() && !self.rolls_back => {
                return Verdict::RolledBack { why: why.clone() };
            }
            Some(Update { state, why }) if state.is_paused() => {
                return Verdict::Paused { why: why.clone(), is_rollback: state.is_rollback() };
            }
            Some(_) | None => {}
        }
        if let Some(since) = self.whole_since
            && left(since, self.settle).is_zero()
        {
            return Verdict::Converged;
        }
        if let Some(given_up) = self.given_up.as_ref().filter(|_| self.whole_since.is_none()) {
            return given_up.clone();
        }
        // A wait that runs out of time has no patience left, so that the command can still roll back.
        let is_patient = self.is_patient && self.timeout.is_none_or(|timeout| !left(self.started, timeout).is_zero());
        // While all tasks run, earlier failures do not matter: the start may have taken several attempts.
        if self.whole_since.is_none()
            && let Some((failures, (_, last))) = self
                .failures
                .values()
                .filter(|f| self.are_too_many(f, is_patient))
                .find_map(|f| Some((f.len(), f.last_key_value()?)))
        {
            return Verdict::Failing { task: last.name.clone(), failures, why: last.why.clone() };
        }
        let mut again = match self.whole_since {
            Some(since) => left(since, self.settle),
            None => STUCK,
        };
        if !self.waiting.is_empty() && !self.under_way && self.whole_since.is_none() {
            let stuck = || (Verdict::Stuck { why: self.waiting.clone() }, Duration::ZERO);
            let (verdict, more) = self.unhealthy.clone().unwrap_or_else(stuck);
            let remaining = left(self.moved, STUCK + more);
            if remaining.is_zero() {
                return verdict;
            }
            again = again.min(remaining);
        }
        if let Some(timeout) = self.timeout {
            let remaining = left(self.started, timeout);
            if remaining.is_zero() {
                return Verdict::TimedOut;
            }
            again = again.min(remaining);
        }
        Verdict::Waiting { again }
    }

    fn are_too_many(&self, failures: &BTreeMap<u64, Ended>, is_patient: bool) -> bool {
        let mut exits = failures.values().filter_map(|it| it.exited).filter(|_| is_patient);
        match exits.next().zip(failures.values().next_back().and_then(|last| last.exited)) {
            Some((first, last)) => last.since(first) >= DEPENDENCY_START_TIME,
            None => failures.len() >= self.enough_failures,
        }
    }
}

#[cfg(test)]
mod tests;
