//! Notes which slots have stopped, and have no snapshot of what they wrote last.

use shoal_common::{
    Level,
    task::{DesiredState, TaskState},
};

use crate::{
    command::Entry,
    migration,
    state::{State, Task},
    table::{key_of, sides},
};

impl State {
    pub(super) fn note_stops(&mut self, before: &State, entry: Entry) {
        if self.level < migration::GUARDS_RESTORES {
            return;
        }
        let mut notes = Vec::new();
        for row in before.tasks.diff(&self.tasks) {
            let [old, Some(task)] = sides(&row) else { continue };
            match (old.is_some_and(|old| is_placed(old)), is_placed(task)) {
                (true, false) if self.leaves_data(task) => notes.push((task.slot_name(), Some(entry.index))),
                (false, true) => notes.push((task.slot_name(), None)),
                _ => {}
            }
        }
        for row in before.snapshots.slots.diff(&self.snapshots.slots) {
            let [_, Some(record)] = sides(&row) else { continue };
            if record.take.error.is_none() && record.stopped.is_some_and(|stopped| stopped < record.take.begun) {
                notes.push((key_of(&row).clone(), None));
            }
        }
        for (slot, stopped) in notes {
            if self.snapshots.slots.get(&slot).and_then(|record| record.stopped) != stopped {
                self.snapshots.slot(&slot).stopped = stopped;
            }
        }
    }

    /// Whether a task that has just ended leaves volumes with a schedule behind, and no task follows on a host.
    fn leaves_data(&self, task: &Task) -> bool {
        let is_last = || match self.level >= Level::V0_5 {
            true => !self.tasks_of_service(task.service).any(|it| it.slot == task.slot && is_placed(it)),
            false => self.is_planned_stop(task),
        };
        self.services.get(&task.service).is_some_and(|service| service.spec.snapshots.interval().is_some())
            && self.snapshot_data(&task.slot_name()).next().is_some()
            && is_last()
    }

    fn is_planned_stop(&self, task: &Task) -> bool {
        let next = self.slots.get(&(task.service, task.slot)).and_then(|id| self.tasks.get(id));
        task.desired == DesiredState::Shutdown
            && task.status.state != TaskState::Orphaned
            && next.is_none_or(|next| next.node.is_none())
    }
}

fn is_placed(task: &Task) -> bool {
    task.node.is_some() && !task.status.state.is_terminal()
}
