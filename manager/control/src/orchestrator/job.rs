//! Jobs: their tasks run until they are complete, a limited number at a time.

use shoal_common::{
    Timestamp,
    service::{Mode, ReplaceAfter},
    task::Slot,
};
use shoal_state::{Service, State, Task, TaskChange};

use super::silence::RESTART_TIMEOUT;
use crate::{
    board::TaskView,
    draft::Draft,
    history::SlotHistory,
    restart::{CRASHES_FREE, Replace, when_to_replace},
    scheduler::filter,
    slot_data::is_claimed_on,
};

/// How many more tasks the service may have now. Only a job has a limit.
pub(super) fn free_concurrency(service: &Service, tasks: &[TaskView<'_>]) -> usize {
    let Some(job) = service.spec.job.as_ref().filter(|job| job.max_concurrent > 0) else { return usize::MAX };
    let present = tasks.iter().filter(|it| !it.lost && !is_cut_off(it) && !it.task.status.state.is_terminal()).count();
    (job.max_concurrent as usize).saturating_sub(present)
}

/// Whether this is the task of a global job on a silent or stalled host. No other host can do its work, so none waits for it.
fn is_cut_off(view: &TaskView<'_>) -> bool {
    (view.silent || view.node.is_some_and(|node| node.description.stall().is_some()))
        && matches!(view.task.slot, Slot::Node(_))
}

/// Records that a scheduled job has finished its run.
pub(super) fn end_run(service: &Service, state: &State, now: Timestamp, draft: &mut Draft) {
    let Some(run) = service.last_run.filter(|_| service.is_scheduled()) else {
        return;
    };
    if run_is_over(service, state, now) {
        draft.push(TaskChange::EndRun { service: service.id, spec_version: run.spec_version });
    }
}

/// Whether the next run may begin when it is due: the last one is over, none of its tasks can start or be heard of, or only
/// hosts are left on which a global job fails again and again.
pub fn may_run_again(service: &Service, state: &State, now: Timestamp) -> bool {
    let live =
        || state.tasks_of_service(service.id).filter(|task| task.is_live() && !is_cut_off(&TaskView::of(state, task)));
    let is_unplaced = |task: &Task| task.node.is_none() && !task.status.message.is_empty();
    let is_unknown = |task: &Task| service.spec.starts_once() && is_written_off(service, task, state, now);
    let is_stuck = live().next().is_some() && live().all(|task| is_unplaced(task) || is_unknown(task));
    is_stuck || are_slots_over(service, state, now, keeps_failing)
}

/// Whether the task's host has been silent for longer than a restart of its daemon, and another host can take the next run. That
/// run ends this task if its host returns.
fn is_written_off(service: &Service, task: &Task, state: &State, now: Timestamp) -> bool {
    let patience = match service.spec.placement.replace_after {
        Some(ReplaceAfter::Never) => return false,
        Some(ReplaceAfter::Silence(time)) => time.max(RESTART_TIMEOUT),
        None => RESTART_TIMEOUT,
    };
    let has_others = matches!(service.spec.mode, Mode::Replicated { replicas: 2.. });
    state.silent_node(task).is_some_and(|node| now.since(node.liveness_since) >= patience)
        && (has_others || !is_claimed_on(task.node, service, task.slot, state))
}

fn keeps_failing(history: &SlotHistory<'_, '_>) -> bool {
    history.last().task.failures.is_some_and(|count| count >= CRASHES_FREE)
}

/// Whether each slot of the last run is complete or given up. Having no live task is not enough, because a slot may be
/// between two tasks.
pub fn run_is_over(service: &Service, state: &State, now: Timestamp) -> bool {
    are_slots_over(service, state, now, |_| false)
}

/// A global job does not wait for the slots that are `excused`.
fn are_slots_over(service: &Service, state: &State, now: Timestamp, excused: fn(&SlotHistory<'_, '_>) -> bool) -> bool {
    let mut tasks: Vec<TaskView<'_>> =
        state.tasks_of_service(service.id).map(|task| TaskView::of(state, task)).collect();
    if tasks.iter().any(|view| view.is_live() && !is_cut_off(view)) {
        return false;
    }
    if service.waits_for_its_time() || service.rests() {
        return true;
    }
    tasks.sort_by_key(|view| (view.task.slot, view.task.id));
    let mut histories = tasks.chunk_by(|a, b| a.task.slot == b.task.slot).map(SlotHistory::new);
    let is_over =
        |history: &SlotHistory<'_, '_>| when_to_replace(service, service.spec_version, history, now) == Replace::Never;
    match service.spec.mode {
        Mode::Replicated { replicas } => histories.filter(is_over).count() >= replicas as usize,
        Mode::Global => histories.all(|history| {
            let Slot::Node(node) = history.slot() else { return true };
            let takes_it = |node| filter::standing(state, node, &service.spec.placement).is_ok();
            is_over(&history)
                || excused(&history)
                || is_cut_off(&history.newest())
                || !state.nodes.get(&node).is_some_and(takes_it)
        }),
    }
}
