//! Records the evidence for and against the new version of a service.

use shoal_common::{
    Level, LogIndex, ServiceId, TaskId, Timestamp,
    health::StartChecks,
    route::{Check, Route, RouteCheck},
    service::ServiceSpec,
    task::TaskState,
};
use std::collections::BTreeSet;

use super::Entry;
use crate::{
    TaskReport,
    state::{Service, State, Task},
};

impl State {
    /// What a new task of this version has to pass.
    pub(super) fn start_checks(&self, service: &Service, version: LogIndex, spec: &ServiceSpec) -> StartChecks {
        if self.level < Level::PROVES_RELEASES {
            return StartChecks::default();
        }
        let is_newest = version == service.spec_version;
        let update = service.unfinished_update().filter(|_| is_newest);
        let answered = update.and_then(|update| update.answered.as_ref());
        let check = |route: &Route| {
            let old_passes = answered.is_some_and(|answered| answered.contains(&route.address()));
            Some(RouteCheck { old_passes, ..route.request()? }).filter(|_| old_passes || route.check != Check::LikeOld)
        };
        StartChecks { routes: spec.routes.iter().filter_map(check).collect(), grace: spec.update.grace() }
    }

    /// What the last good version has answered, if an unfinished update knows that and no task of it is left to ask.
    pub(super) fn still_answered(&self, before: &Service) -> Option<BTreeSet<String>> {
        let update = before.unfinished_update()?;
        let is_good = |task: &Task| task.is_serving() && Some(task.spec_version) == update.good;
        update.answered.clone().filter(|_| !self.tasks_of_service(before.id).any(is_good))
    }

    pub(super) fn note_answered(&mut self, id: ServiceId, started: Timestamp, routes: &BTreeSet<String>) -> bool {
        let update = self.services.get_mut(&id).and_then(|service| service.update.as_mut());
        let Some(update) = update.filter(|update| update.started == started && update.answered.is_none()) else {
            return false;
        };
        update.answered = Some(routes.clone());
        true
    }

    pub(super) fn refute(&mut self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let slot = (task.service, task.slot);
        self.proven.get(&slot) == Some(&task.spec_version) && self.proven.remove(&slot).is_some()
    }

    pub(super) fn reject(&mut self, entry: Entry, task: TaskId, why: &str) -> bool {
        let Some(node) = self.tasks.get(&task).filter(|it| it.is_serving()).and_then(|it| it.node) else {
            return false;
        };
        let message = why.to_owned();
        self.note(entry, &TaskReport { node, task, state: TaskState::Unhealthy, message, exit_code: None })
    }
}
