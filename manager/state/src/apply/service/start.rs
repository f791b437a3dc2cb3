//! A user's restart of one task.
//!
//! The task goes back to `Starting` with a new start number, so it loses its clients and keeps its addresses. Its host
//! restarts a container whose label has a lower number. The label is on disk, so a new daemon continues the restart.
//! Sidecars keep running.

use shoal_common::{
    Invalid, ServiceId, TaskId,
    route::Check,
    task::{Slot, Start, TaskState, TaskStatus},
};
use std::time::Duration;

use crate::{
    apply::{Entry, not_found},
    reply::{Outcome, Reply},
    state::State,
};

impl State {
    /// Has the task's host start its container again. The task is starting meanwhile, so clients go to the other tasks.
    pub(in crate::apply) fn restart_task(&mut self, entry: Entry, id: TaskId, grace: Option<Duration>) -> Outcome {
        let task = self.tasks.get(&id).cloned().ok_or_else(|| not_found("task", id))?;
        let service = self.services.get(&task.service).ok_or_else(|| not_found("service", &task.service_name))?;
        let has_process = matches!(task.status.state, TaskState::Starting | TaskState::Running) || task.may_recover;
        if task.status.state.is_terminal() {
            self.clear_slot(task.service, task.slot);
        } else if service.spec.job.is_some() {
            return Err(Invalid::because("task", task.name(), "the task of a job cannot be restarted").into());
        } else if has_process && task.is_live() {
            // A task that has served has passed the checks of its update. Only those that its routes name always hold.
            let routes = service.spec_at(task.spec_version).into_iter().flat_map(|spec| &spec.routes);
            let named = Vec::from_iter(routes.filter(|it| it.check != Check::LikeOld).filter_map(|it| it.request()));
            self.change_task(id, |task| {
                if task.started.is_some() {
                    task.start_checks.routes.clone_from(&named);
                }
                task.start = Start { number: entry.index.0, grace };
                task.is_restart |= task.started.is_some();
                task.status =
                    TaskStatus { state: TaskState::Starting, since: entry.at, message: String::new(), exit_code: None };
            });
        }
        Ok(Reply::Done)
    }

    /// Forgets the tasks of an empty slot, so that it gets a new one whatever its restart policy says. A task that was given up
    /// stays, because it may still run.
    fn clear_slot(&mut self, service: ServiceId, slot: Slot) {
        if self.slots.contains_key(&(service, slot)) {
            return;
        }
        let tasks =
            self.tasks_of_service(service).filter(|it| it.slot == slot && it.status.state != TaskState::Orphaned);
        for id in Vec::from_iter(tasks.map(|task| task.id)) {
            self.forget_task(id);
        }
    }
}
