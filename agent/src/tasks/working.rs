//! Says which tasks could answer a client now. It asks the checks of the present process, and not the managers' record.

use shoal_common::{WorkloadId, assignment::TaskAssignment, health::Health};
use shoal_runtime::ContainerState;

use super::Tasks;
use crate::containers::{self, Containers};

impl Tasks {
    /// Updates [`crate::Host::working`].
    pub(super) fn note_working(&self) {
        let (assignment, containers) = (self.assignment.borrow().clone(), containers::of(self.host.runtime()));
        let working = assignment.tasks.iter().filter(|(id, task)| self.works(**id, task, &containers));
        let working = assignment.node.is_some().then(|| working.map(|(id, _)| *id).collect());
        self.host.working().send_if_modified(|known| std::mem::replace(known, working) != *known);
    }

    fn works(&self, id: WorkloadId, task: &TaskAssignment, containers: &Containers) -> bool {
        let Some(ContainerState::Running { started_at_ms, .. }) = containers.get(&id) else { return false };
        if task.is_restarting() && containers::start(self.host.runtime(), id, containers.get(&id)) < task.start.number {
            return false;
        }
        let is_healthy = match self.lives.get(&id).and_then(|life| life.health.as_ref()) {
            Some(checks) => {
                checks.started_at_ms == *started_at_ms
                    && checks.watch.as_ref().is_none_or(|watch| watch.health() == Health::Healthy)
            }
            // This daemon has not taken the checks over yet.
            None => task.gets_traffic(),
        };
        is_healthy
            && !self.vanished.contains(id)
            && !(task.lease.is_some() && self.host.runtime().is_fenced(&containers::id(id)))
    }
}
