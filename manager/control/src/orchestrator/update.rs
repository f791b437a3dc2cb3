//! Judges an update: which slots have proven the new version, which have failed, and when the update pauses, goes back
//! or is complete. It replaces no task itself.
//!
//! The state records a proof and the end of an update, because tasks are forgotten later. All else follows from the
//! tasks of the slots.

use std::time::Duration;

use shoal_common::{
    TaskId, Timestamp,
    service::{FailureAction, RestartCondition, UpdatePolicy, UpdateState},
    task::TaskState,
};
use shoal_state::{Service, State, TaskChange, UpdateStatus};

use super::replace::Standing;
use crate::{
    board::TaskView,
    draft::Draft,
    history::{SlotHistory, is_attempt},
    restart, slot_data,
};

/// How many tasks of the new version may fail in one slot, if the policy tolerates failures. Then the slot returns to
/// its last good version, and the update goes on with the others.
const MAX_TRIALS: usize = 3;

/// An update that is under way or paused.
#[derive(Debug, Clone, Copy)]
pub(super) struct Update<'u> {
    service: &'u Service,
    status: &'u UpdateStatus,
    policy: UpdatePolicy,
    /// How long a new task is watched, unless a fresh health check proves it earlier.
    watch: Duration,
    now: Timestamp,
}

/// What the tasks of one slot say about the new version.
#[derive(Debug, Default)]
pub(super) struct Trial {
    pub(super) progress: Progress,
    /// The first tasks that have failed, each with the reason.
    pub(super) failures: Vec<(TaskId, String)>,
    /// Whether they may have failed only because a service that they need was not ready yet.
    is_excused: bool,
    /// Whether the slot's host failed with the former version too.
    pub(super) was_broken: bool,
    /// When the slot got its first task in this update.
    began: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Open,
    /// A new task runs, and is watched for failure.
    Watched,
    Done,
    /// The update has given up on the slot.
    Left,
}

impl<'u> Update<'u> {
    /// `None` also while the update waits for other services.
    pub(super) fn of(service: &'u Service, now: Timestamp) -> Option<Self> {
        let status = service.unfinished_update().filter(|_| service.awaits.is_empty())?;
        let policy = if status.state.is_rollback() { service.spec.rollback } else { service.spec.update };
        Some(Self { service, status, policy, watch: service.spec.watched_for(&policy), now })
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.status.state.is_under_way()
    }

    /// Judges a slot, and records its proof. Tasks that ended before this update began do not count.
    pub(super) fn trial(&self, history: &SlotHistory<'_, '_>, state: &State, draft: &mut Draft) -> Trial {
        let version = self.service.spec_version;
        let is_new = |view: &TaskView<'_>| view.task.spec_version == version;
        let serving = history.live().find(|view| is_new(view) && view.serves());
        let has_proof = state.has_proven(self.service, history.slot());
        let watch = if has_proof { self.policy.monitor } else { self.watch };
        let proven = serving.filter(|view| !draft.waits(view.started(), watch, self.now));
        if let Some(view) = proven.filter(|_| !has_proof) {
            draft.push(TaskChange::Prove { task: view.task.id });
        }
        if !has_proof && proven.is_none() && self.stays(history, state) {
            let has_run = |view: &&TaskView<'_>| {
                is_new(view) && (view.task.has_run() || view.task.status.state == TaskState::Starting)
            };
            history
                .tasks()
                .iter()
                .find(has_run)
                .into_iter()
                .for_each(|view| draft.push(TaskChange::Prove { task: view.task.id }));
        }
        if !self.is_under_way() {
            return Trial::default();
        }
        let own = || history.tasks().iter().filter(|view| is_new(view) && view.task.id > self.status.after);
        let inherited = history.tasks().iter().filter(|view| {
            is_new(view) && view.task.id <= self.status.after && view.is_live() && view.task.started.is_none()
        });
        let failed = inherited.chain(own()).filter_map(|view| Some((view, self.failure(view, draft)?)));
        let failed: Vec<(&TaskView<'_>, String)> = failed.take(MAX_TRIALS).collect();
        // A version that has run on the slot's data may have converted it, so that slot keeps it.
        let loses_proof = serving.is_none()
            && state.proven.get(&(self.service.id, history.slot())) == Some(&version)
            && !slot_data::is_claimed(self.service, history.slot(), state)
            && !history.tasks().iter().any(|view| view.task.has_database());
        let last_failure = own().next_back().filter(|view| loses_proof && self.failure(view, draft).is_some());
        last_failure.into_iter().for_each(|view| draft.push(TaskChange::Refute { task: view.task.id }));
        let policy = &self.service.spec.restart;
        let gives_up = failed.len() == MAX_TRIALS
            || failed.iter().any(|(view, _)| !self.has_failed(view) || policy.condition == RestartCondition::None)
            || (policy.max_attempts > 0 && failed.len() > policy.max_attempts as usize);
        let has_passed = proven.is_some()
            || own().any(|view| self.has_done_its_work(view))
            || (restart::has_completed(self.service, history) && is_new(&history.last()) && !self.service.spec.must_go_on())
            // A slot that has never had a host was no better off before.
            || history.tasks().iter().all(|view| view.task.node.is_none()) && history.current().is_some();
        let progress = match serving {
            _ if has_passed && history.live().all(|view| is_new(&view)) => Progress::Done,
            Some(_) => Progress::Watched,
            None if gives_up => Progress::Left,
            None => Progress::Open,
        };
        let is_early = |view: &TaskView<'_>| lifetime(view).is_none_or(|ran| ran < self.policy.monitor);
        let is_excused = self.status.follows_restart && !gives_up && failed.iter().all(|(view, _)| is_early(view));
        let failures = failed.into_iter().map(|(view, why)| (view.task.id, why)).collect();
        Trial { progress, failures, is_excused, was_broken: false, began: own().next().map(|view| view.task.created) }
    }

    /// Whether the slot keeps the new version once that has started, because it may have converted the slot's data.
    fn stays(&self, history: &SlotHistory<'_, '_>, state: &State) -> bool {
        let tasks = history.tasks().iter().map(|view| view.task);
        let goes_back = self.status.state.is_rollback() || self.policy.failure_action == FailureAction::Rollback;
        (self.policy.stays_on_data && slot_data::may_convert(self.service, history.slot(), state))
            || (!goes_back && slot_data::may_convert_database(self.service, history.slot(), tasks, state))
    }

    /// Why a task of the new version counts against it: it has failed, however late, or has not run in time.
    fn failure(&self, view: &TaskView<'_>, draft: &mut Draft) -> Option<String> {
        let (task, timeout) = (view.task, self.policy.timeout);
        if self.has_failed(view) {
            return (!self.has_done_its_work(view)).then(|| why_failed(view, lifetime(view)));
        }
        if task.started.is_some() || task.node.is_none() || view.silent || view.ended_by_itself() || timeout.is_zero() {
            return None;
        }
        let is_late = match task.status.state.is_terminal() {
            true => task.status.since.since(task.created) >= timeout,
            false => !draft.waits(task.status.since.max(self.status.started), timeout, self.now),
        };
        is_late.then(|| {
            let state = task.status.state.to_string().to_lowercase();
            let colon = if task.status.message.is_empty() { "" } else { ": " };
            format!("{} does not run after {timeout:?}: it is {state}{colon}{}", task.name(), task.status.message)
        })
    }

    /// Whether the task has outlived the watch, and has then ended without a fault of its own. Some workers exit with 0
    /// from time to time, and a host may reboot.
    fn has_done_its_work(&self, view: &TaskView<'_>) -> bool {
        view.ended_by_itself()
            && !(self.service.spec.must_go_on() && restart::is_complete(self.service, view))
            && !matches!(view.task.status.state, TaskState::Failed | TaskState::Rejected)
            && lifetime(view).is_some_and(|ran| ran >= self.watch)
    }

    fn has_failed(&self, view: &TaskView<'_>) -> bool {
        view.task.status.state == TaskState::Unhealthy
            || is_attempt(self.service.spec_version, view)
                && (self.service.spec.must_go_on() || !restart::is_complete(self.service, view))
    }

    /// Pauses the update or rolls it back, if more slots have failed than the policy tolerates.
    pub(super) fn stop_for_failures(&self, slots: &[(&Trial, Standing)]) -> Option<TaskChange> {
        let failures = failures(slots.iter().filter(|(trial, _)| !trial.was_broken));
        let too_many = self.policy.max_failure_ratio.is_exceeded(failures.len(), slots.len());
        (too_many && self.policy.failure_action != FailureAction::Continue).then(|| self.stop(reasons(&failures)))
    }

    /// Ends the update when no slot is left to do, or when none has moved for the policy's timeout. `frees_at` is when
    /// a slot that is proving itself gives its part of the budget back.
    pub(super) fn end(
        &self,
        slots: &[(&Trial, Standing)],
        frees_at: Option<Timestamp>,
        draft: &mut Draft,
    ) -> Option<TaskChange> {
        let is_left = |(trial, standing): &&(&Trial, Standing)| {
            trial.progress == Progress::Left
                || matches!(standing, Standing::Unprepared(_)) && trial.progress != Progress::Done
        };
        // A stranded slot gets the version when it can, if other slots have proven that.
        let is_proven =
            slots.iter().any(|(trial, standing)| trial.progress == Progress::Done && *standing == Standing::Settled);
        let is_over = |slot: &&(&Trial, Standing)| {
            slot.0.progress == Progress::Done || is_left(slot) || (is_proven && matches!(slot.1, Standing::Stranded(_)))
        };
        let open = || slots.iter().filter(|slot| !is_over(slot));
        if open().next().is_none() {
            // Even if the policy tolerates the failures, an update that has left slots behind is not complete.
            let left = failures(slots.iter().filter(is_left).filter(|(trial, _)| !trial.was_broken));
            return Some(match (left.is_empty(), self.status.state.is_rollback()) {
                (true, false) => self.step(UpdateState::Completed, reasons(&failures(slots.iter()))),
                (true, true) => self.step(UpdateState::RollbackCompleted, reasons(&failures(slots.iter()))),
                (false, false) => self.step(UpdateState::Paused, reasons(&left)),
                (false, true) => self.step(UpdateState::RollbackPaused, reasons(&left)),
            });
        }
        let (timeout, waits) = (self.policy.timeout, |it: &Standing| {
            matches!(it, Standing::Queued | Standing::Stalled(_) | Standing::Blocked(_) | Standing::Stranded(_))
        });
        if timeout.is_zero() || !open().all(|(_, standing)| waits(standing)) {
            return None;
        }
        if let Some(at) = frees_at {
            draft.wake(at);
            return None;
        }
        let since = slots.iter().filter_map(|(trial, _)| trial.began).fold(self.status.started, Timestamp::max);
        if draft.waits(since, timeout, self.now) {
            return None;
        }
        let blocked = slots.iter().find_map(|(_, standing)| match standing {
            Standing::Stalled(why) | Standing::Blocked(why) | Standing::Stranded(why) => Some(&**why),
            Standing::Settled | Standing::Moving | Standing::Queued | Standing::Unprepared(_) => None,
        });
        Some(self.stop(format!("no progress for {timeout:?}: {}", blocked.unwrap_or("too few replicas serve"))))
    }

    fn stop(&self, why: String) -> TaskChange {
        match (self.policy.failure_action, self.status.state.is_rollback()) {
            (FailureAction::Rollback, false) if self.status.back_to.is_some() => {
                self.step(UpdateState::RollbackStarted, why)
            }
            (FailureAction::Rollback, false) => {
                self.step(UpdateState::Paused, format!("{why}; there is no earlier version to go back to"))
            }
            (FailureAction::Pause | FailureAction::Continue, false) => self.step(UpdateState::Paused, why),
            (FailureAction::Pause | FailureAction::Continue | FailureAction::Rollback, true) => {
                self.step(UpdateState::RollbackPaused, why)
            }
        }
    }

    fn step(&self, to: UpdateState, why: String) -> TaskChange {
        TaskChange::StepUpdate { service: self.service.id, version: self.service.version, to, why }
    }
}

/// How long a task has run until its last change of state.
fn lifetime(view: &TaskView<'_>) -> Option<Duration> {
    view.task.started.map(|started| view.task.status.since.since(started))
}

fn why_failed(view: &TaskView<'_>, ran: Option<Duration>) -> String {
    let status = &view.task.status;
    let reason = match (status.message.as_str(), status.exit_code) {
        ("", Some(code)) => format!("exit code {code}"),
        ("", None) => status.state.to_string().to_lowercase(),
        (message, _) => message.to_owned(),
    };
    match ran {
        Some(ran) => format!("{} failed {ran:?} after its start: {reason}", view.task.name()),
        None => format!("{} did not start: {reason}", view.task.name()),
    }
}

/// The reason of each slot that has failed.
fn failures<'s>(slots: impl Iterator<Item = &'s (&'s Trial, Standing)>) -> Vec<&'s str> {
    let why = |(trial, standing): &'s (&Trial, Standing)| match (trial.failures.first(), standing) {
        (Some((_, why)), _) if !trial.is_excused => Some(why.as_str()),
        (_, Standing::Unprepared(why)) if trial.progress != Progress::Done => Some(why.as_str()),
        _ => None,
    };
    slots.filter_map(why).collect()
}

/// The first reason, and how many more slots have failed.
fn reasons(failures: &[&str]) -> String {
    match failures {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [first, more @ ..] => format!("{first} (and {} more)", more.len()),
    }
}
