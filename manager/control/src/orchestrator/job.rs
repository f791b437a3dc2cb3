//! Jobs: their tasks run until they are complete, a limited number at a time.

use shoal_common::{
    Level, Timestamp,
    service::{Job, Mode},
    task::Slot,
};
use shoal_state::{Service, State, TaskChange};

use super::{
    Batch, Want,
    restart::{Replace, when_to_replace},
};
use crate::{board::TaskView, draft::Draft, history::SlotHistory, scheduler::filter};

/// After a change, all tasks of the former run end. Then all slots run again, also those that were complete.
pub(super) fn all_old(service: &Service, histories: &[SlotHistory<'_, '_>]) -> Batch {
    let live =
        histories.iter().flat_map(SlotHistory::live).filter(|view| view.task.spec_version != service.spec_version);
    Batch { end: live.map(|view| view.task.id).collect(), ..Batch::default() }
}

/// Drops the new tasks that would exceed the job's concurrency limit.
pub(super) fn limit(job: &Job, tasks: &[TaskView<'_>], wants: &mut Vec<Want<'_>>) {
    if job.max_concurrent == 0 {
        return;
    }
    let present = tasks.iter().filter(|view| !view.lost && !view.task.status.state.is_terminal()).count();
    let mut left = (job.max_concurrent as usize).saturating_sub(present);
    wants.retain(|want| {
        let fits = want.pending.is_some() || left > 0;
        left = left.saturating_sub(usize::from(want.pending.is_none()));
        fits
    });
}

/// Records that a scheduled job has finished its run.
pub(super) fn end_run(service: &Service, state: &State, now: Timestamp, draft: &mut Draft) {
    let Some(run) = service.last_run.filter(|_| service.is_scheduled() && state.level >= Level::ENDS_RUNS) else {
        return;
    };
    if run_is_over(service, state, now) {
        draft.push(TaskChange::EndRun { service: service.id, spec_version: run.spec_version });
    }
}

/// Whether each slot of the last run is complete or given up. Having no live task is not enough, because a slot may be
/// between two tasks.
pub fn run_is_over(service: &Service, state: &State, now: Timestamp) -> bool {
    let mut tasks: Vec<TaskView<'_>> =
        state.tasks_of_service(service.id).map(|task| TaskView::of(state, task)).collect();
    if tasks.iter().any(TaskView::is_live) {
        return false;
    }
    if service.waits_for_its_time() || service.rests() {
        return true;
    }
    tasks.sort_by_key(|view| (view.task.slot, view.task.id));
    let mut histories = tasks.chunk_by(|a, b| a.task.slot == b.task.slot).map(SlotHistory::new);
    let is_over = |history: &SlotHistory<'_, '_>| when_to_replace(service, history, now) == Replace::Never;
    match service.spec.mode {
        Mode::Replicated { replicas } => histories.filter(is_over).count() >= replicas as usize,
        Mode::Global => histories.all(|history| {
            let Slot::Node(node) = history.slot() else { return true };
            let takes_it = |node| filter::standing(state, node, &service.spec.placement).is_ok();
            is_over(&history) || !state.nodes.get(&node).is_some_and(takes_it)
        }),
    }
}
