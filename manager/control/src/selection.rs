//! The few tasks that a timer has to look at, found without a scan of all.

use std::{collections::BTreeSet, sync::Arc};

use shoal_common::TaskId;
use shoal_state::{
    State, Task,
    table::{Table, key, sides},
};

/// The tasks that pass a test. The first call examines all tasks, and each later one only those that have changed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    seen: Table<TaskId, Arc<Task>>,
    selected: BTreeSet<TaskId>,
}

impl Selection {
    /// In the order of their ids. Each call must have the same `test`.
    pub(crate) fn of<'s>(&mut self, state: &'s State, test: fn(&Task) -> bool) -> impl Iterator<Item = &'s Arc<Task>> {
        for row in self.seen.diff(&state.tasks) {
            match sides(&row)[1].is_some_and(|task| test(task)) {
                true => self.selected.insert(key(&row)),
                false => self.selected.remove(&key(&row)),
            };
        }
        self.seen = state.tasks.clone();
        self.selected.iter().map(|id| &state.tasks[id])
    }
}
