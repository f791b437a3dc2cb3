//! Leads clients to the unhealthy tasks of a service that has no healthy one.
//!
//! Under Compose, a container can be reached whatever its health is. Some become healthy only after a client has set them up,
//! as a replica set of MongoDB does. Routes still lead only to healthy tasks.

use shoal_common::{ServiceId, task::TaskState};

use super::{State, Task};
use crate::command::Contact;

impl State {
    /// Whether names, VIPs and published ports lead to the task.
    pub fn leads_clients_to(&self, task: &Task) -> bool {
        task.gets_traffic() || self.is_last_resort(task)
    }

    pub(crate) fn is_last_resort(&self, task: &Task) -> bool {
        (task.status.state == TaskState::Starting || task.may_recover)
            && task.is_live()
            && task.contact != Contact::Unknown
            && self.needs_last_resort(task.service)
    }

    pub(crate) fn needs_last_resort(&self, service: ServiceId) -> bool {
        self.services.get(&service).is_some_and(|it| it.spec.update.waits_for_health)
            && !self.tasks_of_service(service).any(Task::gets_traffic)
    }
}
