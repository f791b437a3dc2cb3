//! One slot, with all recorded tasks that are or were in it.

use shoal_common::task::{Slot, TaskState};
use shoal_state::Service;

use crate::board::Seen;

/// Never empty. In the order of task ids, so the oldest comes first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place<'s, 'a> {
    history: &'s [Seen<'a>],
}

impl<'s, 'a> Place<'s, 'a> {
    pub(crate) fn new(history: &'s [Seen<'a>]) -> Self {
        assert!(!history.is_empty(), "a slot is on record because a task is");
        Self { history }
    }

    pub(crate) fn slot(&self) -> Slot {
        self.newest().task.slot
    }

    pub(crate) fn history(&self) -> &'s [Seen<'a>] {
        self.history
    }

    pub(crate) fn newest(&self) -> Seen<'a> {
        *self.history.last().expect("a place has a task")
    }

    /// The newest tasks in a row that ended by themselves, at the present version, before their first process ran.
    pub(crate) fn unstarted(&self, service: &Service) -> impl Iterator<Item = Seen<'a>> + use<'s, 'a> {
        let version = service.spec_version;
        let unstarted = move |seen: &&Seen<'a>| {
            let failed = match seen.task.status.state {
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
            failed && !seen.task.has_run() && seen.ended_by_itself() && seen.task.spec_version == version
        };
        self.history.iter().rev().take_while(unstarted).copied()
    }

    /// The live task. If there are two, the older one.
    pub(crate) fn current(&self) -> Option<Seen<'a>> {
        self.live().next()
    }

    /// The live task that will replace the older one. `apply` accepts at most two in a slot.
    pub(crate) fn successor(&self) -> Option<Seen<'a>> {
        self.live().nth(1)
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = Seen<'a>> + use<'s, 'a> {
        self.history.iter().filter(|seen| seen.is_live()).copied()
    }
}
