//! Rolling updates: which tasks of an older spec are replaced next, and when an update stops, goes back or is complete.
//!
//! An update records no progress: the slots show it ([`slot`]). The next batch begins when every new task has run for the
//! policy's delay and monitor time. With `stop-first`, the old task of a slot ends once the new images are there
//! ([`pull`]), and the empty slot gets a new one.
//! With `start-first`, the old task stays until its successor has run for the monitor time, so a version that fails within
//! that time takes no task out of service.
//!
//! The state records that an update was paused ([`shoal_state::UpdateStatus`]), because the tasks that failed are
//! forgotten later. A cluster below level 3 has no such record: there, an update stands still as long as its failed tasks
//! are on record.

pub(crate) mod pull;
mod slot;

use std::{collections::BTreeSet, time::Duration};

use shoal_common::{
    TaskId, Timestamp,
    service::{FailureAction, UpdateOrder, UpdatePolicy, UpdateState},
    task::TaskState,
};
use shoal_state::{Service, TaskChange, UpdateStatus};

use super::restart::{self, Replace};
use crate::{board::Board, draft::Draft, history::SlotHistory};
use slot::Progress;

/// What an update does now.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// The old tasks that end.
    pub(super) end: BTreeSet<TaskId>,
    /// The old tasks that get a successor beside them.
    pub(super) succeed: BTreeSet<TaskId>,
}

/// The times that matter for the update of one service.
#[derive(Debug, Clone, Copy)]
struct Rules {
    policy: UpdatePolicy,
    /// How long new tasks are watched for failures.
    watch: Duration,
    /// Tasks with a higher id belong to this update.
    after: TaskId,
}

/// Pending tasks of an older spec are not in the batch: they serve nobody and are replaced anyway.
pub(super) fn next_batch<'a>(
    service: &Service,
    histories: &[SlotHistory<'_, 'a>],
    board: &Board<'a>,
    now: Timestamp,
    draft: &mut Draft,
) -> Batch {
    let status = service.update.as_ref();
    let is_under_way = status.is_some_and(|update| update.state.is_under_way());
    if !is_under_way && !histories.iter().any(|history| is_old(service, history)) {
        return Batch::default();
    }
    let is_rollback = status.is_some_and(|update| update.state.is_rollback());
    let policy = if is_rollback { service.spec.rollback } else { service.spec.update };
    let after = status.map_or(TaskId(0), |update| update.after);
    let rules = Rules { policy, watch: service.spec.watched_for(&policy), after };

    let slots: Vec<Progress> = histories.iter().map(|history| slot::progress(service, history, &rules)).collect();
    let mut batch = Batch { end: proven(service, histories, &policy, now, draft), ..Batch::default() };
    let mut old: Vec<_> = histories
        .iter()
        .zip(&slots)
        .filter(|(history, progress)| {
            **progress == Progress::Old && is_old(service, history) && history.successor().is_none()
        })
        .filter_map(|(history, _)| history.current())
        .collect();
    let pause = if old.is_empty() { Duration::ZERO } else { policy.delay.max(policy.monitor) };
    let mut summary = Summary::of(histories, &slots, &rules, pause, now, draft);
    let mut unpulled = Vec::new();
    old.retain(|old| {
        let failure = pull::failure(service, old.task, &policy, board, now, draft);
        failure.map(|why| unpulled.push(why)).is_none()
    });
    summary.failures.extend(unpulled.iter().cloned());
    let too_many = policy.max_failure_ratio.is_exceeded(summary.failures.len(), histories.len());
    if too_many && policy.failure_action != FailureAction::Continue {
        if let Some(update) = status.filter(|_| is_under_way) {
            draft.push(stop(service, update, &policy, &summary.failures));
        }
        return batch;
    }
    // Only a paused update stops here. A complete one continues, because nodes with old tasks may return later.
    if status.is_some_and(|update| update.state.is_paused()) {
        return batch;
    }
    let is_retrying = retry(service, histories, now, draft, &mut batch);
    let is_replacing = histories.iter().any(|history| is_old(service, history) && history.successor().is_some());
    if !old.is_empty() && !summary.is_waiting {
        let next = match policy.parallelism {
            0 => &old[..],
            n => &old[..old.len().min(n as usize)],
        };
        let ids = next.iter().map(|old| old.task.id);
        match policy.order {
            UpdateOrder::StopFirst if pull::are_done(service, histories, next, board, draft) => batch.end.extend(ids),
            UpdateOrder::StopFirst => {}
            UpdateOrder::StartFirst => batch.succeed.extend(ids),
        }
    }
    // The slot's last task was of another version, so it gets a new one whatever the restart policy says.
    let is_emptied = |history: &SlotHistory<'_, '_>| {
        let last = history.newest().task;
        history.current().is_none() && last.spec_version != service.spec_version && last.node.is_some()
    };
    let is_replacing = is_replacing || histories.iter().any(is_emptied);
    if is_under_way && old.is_empty() && !is_replacing && !is_retrying && !summary.is_watching {
        // Even if the policy tolerates these failures, an update that has left old tasks is not complete.
        let (to, failures) = match (unpulled.is_empty(), is_rollback) {
            (true, false) => (UpdateState::Completed, &summary.failures),
            (true, true) => (UpdateState::RollbackCompleted, &summary.failures),
            (false, false) => (UpdateState::Paused, &unpulled),
            (false, true) => (UpdateState::RollbackPaused, &unpulled),
        };
        draft.push(step(service, to, reasons(failures)));
    }
    batch
}

/// Whether the slot has a task of an older spec that has a node.
fn is_old(service: &Service, history: &SlotHistory<'_, '_>) -> bool {
    let old = history.current().filter(|view| view.task.spec_version != service.spec_version);
    old.is_some_and(|view| !view.is_pending())
}

/// What all slots together say about the update.
#[derive(Debug, Default)]
struct Summary {
    /// The reason of each failed slot, in the order of the slots.
    failures: Vec<String>,
    /// Whether the next batch must wait.
    is_waiting: bool,
    /// Whether a new task is still watched for failure.
    is_watching: bool,
}

impl Summary {
    /// Sums up the slots. `pause` is how long new tasks have to run before the next batch.
    fn of(
        histories: &[SlotHistory<'_, '_>],
        slots: &[Progress],
        rules: &Rules,
        pause: Duration,
        now: Timestamp,
        draft: &mut Draft,
    ) -> Self {
        let policy = &rules.policy;
        let all_at_once = policy.parallelism == 0;
        let mut summary = Self::default();
        let mut displaced: Vec<(Timestamp, &SlotHistory<'_, '_>)> = Vec::new();
        let mut gained = 0;
        for (history, progress) in histories.iter().zip(slots) {
            match progress {
                Progress::Old | Progress::New => {}
                Progress::Failed { since, why } => {
                    summary.failures.push(why.clone());
                    summary.is_waiting |= waits(*since, pause.min(policy.delay), now, draft) && !all_at_once;
                }
                Progress::UnderWay { since } => match late(history, *since, policy, now, draft) {
                    Some(why) => summary.failures.push(why),
                    None => (summary.is_waiting, summary.is_watching) = (summary.is_waiting || !all_at_once, true),
                },
                Progress::Displaced { since } => displaced.push((*since, history)),
                Progress::Running { since, gained: more } => {
                    gained += usize::from(*more);
                    summary.is_waiting |= waits(*since, pause, now, draft) && !all_at_once;
                    summary.is_watching |= waits(*since, rules.watch, now, draft);
                }
            }
        }
        // If only some slots fit, one slot may have become pending while another began to run. That is not a failure,
        // because as many tasks run as before.
        displaced.sort_by_key(|(since, _)| *since);
        for (since, history) in displaced.into_iter().skip(gained) {
            match late(history, Some(since), policy, now, draft) {
                Some(why) => summary.failures.push(why),
                None => (summary.is_waiting, summary.is_watching) = (summary.is_waiting || !all_at_once, true),
            }
        }
        summary
    }
}

/// Whether less than `time` has passed since `since`.
pub(super) fn waits(since: Timestamp, time: Duration, now: Timestamp, draft: &mut Draft) -> bool {
    let end = restart::due(since, time, now);
    end.into_iter().for_each(|at| draft.wake(at));
    end.is_some()
}

/// The reason for failing a slot that has waited too long for its new task.
fn late(
    history: &SlotHistory<'_, '_>,
    since: Option<Timestamp>,
    policy: &UpdatePolicy,
    now: Timestamp,
    draft: &mut Draft,
) -> Option<String> {
    let end = since.filter(|_| !policy.timeout.is_zero())? + policy.timeout;
    if now < end {
        draft.wake(end);
        return None;
    }
    let task = history.newest().task;
    let state = task.status.state.to_string().to_lowercase();
    let why = if task.status.message.is_empty() { String::new() } else { format!(": {}", task.status.message) };
    Some(format!("{} does not run after {:?}: it is {state}{why}", task.name(), policy.timeout))
}

/// The old tasks whose successors have run long enough, or are complete.
fn proven(
    service: &Service,
    histories: &[SlotHistory<'_, '_>],
    policy: &UpdatePolicy,
    now: Timestamp,
    draft: &mut Draft,
) -> BTreeSet<TaskId> {
    let mut end = BTreeSet::new();
    for history in histories.iter().filter(|history| is_old(service, history)) {
        let next = history.newest();
        let is_proven = match next.task.status.state {
            _ if next.task.spec_version != service.spec_version => false,
            TaskState::Running if next.is_live() => {
                !waits(next.task.started.unwrap_or(next.task.status.since), policy.monitor, now, draft)
            }
            TaskState::Complete => !slot::has_failed(service, &next),
            TaskState::Pending
            | TaskState::Assigned
            | TaskState::Preparing
            | TaskState::Starting
            | TaskState::Running
            | TaskState::Unhealthy
            | TaskState::Shutdown
            | TaskState::Failed
            | TaskState::Rejected
            | TaskState::Orphaned => false,
        };
        if is_proven {
            end.extend(history.current().map(|old| old.task.id));
        }
    }
    end
}

/// While the update continues, the restart policy decides about successors that have failed. Returns whether any slot
/// gets another one.
fn retry(
    service: &Service,
    histories: &[SlotHistory<'_, '_>],
    now: Timestamp,
    draft: &mut Draft,
    batch: &mut Batch,
) -> bool {
    let mut any = false;
    for history in histories {
        let Some(old) = history.current().filter(|_| is_old(service, history) && history.successor().is_none()) else {
            continue;
        };
        if history.newest().task.id == old.task.id {
            continue;
        }
        match restart::when_to_replace(service, history, now) {
            Replace::Now => {
                batch.succeed.insert(old.task.id);
            }
            Replace::At(at) => draft.wake(at),
            Replace::AfterItsEnd | Replace::Never => continue,
        }
        any = true;
    }
    any
}

/// Pauses the update or rolls it back, because too many new tasks have failed.
fn stop(service: &Service, update: &UpdateStatus, policy: &UpdatePolicy, failures: &[String]) -> TaskChange {
    let why = reasons(failures);
    match (policy.failure_action, update.state.is_rollback()) {
        (FailureAction::Rollback, false) if update.back_to.is_some() => {
            step(service, UpdateState::RollbackStarted, why)
        }
        (FailureAction::Rollback, false) => {
            step(service, UpdateState::Paused, format!("{why}; there is no earlier version to go back to"))
        }
        (FailureAction::Pause | FailureAction::Continue, false) => step(service, UpdateState::Paused, why),
        (FailureAction::Pause | FailureAction::Continue | FailureAction::Rollback, true) => {
            step(service, UpdateState::RollbackPaused, why)
        }
    }
}

fn step(service: &Service, to: UpdateState, why: String) -> TaskChange {
    TaskChange::StepUpdate { service: service.id, version: service.version, to, why }
}

/// The first reason, and how many more slots have failed.
fn reasons(failures: &[String]) -> String {
    match failures {
        [] => String::new(),
        [only] => only.clone(),
        [first, more @ ..] => format!("{first} (and {} more)", more.len()),
    }
}
