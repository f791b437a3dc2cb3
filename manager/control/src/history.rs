//! The history of one slot: all of its tasks that are on record.

use shoal_common::{
    LogIndex,
    task::{Slot, TaskState},
};

use crate::board::TaskView;

/// The tasks of one slot, in the order of their ids, so the oldest comes first. It is never empty.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SlotHistory<'s, 'a> {
    tasks: &'s [TaskView<'a>],
}

impl<'s, 'a> SlotHistory<'s, 'a> {
    pub(crate) fn new(tasks: &'s [TaskView<'a>]) -> Self {
        assert!(!tasks.is_empty(), "a slot is on record because a task is");
        Self { tasks }
    }

    pub(crate) fn slot(&self) -> Slot {
        self.newest().task.slot
    }

    pub(crate) fn tasks(&self) -> &'s [TaskView<'a>] {
        self.tasks
    }

    pub(crate) fn newest(&self) -> TaskView<'a> {
        *self.tasks.last().expect("a slot has a task")
    }

    /// The task whose end has emptied the slot. It is the newest one, unless that was a successor which did not
    /// complete, and which ended before the task beside it.
    pub(crate) fn last(&self) -> TaskView<'a> {
        let newest = self.newest();
        let outlived = |view: &&TaskView<'a>| {
            let is_over = |view: &TaskView<'a>| view.task.status.state.is_terminal();
            is_over(&newest) && (!is_over(view) || view.task.status.since > newest.task.status.since)
        };
        let older = self.tasks.iter().rev().filter(|_| newest.task.status.state != TaskState::Complete).find(outlived);
        older.copied().unwrap_or(newest)
    }

    /// The newest consecutive tasks of this version that failed before their first process ran.
    pub(crate) fn unstarted(&self, version: LogIndex) -> impl Iterator<Item = TaskView<'a>> + use<'s, 'a> {
        let unstarted = move |view: &&TaskView<'a>| {
            let failed = match view.task.status.state {
                TaskState::Failed | TaskState::Rejected => true,
                TaskState::Pending
                | TaskState::Assigned
                | TaskState::Preparing
                | TaskState::Starting
                | TaskState::Running
                | TaskState::Unhealthy
                | TaskState::Complete
                | TaskState::Shutdown
                | TaskState::Orphaned => false,
            };
            failed && !view.task.has_run() && view.ended_by_itself() && view.task.spec_version == version
        };
        self.tasks.iter().rev().take_while(unstarted).copied()
    }

    /// The live task. If there are two, the older one.
    pub(crate) fn current(&self) -> Option<TaskView<'a>> {
        self.live().next()
    }

    /// The live task that will replace the older one. `apply` accepts at most two in a slot.
    pub(crate) fn successor(&self) -> Option<TaskView<'a>> {
        self.live().nth(1)
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = TaskView<'a>> + use<'s, 'a> {
        self.tasks.iter().filter(|view| view.is_live()).copied()
    }
}

/// Whether an ended task counts as an attempt: it has this version, and ended by itself. An end that its host caused,
/// as in a reboot, says nothing about the program.
pub(crate) fn is_attempt(version: LogIndex, view: &TaskView<'_>) -> bool {
    view.ended_by_itself()
        && !matches!(view.task.status.state, TaskState::Orphaned | TaskState::Shutdown)
        && view.task.spec_version == version
}
