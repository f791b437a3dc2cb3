//! What the state records for restarts: how often the tasks of a slot fail, and which tasks their hosts may resume.

use shoal_common::{
    Level, NodeId, ServiceId, TaskId,
    service::{RestartCondition, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use std::time::Duration;

use crate::state::State;

/// A task that has run for this long fails as if it were the first of its slot.
const STABLE_AFTER: Duration = Duration::from_secs(60);

impl State {
    /// Counts a task whose host has just reported its end. Any other end than a failure ends the row.
    pub(super) fn count_end(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).filter(|_| self.level >= Level::KNOWS_FAILURES) else { return };
        let (slot, version) = ((task.service, task.slot), task.spec_version);
        let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
        if !has_failed || task.desired != DesiredState::Running {
            self.failures.remove(&slot);
            return;
        }
        let was_stable = task.started.is_some_and(|started| task.status.since.since(started) >= STABLE_AFTER);
        let before = self.failures.get(&slot).filter(|(of, _)| *of == version && !was_stable);
        let count = before.map_or(1, |(_, count)| count.saturating_add(1));
        self.failures.insert(slot, (version, count));
        self.change_task(id, |task| task.failures = Some(count));
    }

    pub(super) fn forget_failures(&mut self, service: ServiceId) {
        let all = (service, Slot::Replica(0))..=(service, Slot::Node(NodeId(u64::MAX)));
        for slot in self.failures.range(all).map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.failures.remove(&slot);
        }
    }

    /// Whether the tasks of this spec may start again without a manager. A job may have run elsewhere meanwhile.
    pub(super) fn resumes(&self, spec: &ServiceSpec) -> bool {
        self.level >= Level::RESUMES_TASKS && spec.job.is_none() && spec.restart.condition != RestartCondition::None
    }

    /// Brings the tasks in line with the restart policy of their service, which changes without new tasks.
    pub(crate) fn settle_resumes(&mut self, service: ServiceId) {
        let Some(resumes) = self.services.get(&service).map(|service| self.resumes(&service.spec)) else { return };
        let others = self.tasks_of_service(service).filter(|task| task.is_live() && task.resumes != resumes);
        for id in others.map(|task| task.id).collect::<Vec<_>>() {
            self.change_task(id, |task| task.resumes = resumes);
        }
    }
}
