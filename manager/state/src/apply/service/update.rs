//! Updates of services: when one begins, and the steps that it takes by itself.

use shoal_common::{
    Invalid, Level, LogIndex, ServiceId, TaskId, Timestamp,
    service::{Milestone, ServiceSpec, UpdateState},
    setting::KEEP,
    task::{DesiredState, TaskState},
};
use std::{collections::BTreeSet, sync::Arc};

use super::version::has_same_tasks;
use crate::{
    apply::Entry,
    migration,
    reply::Rejection,
    state::{Service, State, Task, UpdateStatus},
};

impl State {
    /// The version of running tasks that were created from an equal spec, so that a rollback keeps them. `None` if
    /// there are none, or if the user forces new tasks.
    pub(in crate::apply) fn version_of_live_tasks(&self, before: &Service, next: &ServiceSpec) -> Option<LogIndex> {
        if self.level >= migration::KEEPS_VERSIONS {
            return self.equal_version(before, next);
        }
        if self.level < migration::HAS_GUESTS || before.spec.forced != next.forced || next.job.is_some() {
            return None;
        }
        let earlier = before.versions().into_iter().find(|earlier| has_same_tasks(&earlier.spec, next))?;
        let lives = self.tasks_of_service(before.id).any(|t| t.is_live() && t.spec_version == earlier.spec_version);
        lives.then_some(earlier.spec_version)
    }

    /// Whether the service's current version has failed: the update to it was paused, or none of its tasks runs, and
    /// one has failed or does not become ready.
    pub fn has_failed(&self, service: &Service) -> bool {
        if self.level < migration::KNOWS_FAILURES || service.spec.job.is_some() {
            return false;
        }
        let tasks = || self.tasks_of_service(service.id).filter(|task| task.spec_version == service.spec_version);
        let failed = |task: &Task| {
            task.desired == DesiredState::Running
                && matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
        };
        // A host says what a starting task waits for once that has taken a while.
        let is_held = |task: &Task| {
            self.level >= migration::PROVES_RELEASES
                && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
                && task.status.state == TaskState::Starting
                && !task.status.message.is_empty()
        };
        service.update.as_ref().is_some_and(|update| update.state.is_paused())
            || (!tasks().any(Task::is_serving) && tasks().any(|task| failed(task) || is_held(task)))
    }

    /// The update status after a user's change, or after an automatic rollback. A change that replaces no tasks starts
    /// no update, but it resumes a paused one. A change of only the scale or the labels resumes nothing, unless it keeps
    /// another path: the lack of that may have paused the update. A job has no updates: it just runs again.
    pub(in crate::apply) fn begun_update(
        &self,
        entry: Entry,
        before: &Service,
        now: &Service,
        rollback: bool,
    ) -> Option<UpdateStatus> {
        if self.level < migration::HAS_GUESTS || now.spec.job.is_some() {
            return None;
        }
        let is_version = before.spec.is_other_version(&now.spec);
        let only_scales = before.spec != now.spec && !is_version && before.spec.forced == now.spec.forced;
        let is_old = |id: ServiceId| {
            self.tasks_of_service(id).any(|task| task.is_live() && task.spec_version != now.spec_version)
        };
        // A slot that has returned to its last good version may have no live task at the moment.
        let is_paused =
            self.level >= migration::KEEPS_VERSIONS && before.update.as_ref().is_some_and(|it| it.state.is_paused());
        let keeps_more = self.level >= Level::V0_5
            && KEEP.paths(&now.spec.labels).any(|at| KEEP.paths(&before.spec.labels).all(|had| had != at));
        let begins = before.spec_version != now.spec_version
            || (is_paused && keeps_more)
            || (!only_scales && (is_paused || is_old(now.id)));
        if !begins {
            return before.update.clone();
        }
        let back_to = match (rollback, is_version) {
            (true, _) => None,
            (false, true) if now.earlier.first().is_some_and(|replaced| replaced.has_failed) => {
                now.earlier.iter().find(|earlier| !earlier.has_failed).map(|earlier| earlier.version)
            }
            (false, true) => Some(before.version),
            (false, false) => before.unfinished_update().and_then(|update| update.back_to),
        };
        let state = if rollback { UpdateState::RollbackStarted } else { UpdateState::Updating };
        let good = self.last_good(before);
        let watched_sidecars =
            if rollback { BTreeSet::new() } else { self.sidecars_to_watch(before, good, now, entry.at) };
        let answered = self.still_answered(before).filter(|_| !rollback);
        let found = before.update.as_ref().filter(|_| answered.is_some()).and_then(|update| update.found.clone());
        Some(UpdateStatus {
            state,
            started: entry.at,
            since: entry.at,
            message: String::new(),
            after: TaskId(self.last_id),
            back_to,
            good,
            answered,
            found,
            follows_restart: false,
            watched_sidecars,
        })
    }

    /// Lets a service begin that has waited for others. Returns false if the step was skipped.
    pub(in crate::apply) fn end_wait(&mut self, entry: Entry, id: ServiceId, version: LogIndex) -> bool {
        let service = self.services.get(&id).filter(|it| it.version == version && !it.awaits.is_empty());
        let Some(service) = service else { return false };
        let is_fresh = |(other, until): (&ServiceId, &Milestone)| {
            let is_new = |other: &Service| other.spec.job.is_none() && other.spec_version >= service.spec_version;
            *until == Milestone::Started && self.services.get(other).is_some_and(is_new)
        };
        // Compose would restart a dependent that has come too early, and only `up` sets this part of the policy.
        let follows_restart = self.level >= migration::PROVES_RELEASES
            && service.spec.update.waits_for_health
            && service.awaits.iter().any(is_fresh);
        let Some(service) = self.services.get_mut(&id) else { return false };
        service.awaits.clear();
        service.retried_since = service.retried_since.and(Some(entry.at));
        service.update.iter_mut().for_each(|update| update.follows_restart |= follows_restart);
        true
    }

    /// Moves an update to the state `to`. Returns false if the step was skipped.
    pub(in crate::apply) fn step_update(
        &mut self,
        entry: Entry,
        id: ServiceId,
        version: LogIndex,
        to: UpdateState,
        why: &str,
    ) -> bool {
        let Some(service) = self.services.get(&id).filter(|service| service.version == version) else { return false };
        if !service.update.as_ref().is_some_and(|update| update.state.may_become(to)) {
            return false;
        }
        if to != UpdateState::RollbackStarted {
            return self.note_step(id, to, entry.at, why.to_owned());
        }
        // The rollback may fail halfway, and must then be undone without losing the entry's other changes.
        let before = self.clone();
        match self.roll_back(entry, id) {
            Ok(()) => self.note_step(id, to, entry.at, why.to_owned()),
            Err(refused) => {
                *self = before;
                self.note_step(id, UpdateState::Paused, entry.at, format!("{why}; it cannot be rolled back: {refused}"))
            }
        }
    }

    /// Brings back the spec from before the update.
    fn roll_back(&mut self, entry: Entry, id: ServiceId) -> Result<(), String> {
        let service = self.services.get(&id).ok_or("the service is gone")?;
        let back_to = service.update.as_ref().and_then(|update| update.back_to);
        let earlier = service.versions().into_iter().find(|earlier| Some(earlier.version) == back_to);
        let earlier = earlier.ok_or("there is no earlier version")?;
        let spec = service.spec.at_version_of(&earlier.spec);
        let version = service.version;
        // A refusal for a fixed address comes after other changes, and this entry goes on.
        let unchanged = (self.level >= Level::V0_5).then(|| self.clone());
        if let Err(refused) = self.update_service(entry, id, version, &spec, true) {
            unchanged.into_iter().for_each(|state| *self = state);
            return Err(stored_wording(&refused));
        }
        let keeps_failures = self.level >= migration::KNOWS_FAILURES;
        let replaced = self.services.get_mut(&id).and_then(|service| service.earlier.first_mut());
        if let Some(replaced) = replaced.filter(|replaced| keeps_failures && replaced.version == version) {
            Arc::make_mut(replaced).has_failed = true;
        }
        Ok(())
    }

    /// Marks the versions that were rolled back before the state recorded failures. A rollback with a message was
    /// automatic, so its version had failed.
    pub(crate) fn note_past_failures(&mut self) {
        let went_back = |service: &&Service| {
            let update =
                service.update.as_ref().filter(|update| update.state.is_rollback() && !update.message.is_empty());
            update.zip(service.earlier.first()).is_some_and(|(update, replaced)| replaced.until == update.started)
        };
        for id in self.services.values().filter(went_back).map(|service| service.id).collect::<Vec<_>>() {
            if let Some(replaced) = self.services.get_mut(&id).and_then(|service| service.earlier.first_mut()) {
                Arc::make_mut(replaced).has_failed = true;
            }
        }
    }

    fn note_step(&mut self, id: ServiceId, state: UpdateState, since: Timestamp, message: String) -> bool {
        let update = self.services.get_mut(&id).and_then(|service| service.update.as_mut());
        let Some(update) = update else { return false };
        // The reason for a rollback stays when it is complete.
        let message = if message.is_empty() { std::mem::take(&mut update.message) } else { message };
        *update = UpdateStatus { state, since, message, ..update.clone() };
        self.forget_preparations(id);
        if !state.is_under_way() && !state.is_paused() {
            self.forget_proofs(id);
        }
        true
    }
}

/// The stored text for a refused automatic rollback. It must never change: the text is part of the state's digest, so
/// managers of different releases would otherwise appear to have diverged.
fn stored_wording(refused: &Rejection) -> String {
    let Rejection::Invalid(Invalid { field, value, reason }) = refused else { return refused.to_string() };
    format!("{field}: {value:?} is not accepted: {}", reason.trim_start_matches("expected "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These rejections can hit a spec that was accepted once. To reword one, keep its present text in
    /// `stored_wording`.
    #[test]
    fn the_wording_of_a_refused_rollback_never_changes() {
        let text = str::to_owned;
        let (network, subnet, holders) = ("blue".parse().unwrap(), text("10.0.1.0/29"), text("service web 5"));
        for (refused, stored) in [
            (Rejection::NotFound { kind: text("network"), name: text("net-7") }, "there is no network net-7"),
            (
                Rejection::PortTaken { port: text("80/tcp"), holder: text("service web") },
                "port 80/tcp of the host is in use by service web",
            ),
            (
                Rejection::IngressExhausted,
                "no port from 30000 to 32767 is free on all hosts; name one with published=PORT",
            ),
            (
                Rejection::AddressesExhausted { network, subnet, total: 5, holders },
                "network blue has no free address: all 5 of 10.0.1.0/29 are in use (service web 5); remove tasks or \
                 create a larger network",
            ),
        ] {
            assert_eq!(stored_wording(&refused), stored);
        }
    }
}
