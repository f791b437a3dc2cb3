//! What the state records for restarts: how often and where the tasks of a slot fail, and which tasks their hosts may resume.

use shoal_common::{
    NodeId, ServiceId, TaskId,
    service::{RestartCondition, RestartPolicy, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use std::time::Duration;

use crate::{
    migration,
    state::{State, Task, TriedHosts, slots_of},
};

/// If a task fails after it has run for this long, the count of failures in its slot starts again.
const STABLE_AFTER: Duration = Duration::from_secs(60);

impl State {
    /// Counts a task whose host has just reported its end. An end that is not a failure resets the count.
    pub(in crate::apply) fn count_end(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).filter(|_| self.level >= migration::KNOWS_FAILURES) else { return };
        let (slot, version) = ((task.service, task.slot), task.spec_version);
        let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
        let has_failed = has_failed && task.desired == DesiredState::Running;
        let ran = task.started.map(|started| task.status.since.since(started));
        let was_stable = ran.is_some_and(|ran| ran >= STABLE_AFTER);
        let monitor = self.services.get(&slot.0).map_or(STABLE_AFTER, |service| service.spec.update.monitor);
        // A program may wait for minutes before it fails, so a second failure on one host counts however long it took.
        let repeats = has_failed
            && matches!(task.slot, Slot::Replica(_))
            && self.tried.get(&slot).is_some_and(|it| it.served == task.node || it.failed.last() == task.node.as_ref());
        if (was_stable && !repeats) || (!has_failed && ran.is_some_and(|ran| ran >= monitor)) {
            self.note_host(id, true);
        } else if has_failed {
            self.note_host(id, false);
        }
        if !has_failed {
            self.failures.remove(&slot);
            return;
        }
        let before = self.failures.get(&slot).filter(|(of, _)| *of == version && !was_stable);
        let count = before.map_or(1, |(_, count)| count.saturating_add(1));
        self.failures.insert(slot, (version, count));
        self.change_task(id, |task| task.failures = Some(count));
    }

    /// Records what its host has made of a task that has ended.
    pub(in crate::apply) fn note_host(&mut self, id: TaskId, has_served: bool) {
        let task = self
            .tasks
            .get(&id)
            .filter(|task| self.level >= migration::JUDGES_HOSTS && self.services.contains_key(&task.service));
        let Some((task, node)) = task.and_then(|task| Some((task, task.node?))) else { return };
        let (slot, version) = ((task.service, task.slot), task.spec_version);
        // A global service has thousands of slots, and each has only one host.
        if has_served && matches!(task.slot, Slot::Node(_)) {
            self.tried.remove(&slot);
            return;
        }
        let mut tried = TriedHosts { served: Some(node), failed: Vec::new(), version, task: id, failing_since: None };
        if !has_served {
            let before = self.tried.get(&slot);
            let earlier = before.filter(|it| it.version == version).into_iter().flat_map(|it| &it.failed);
            tried.failing_since = before.and_then(|it| it.failing_since).or(Some(id));
            tried.served = before.and_then(|it| it.served);
            tried.failed = earlier.copied().filter(|other| *other != node).chain([node]).collect();
            tried.failed.drain(..tried.failed.len().saturating_sub(TriedHosts::FAILED_MAX));
        }
        self.tried.insert(slot, tried);
    }

    pub(in crate::apply) fn forget_failures(&mut self, service: ServiceId) {
        for slot in self.tried.range(slots_of(service)).map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.tried.remove(&slot);
        }
        for slot in self.failures.range(slots_of(service)).map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.failures.remove(&slot);
        }
    }

    /// Whether the tasks of this spec may restart without a manager. Those of a job may not, because it may have run
    /// elsewhere meanwhile. Nor may those whose data may have been restored elsewhere.
    pub(in crate::apply) fn resumes(&self, spec: &ServiceSpec) -> bool {
        let stays = spec.job.is_none() && spec.snapshots.recover_after.is_none();
        self.level >= migration::RESUMES_TASKS && stays && spec.restart.condition != RestartCondition::None
    }

    /// Whether the slot has served with the task's version: on this node, or where its last end was recorded.
    pub(in crate::apply) fn is_restart(&self, task: &Task, node: NodeId) -> bool {
        let tried = self.tried.get(&(task.service, task.slot));
        // The task that has served may be forgotten already.
        let has_served = tried.is_some_and(|it| it.version == task.spec_version && it.failed.is_empty());
        let last = tried.and_then(|tried| self.tasks.get(&tried.task));
        let mut earlier = last.map(AsRef::as_ref).into_iter().chain(self.tasks_of_node(node));
        let has_run = |other: &Task| other.role() == task.role() && (other.started.is_some() || other.is_restart);
        self.level >= migration::MARKS_RESTARTS && (has_served || earlier.any(has_run))
    }

    pub(in crate::apply) fn restart_in_place(&self, spec: &ServiceSpec) -> Option<RestartPolicy> {
        (self.level >= migration::JUDGES_HOSTS && self.resumes(spec)).then_some(spec.restart)
    }

    /// Updates the tasks after a policy of their service has changed, which creates no new tasks.
    pub(crate) fn settle_resumes(&mut self, service: ServiceId) {
        let Some(spec) = self.services.get(&service).map(|service| &service.spec) else { return };
        let wanted = (self.resumes(spec), self.restart_in_place(spec));
        let others =
            self.tasks_of_service(service).filter(|task| task.is_live() && (task.resumes, task.restart) != wanted);
        for id in others.map(|task| task.id).collect::<Vec<_>>() {
            self.change_task(id, |task| (task.resumes, task.restart) = wanted);
        }
    }
}
