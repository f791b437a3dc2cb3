//! Records which hosts keep the output of ended tasks.

use crate::{
    apply::Entry,
    migration,
    state::{State, Task},
    table::{key, sides},
};

impl State {
    pub(in crate::apply) fn settle_log_hosts(&mut self, before: &State, entry: Entry) {
        if self.level < migration::KEEPS_LOGS {
            return;
        }
        let has_ended = |task: &Task| task.status.state.is_terminal();
        for row in before.tasks.diff(&self.tasks) {
            // One entry may both end a task and forget it. A task that was never reported as running may have output.
            if let [Some(old), new] = sides(&row)
                && !has_ended(old)
                && new.is_none_or(|new| has_ended(new))
                && let Some(node) = old.node
                && self.services.contains_key(&old.service)
            {
                self.log_hosts.note_end((old.service, old.slot, node), entry.at);
            }
        }
        for row in before.services.diff(&self.services).filter(|row| sides(row)[1].is_none()) {
            self.log_hosts.forget_service(key(&row));
        }
        self.log_hosts.expire(entry.at);
    }
}
