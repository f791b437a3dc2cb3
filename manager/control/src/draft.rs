//! A decision in progress: a bounded batch of changes.

use shoal_common::Timestamp;
use shoal_state::{Command, TaskChange};

/// How many changes one decision may have. Each decision examines the whole service, so 10,000 replicas should not need
/// many decisions.
pub const BATCH_CHANGES: usize = 2_000;
/// How many changes one log entry may have. Users' writes wait while an entry is applied, and a change takes up to 50
/// µs on a busy host.
pub const ENTRY_CHANGES: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct Draft {
    changes: Vec<TaskChange>,
    /// Forgetting tasks is never urgent, so these changes only fill the space that the others leave.
    forget: Vec<TaskChange>,
    /// How many changes were requested, including those that did not fit.
    pub(crate) asked: usize,
    wake_at: Option<Timestamp>,
}

impl Draft {
    /// Whether no more changes fit. Callers stop then, so that no change is proposed without one that it depends on.
    pub(crate) fn is_full(&self) -> bool {
        self.changes.len() >= BATCH_CHANGES
    }

    /// Drops the change if the batch is full: the next decision requests it again.
    pub(crate) fn push(&mut self, change: TaskChange) {
        self.asked += 1;
        if !self.is_full() {
            self.changes.push(change);
        }
    }

    /// Whether the batch has space to forget one more task.
    pub(crate) fn may_forget(&self) -> bool {
        self.changes.len() + self.forget.len() < BATCH_CHANGES
    }

    pub(crate) fn forget(&mut self, change: TaskChange) {
        self.asked += 1;
        if self.may_forget() {
            self.forget.push(change);
        }
    }

    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// The earliest time that was passed to [`Draft::wake`] since the last call.
    pub(crate) fn take_wake(&mut self) -> Option<Timestamp> {
        self.wake_at.take()
    }

    /// Splits the batch into log entries. Other entries may come between them, because `apply` checks each change by
    /// itself and skips those that are out of date.
    pub(crate) fn into_commands(mut self) -> Vec<Command> {
        let left = BATCH_CHANGES.saturating_sub(self.changes.len());
        self.changes.extend(self.forget.into_iter().take(left));
        self.changes.chunks(ENTRY_CHANGES).map(|part| Command::Orchestrate { changes: part.to_vec() }).collect()
    }
}
