//! Keeps the former versions of services for as long as slots need them.

use shoal_common::{
    LogIndex, ServiceId, TaskId,
    service::{Mode, ServiceSpec, UpdateState},
    task::{DesiredState, Slot, TaskState},
};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    migration,
    state::{Former, Service, State, Task, slots_of},
};

impl State {
    /// The former version whose tasks equal those of `next`, so that a return to it restarts none of them. `None` if
    /// the user forces new tasks.
    pub(in crate::apply) fn equal_version(&self, before: &Service, next: &ServiceSpec) -> Option<LogIndex> {
        if before.spec.forced != next.forced || next.job.is_some() {
            return None;
        }
        let is_equal = |version: &LogIndex| before.former.get(version).is_some_and(|it| has_same_tasks(&it.spec, next));
        let good = before.unfinished_update().and_then(|update| update.good);
        good.filter(is_equal).or_else(|| self.wanted_versions(before).into_iter().rev().find(is_equal))
    }

    /// The version that slots keep while the update that replaces `before` has not proven another.
    pub(in crate::apply) fn last_good(&self, before: &Service) -> Option<LogIndex> {
        if self.level < migration::KEEPS_VERSIONS {
            return None;
        }
        let has_worked = |task: &Task| {
            let has_failed = task.desired == DesiredState::Running
                && matches!(task.status.state, TaskState::Unhealthy | TaskState::Complete | TaskState::Failed);
            let lasted = |started| task.status.since.since(started) >= before.spec.update.monitor;
            task.spec_version == before.spec_version && task.started.is_some_and(|at| !has_failed || lasted(at))
        };
        match &before.update {
            Some(update) if matches!(update.state, UpdateState::Completed | UpdateState::RollbackCompleted) => {
                Some(before.spec_version)
            }
            Some(update) => update.good,
            None => self.tasks_of_service(before.id).any(has_worked).then_some(before.spec_version),
        }
    }

    /// Call this when a task has ended. It may have begun to run only after an update had replaced its version, because its host
    /// was away. If it has lasted, and no version had worked before, its version is the last good one.
    pub(in crate::apply) fn note_first_good(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).filter(|_| self.level >= migration::MARKS_RESTARTS) else { return };
        let (service, version) = (task.service, task.spec_version);
        let lacks_it = self.services.get(&service).is_some_and(|service| {
            service.unfinished_update().is_some_and(|it| it.good.is_none())
                && service.former.contains_key(&version)
                && task.started.is_some_and(|at| task.status.since.since(at) >= service.spec.update.monitor)
        });
        if lacks_it && let Some(update) = self.services.get_mut(&service).and_then(|it| it.update.as_mut()) {
            update.good = Some(version);
        }
    }

    fn counts_as_job(&self, service: &Service) -> bool {
        service.spec.job.is_some() || (self.level >= migration::FOLLOWS_COMPOSE && service.can_complete(self.level))
    }

    /// Whether each slot of a job has completed with this version.
    pub(in crate::apply) fn has_completed(&self, job: &Service, version: LogIndex) -> bool {
        let tasks = || self.tasks_of_service(job.id).filter(|task| task.spec_version == version);
        let slots = |test: fn(&Task) -> bool| tasks().filter(|t| test(t)).map(|t| t.slot).collect::<BTreeSet<Slot>>();
        let wanted = || match job.spec.mode {
            Mode::Replicated { replicas } => replicas as usize,
            Mode::Global => slots(|_| true).len(),
        };
        self.level >= migration::KEEPS_VERSIONS
            && self.counts_as_job(job)
            && (job.completed == Some(version)
                || slots(|t| t.status.state == TaskState::Complete).len() >= wanted().max(1))
    }

    /// Marks a job that was just rolled back as complete, if it has completed with that spec before. Its work is done,
    /// and an old migration would fail on the newer schema. `is_recorded` says that its stack knows of that completion.
    pub(in crate::apply) fn keep_completion(&mut self, id: ServiceId, is_recorded: bool) {
        let Some(job) = self.services.get(&id).filter(|job| self.counts_as_job(job) && !job.is_scheduled()) else {
            return;
        };
        let mut same = job.earlier.iter().filter(|earlier| has_same_tasks(&earlier.spec, &job.spec));
        if (is_recorded || same.any(|earlier| earlier.has_completed || self.has_completed(job, earlier.spec_version)))
            && let Some(job) = self.services.get_mut(&id)
        {
            job.completed = Some(job.spec_version);
            job.awaits.clear();
            // No task will prove this version.
            if job.spec.job.is_none() {
                job.update = None;
            }
        }
    }

    /// Returns false if the task's version was proven already, or no update waits for that.
    pub(in crate::apply) fn prove(&mut self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let (slot, version) = ((task.service, task.slot), task.spec_version);
        let service = self.services.get(&task.service).filter(|service| service.spec_version == version);
        service.and_then(Service::unfinished_update).is_some() && self.proven.insert(slot, version) != Some(version)
    }

    pub(in crate::apply) fn forget_proofs(&mut self, service: ServiceId) {
        for slot in self.proven.range(slots_of(service)).map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.proven.remove(&slot);
        }
    }

    /// Forgets a former version, and frees its ports, VIPs and files. Returns false if it is still needed.
    pub(in crate::apply) fn retire(&mut self, id: ServiceId, version: LogIndex) -> bool {
        let Some(before) = self.services.get(&id).filter(|service| service.former.contains_key(&version)) else {
            return false;
        };
        let may_run = |task: &Task| task.spec_version == version && !task.status.state.is_terminal();
        if self.wanted_versions(before).contains(&version) || self.tasks_of_service(id).any(may_run) {
            return false;
        }
        let (networks, mut service) = (before.networks(), before.clone());
        service.former.remove(&version);
        self.release_unused(&mut service, &networks);
        self.services.insert(id, service);
        self.collect_files();
        true
    }

    /// Records the versions that the tasks of an earlier level have. They keep the ports that they have now.
    pub(crate) fn adopt_versions(&mut self) {
        for mut service in self.services.values().cloned().collect::<Vec<_>>() {
            let live = self.tasks_of_service(service.id).filter(|task| task.is_live());
            let serving: BTreeSet<LogIndex> =
                live.filter(|task| task.started.is_some()).map(|t| t.spec_version).collect();
            let back_to = service.unfinished_update().and_then(|update| update.back_to);
            let back_to = service.earlier.iter().find(|it| Some(it.version) == back_to).map(|it| it.spec_version);
            for earlier in service.earlier.iter().filter(|earlier| earlier.spec_version != service.spec_version) {
                let version = earlier.spec_version;
                let has_files =
                    earlier.spec.files().all(|file| self.files.contains_key(&(file.kind, file.name.clone())));
                let is_attached = earlier.spec.networks.iter().all(|old| service.attachment(old.network).is_some());
                if (serving.contains(&version) || back_to == Some(version)) && has_files && is_attached {
                    let former = || Former { spec: earlier.spec.clone(), ingress: service.ingress.clone() }.into();
                    service.former.entry(version).or_insert_with(former);
                }
            }
            let good = service.former.keys().copied().find(|version| serving.contains(version)).or(back_to);
            if let Some(update) = service.update.as_mut().filter(|it| it.state.is_under_way() || it.state.is_paused()) {
                update.good = good;
            }
            if !service.former.is_empty() {
                self.services.insert(service.id, service);
            }
        }
    }
}

/// Records the version that `before` had as a former one of `service`.
pub(in crate::apply) fn keep_former(before: &Service, service: &mut Service) {
    let former = Former { spec: before.spec.clone(), ingress: before.ingress.clone() };
    service.former.insert(before.spec_version, Arc::new(former));
    service.former.remove(&service.spec_version);
}

/// Whether the tasks of both specs are equal, however often a user has forced new ones.
pub(in crate::apply) fn has_same_tasks(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    !a.needs_new_tasks(&ServiceSpec { forced: a.forced, ..b.clone() })
}
