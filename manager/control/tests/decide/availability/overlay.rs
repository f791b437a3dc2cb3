//! **Law H.** No overlay address is in two running tasks, unless the managers have given one of them up.
//!
//! A host has a task's link for as long as its own last assignment has the task.

use shoal_common::{TaskId, task::TaskState};
use std::collections::BTreeMap;

use super::{World, host::Phase};

impl World {
    /// Called before each decision, which may forget such tasks.
    pub(super) fn note_given_up(&mut self) {
        let orphaned = self.lab.state.tasks.values().filter(|task| task.status.state == TaskState::Orphaned);
        self.given_up.extend(orphaned.map(|task| task.id));
    }

    pub(super) fn addresses_have_one_holder(&self) -> Result<(), String> {
        let mut holders: BTreeMap<_, TaskId> = BTreeMap::new();
        for host in &self.hosts {
            let linked = host.processes.iter().filter(|(id, it)| {
                !matches!(it.phase, Phase::Ended(_)) && host.assigned.contains_key(id) && !self.given_up.contains(id)
            });
            for (id, process) in linked {
                for endpoint in process.task.endpoints.iter().filter(|it| it.network == self.overlay.network) {
                    if let Some(other) = holders.insert(endpoint.v4, *id) {
                        return Err(format!("law H: {other} and {id} both have {:?}", endpoint.v4));
                    }
                }
            }
        }
        Ok(())
    }

    /// A task crashes. The managers log its end, but their answer is lost with the host's link. So the host starts it again.
    pub(super) fn lose_an_answer(&mut self) -> Result<(), String> {
        let Some(index) = self.hosts.iter().position(|host| self.is_on_overlay(host)) else { return Ok(()) };
        self.note(|| format!("a task of host {} crashes, and the answer to its report is lost", index + 1));
        let processes = self.hosts[index].processes.values_mut();
        processes
            .filter(|it| it.task.service_name.as_str() == "web")
            .for_each(|it| it.phase = Phase::Ended(TaskState::Failed));
        self.hosts[index].has_news = true;
        self.pass(1)?;
        self.hosts[index].has_link = false;
        self.hosts[index].processes.values_mut().for_each(|it| it.is_end_reported = false);
        self.pass(20)
    }
}
