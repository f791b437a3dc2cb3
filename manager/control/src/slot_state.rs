//! How the slots of a service stand. `doctor`, the dashboard and every command that waits read this one answer.

use shoal_common::{
    TaskId,
    service::{Mode, RestartCondition},
    task::{DesiredState, Slot, TaskState},
};
use shoal_state::{Service, State, Task};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Reason, drain,
    slots::{wanted_slots, wants_global_task},
};

/// What a task means for its slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotState {
    /// The task does not serve yet, or has ended and another will follow.
    Starting,
    Serving,
    /// The program has done its work, so the slot needs no task.
    Completed,
    /// The slot should have a task, and gets none until a user acts.
    Ended,
    /// The slot has lost its host, and no other host can take it.
    Stranded,
}

/// The state for each live task, and for the last task of each slot that is wanted and empty. `reasons` are those of
/// [`crate::explain`], or at least the blocked ones.
pub fn slot_states(
    service: &Service,
    state: &State,
    reasons: &BTreeMap<TaskId, Reason>,
) -> BTreeMap<TaskId, SlotState> {
    let is_blocked = |task: &Task| reasons.get(&task.id).is_some_and(|reason| reason.is_blocked);
    // Each task costs a lookup in a large table, so they are read only once.
    let (live, others): (Vec<&Task>, Vec<&Task>) = state.tasks_of_service(service.id).partition(|task| task.is_live());
    let orphaned = others.iter().filter(|task| task.status.state == TaskState::Orphaned);
    let (lost, filled) = (slots_of(orphaned), slots_of(live.iter()));
    let of_live = |task: &Task| match (state.silent_node(task), task.status.state) {
        (Some(_), _) if is_blocked(task) => SlotState::Stranded,
        (None, TaskState::Running) => SlotState::Serving,
        (None, TaskState::Pending) if !task.status.message.is_empty() && lost.contains(&task.slot) => {
            SlotState::Stranded
        }
        _ => SlotState::Starting,
    };
    let mut states = BTreeMap::from_iter(live.iter().map(|task| (task.id, of_live(task))));

    let mut last: BTreeMap<Slot, &Task> = BTreeMap::new();
    for task in others.into_iter().filter(|task| !filled.contains(&task.slot)) {
        // A successor may have ended before the task beside it.
        if last.get(&task.slot).is_none_or(|earlier| !is_blocked(earlier)) {
            last.insert(task.slot, task);
        }
    }
    let counts =
        |task: &Task| task.desired == DesiredState::Running || (is_blocked(task) && drain::starts_once(state, task));
    last.retain(|slot, task| counts(task) && is_wanted(*slot, service, state));
    let missing = match service.spec.mode {
        Mode::Replicated { .. } if !last.is_empty() => {
            (wanted_slots(state, service) as usize).saturating_sub(filled.len())
        }
        Mode::Replicated { .. } | Mode::Global => last.len(),
    };
    // No task follows a job between its runs, or one that a rollback has left as it is.
    let is_idle = service.rests() || service.waits_for_its_time() || service.has_completed_before();
    for (nth, task) in last.into_values().enumerate() {
        if is_blocked(task) {
            states.insert(task.id, SlotState::Ended);
        } else if nth < missing && (task.status.state == TaskState::Complete || !is_idle) {
            states.insert(task.id, after_end(task, service));
        }
    }
    states
}

fn slots_of<'t>(tasks: impl Iterator<Item = &'t &'t Task>) -> BTreeSet<Slot> {
    tasks.map(|task| task.slot).collect()
}

fn is_wanted(slot: Slot, service: &Service, state: &State) -> bool {
    let Slot::Node(node) = slot else { return true };
    service.rests() || state.nodes.get(&node).is_some_and(|it| wants_global_task(it, &service.spec, &BTreeSet::new()))
}

/// The state of an empty slot that is not given up after a failure.
fn after_end(task: &Task, service: &Service) -> SlotState {
    let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
    let is_final = task.status.state == TaskState::Complete
        && service.spec.restart.condition != RestartCondition::Any
        && (task.spec_version == service.spec_version || is_paused);
    match (is_final, service.spec.must_go_on()) {
        (true, false) => SlotState::Completed,
        // The orchestrator takes an exit with 0 for a completion, and the clients of a server do not. An update counts it as a failure.
        (true, true) if service.update_under_way().is_none() => SlotState::Ended,
        (true, true) | (false, _) => SlotState::Starting,
    }
}
