//! Decides when the ended task of a slot is replaced.

use std::{collections::BTreeSet, time::Duration};

use shoal_common::{
    LogIndex, TaskId, Timestamp,
    service::{RestartCondition, RestartPolicy},
    task::TaskState,
};
use shoal_state::{Service, Task};

use crate::{
    board::TaskView,
    draft::due,
    history::{SlotHistory, is_attempt},
};

/// The longest backoff for a task whose image cannot be fetched, unless the service's own delay is longer. It is short
/// because a registry may be back at any time.
const MAX_BACKOFF_WITHOUT_IMAGE: Duration = Duration::from_secs(60);
/// The longest backoff for a task whose container cannot be started, for example because its host lacks a path that it
/// mounts. Somebody has to fix that.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// The longest backoff for a program that fails soon after its start. What it needs, such as its database, may come up
/// at any time.
const MAX_BACKOFF_AFTER_CRASH: Duration = Duration::from_secs(60);
/// How many tasks in a row may fail before the backoff grows. Services often start before those that they use.
pub(crate) const CRASHES_FREE: u32 = 3;
/// The first backoff of a service without a restart delay. It doubles from there.
const SHORTEST: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replace {
    Now,
    /// Replace it at the end of the restart delay.
    At(Timestamp),
    /// The policy says that the task is complete, or was restarted often enough.
    Never,
}

/// Decides for a slot without a live task, whose next task has this version.
pub(crate) fn when_to_replace(
    service: &Service,
    version: LogIndex,
    history: &SlotHistory<'_, '_>,
    now: Timestamp,
) -> Replace {
    after(history.last(), service, version, history, now)
}

/// Whether the slot's program has finished its work, so that the slot needs no task.
pub(crate) fn has_completed(service: &Service, history: &SlotHistory<'_, '_>) -> bool {
    history.current().is_none() && is_complete(service, &history.last())
}

/// Whether the task has ended with exit code 0, and the policy counts that as complete.
pub(crate) fn is_complete(service: &Service, view: &TaskView<'_>) -> bool {
    let condition = service.spec.restart.condition;
    view.ended_by_itself() && view.task.status.state == TaskState::Complete && condition != RestartCondition::Any
}

/// Whether the policy would give the slot another task if this one failed.
pub(crate) fn may_be_repeated(service: &Service, view: TaskView<'_>, history: &SlotHistory<'_, '_>) -> bool {
    let policy = &service.spec.restart;
    policy.condition != RestartCondition::None && !exhausted(view, policy, history)
}

/// Whether this task uses up the only start that its slot has with this version. Any task with a host counts, because
/// the managers cannot know how far it has come.
pub(crate) fn is_only_start(service: &Service, version: LogIndex, task: &Task) -> bool {
    service.spec.starts_once() && task.spec_version == version && task.node.is_some()
}

/// Decides what follows the end of one task. A job that starts once gets no other. Otherwise a task that the managers ended,
/// that was lost with its node or that had another version is replaced at once. So is one that failed before the present
/// update began. For any other, the service's policy decides.
pub(crate) fn after(
    ended: TaskView<'_>,
    service: &Service,
    version: LogIndex,
    history: &SlotHistory<'_, '_>,
    now: Timestamp,
) -> Replace {
    let (task, policy) = (ended.task, &service.spec.restart);
    if history.tasks().iter().any(|view| is_only_start(service, version, view.task)) {
        return Replace::Never;
    }
    if !ended.ended_by_itself() || task.spec_version != version {
        return Replace::Now;
    }
    let is_earlier = service.update_under_way().is_some_and(|it| task.id <= it.after);
    let retry = match task.status.state {
        TaskState::Complete => policy.condition == RestartCondition::Any,
        TaskState::Failed | TaskState::Rejected if !is_earlier => policy.condition != RestartCondition::None,
        // Its host ended it, so the program needs no pause and has used no attempt.
        TaskState::Shutdown if policy.condition == RestartCondition::None => false,
        TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Orphaned
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Unhealthy => return Replace::Now,
    };
    if !retry || exhausted(ended, policy, history) {
        return Replace::Never;
    }
    let unstarted = history.unstarted(version).count();
    let pause = match (task.status.state, task.failures) {
        (TaskState::Rejected, _) => pause(policy.delay, unstarted, MAX_BACKOFF_WITHOUT_IMAGE),
        // Back off only if attempts are unlimited. With a limit, long pauses could spread the attempts so far that the
        // limit is never reached within its window.
        (_, Some(failures)) if unstarted == 0 && policy.max_attempts == 0 => {
            pause(policy.delay, failures.saturating_sub(CRASHES_FREE - 1) as usize, MAX_BACKOFF_AFTER_CRASH)
        }
        _ => pause(policy.delay, unstarted, MAX_BACKOFF),
    };
    match due(task.status.since, pause, now) {
        Some(at) => Replace::At(at),
        None => Replace::Now,
    }
}

/// How long a slot stays empty after this many failures in a row. The cause is seldom gone within seconds, and each
/// attempt costs an image pull and log entries.
fn pause(delay: Duration, failures: usize, longest: Duration) -> Duration {
    let doublings = u32::try_from(failures.saturating_sub(1)).unwrap_or(u32::MAX).min(16);
    match doublings {
        0 => delay,
        _ => delay.max(SHORTEST).saturating_mul(1 << doublings).min(longest).max(delay),
    }
}

/// Whether the task was restarted too often within the policy's window. Each earlier end on record counts as a restart.
/// The window ends at the task's last end and not at `now`, so a slot that was given up stays given up until the
/// service is updated.
fn exhausted(ended: TaskView<'_>, policy: &RestartPolicy, history: &SlotHistory<'_, '_>) -> bool {
    if policy.max_attempts == 0 || policy.max_attempts > RestartPolicy::MAX_ATTEMPTS {
        return false;
    }
    let last = ended.task;
    // Tasks that never started always count, because their backoff grows longer than any window.
    let unstarted: BTreeSet<TaskId> = history.unstarted(last.spec_version).map(|view| view.task.id).collect();
    let restarts = history
        .tasks()
        .iter()
        .filter(|view| view.task.id != last.id && is_attempt(last.spec_version, view))
        .filter(|view| {
            policy.window.is_zero()
                || unstarted.contains(&view.task.id)
                || last.status.since.since(view.task.status.since) < policy.window
        })
        .count();
    restarts >= policy.max_attempts as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_whose_tasks_cannot_start_rests_longer_each_time() {
        let seconds = |delay, unstarted, longest| pause(Duration::from_secs(delay), unstarted, longest).as_secs();
        let pauses = [0, 1, 2, 3, 4, 5, 6, 7, 99].map(|n| seconds(5, n, MAX_BACKOFF));
        assert_eq!(pauses, [5, 5, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!([4, 5, 99].map(|n| seconds(5, n, MAX_BACKOFF_WITHOUT_IMAGE)), [40, 60, 60]);
        assert_eq!([0, 1, 2, 3].map(|n| seconds(0, n, MAX_BACKOFF)), [0, 0, 2, 4]);
        assert_eq!([1, 2, 9].map(|n| seconds(600, n, MAX_BACKOFF)), [600, 600, 600]);
    }
}
