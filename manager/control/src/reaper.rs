//! Forgets ended tasks, except for a short history for users and for the restart policy.

use shoal_common::{TaskId, service::RestartPolicy};
use shoal_state::{Service, TaskChange};
use std::collections::BTreeSet;

use crate::{
    board::TaskView,
    draft::Draft,
    history::{SlotHistory, is_attempt},
    restart::is_only_start,
};

/// How many ended tasks are kept for each slot; the newest stay.
pub const HISTORY_PER_SLOT: usize = 5;
/// How many are kept for each slot of a job, whose users look at earlier runs.
const RUNS_PER_SLOT: usize = 10;

/// Forgets ended tasks. Slots in `kept` keep a short history, and slots in `surplus` keep none. The tasks in
/// `needed` stay, whatever their age.
pub(crate) fn clear<'s, 'a: 's>(
    service: &Service,
    limit: Option<u32>,
    needed: &BTreeSet<TaskId>,
    kept: impl Iterator<Item = &'s SlotHistory<'s, 'a>>,
    surplus: impl Iterator<Item = &'s SlotHistory<'s, 'a>>,
    draft: &mut Draft,
) {
    for history in surplus {
        forget_ended(history.tasks(), draft);
    }
    let max_attempts = service.spec.restart.max_attempts;
    // Keep one more than the restarts, because the first attempt is not a restart.
    let attempts =
        if max_attempts == 0 || max_attempts > RestartPolicy::MAX_ATTEMPTS { 0 } else { max_attempts as usize + 1 };
    let usual = if service.spec.job.is_some() { RUNS_PER_SLOT } else { HISTORY_PER_SLOT };
    // Keep at least the last task, because it decides whether its slot starts another one.
    let limit_per_slot = limit.map_or(usual, |limit| limit.max(1) as usize);
    for history in kept.filter(|history| history.tasks().len() > limit_per_slot) {
        let (mut ended, mut counted, last) = (0, 0, history.last().task);
        let placed = history.tasks().iter().rfind(|view| view.task.node.is_some()).map_or(last.id, |view| view.task.id);
        for view in history.tasks().iter().rev().filter(|view| view.task.status.state.is_terminal()) {
            let an_attempt = is_attempt(last.spec_version, view);
            let is_needed = view.task.id == last.id
                || needed.contains(&view.task.id)
                || (view.task.id == placed && is_only_start(service, service.spec_version, view.task));
            if ended >= limit_per_slot && !is_needed && !(an_attempt && counted < attempts) {
                draft.forget(TaskChange::Forget { task: view.task.id });
            }
            ended += 1;
            counted += usize::from(an_attempt);
        }
    }
}

/// Ends the live tasks of a removed service, and forgets the ended ones.
pub(crate) fn clear_removed_service(tasks: &[TaskView<'_>], draft: &mut Draft) {
    for view in tasks.iter().filter(|view| view.is_live()) {
        draft.push(TaskChange::Shutdown { task: view.task.id, why: "its service was removed".to_owned() });
    }
    forget_ended(tasks, draft);
}

fn forget_ended(tasks: &[TaskView<'_>], draft: &mut Draft) {
    for view in tasks.iter().filter(|view| view.task.status.state.is_terminal()) {
        draft.forget(TaskChange::Forget { task: view.task.id });
    }
}
