//! Records the evidence for and against the new version of a service.

use shoal_common::{
    Level, LogIndex, ServiceId, TaskId, Timestamp,
    health::StartChecks,
    route::{Check, Route, RouteCheck},
    service::{ServiceSpec, UpdateState},
    task::{Slot, TaskState},
};
use std::collections::BTreeSet;

use crate::{
    TaskReport,
    apply::Entry,
    migration,
    state::{PendingRoutes, Service, State, Task},
};

impl State {
    /// What a new task of this version has to pass.
    pub(in crate::apply) fn start_checks(
        &self,
        service: &Service,
        slot: Slot,
        version: LogIndex,
        spec: &ServiceSpec,
    ) -> StartChecks {
        if self.level < migration::PROVES_RELEASES {
            return StartChecks::default();
        }
        let is_newest = version == service.spec_version;
        let update = service.unfinished_update().filter(|_| is_newest);
        let of_others = service.pending_routes.as_ref().and_then(|pending| pending.answered.as_ref());
        let answered = of_others.or(update.and_then(|update| update.answered.as_ref()));
        // Only a task on trial has to keep the old version's pages. A slot that stays on a failed version still serves the others.
        let is_on_trial = update.is_some_and(|it| it.state == UpdateState::Updating) && !self.has_proven(service, slot);
        let found_at_others = service.pending_routes.as_ref().and_then(|pending| pending.found.as_ref());
        let check = |route: &Route| {
            // Without the other service, a task that lacks one page is better than none.
            let takes_page_over = found_at_others.is_some_and(|found| found.contains(&route.address()))
                && self.covering_route(service, route).is_some_and(|old| route.continues(old));
            let was_found = takes_page_over || (is_on_trial && service.found_routes().any(|it| it == route));
            let found_at = was_found.then(|| route.clone());
            let old_passes = answered.is_some_and(|answered| answered.contains(&route.address()));
            (old_passes || route.check != Check::LikeOld).then_some(RouteCheck {
                old_passes,
                found_at,
                ..route.request()?
            })
        };
        StartChecks { routes: spec.routes.iter().filter_map(check).collect(), grace: spec.update.grace() }
    }

    /// What the last good version has answered, if an unfinished update knows that and no task of it is left to ask.
    pub(in crate::apply) fn still_answered(&self, before: &Service) -> Option<BTreeSet<String>> {
        let update = before.unfinished_update()?;
        let is_good = |task: &Task| task.is_serving() && Some(task.spec_version) == update.good;
        update.answered.clone().filter(|_| !self.tasks_of_service(before.id).any(is_good))
    }

    /// Leaves with other services the requests that these would take from them, as long as they have never served.
    pub(in crate::apply) fn defer_routes(&mut self, changed: BTreeSet<ServiceId>, before: &State, is_rollback: bool) {
        let is_new = |id: &ServiceId| before.services.get(id).is_none_or(|it| it.pending_routes.is_some());
        let is_judged = self.level >= Level::V0_5;
        // A guarded route has to be judged again when the route that stands in for it may have changed.
        let is_guarded = |it: &&Service| it.spec.routes.iter().any(|r| it.is_pending(r) && !r.options.guard.is_open());
        let guarded =
            Vec::from_iter(self.routed().take_while(|_| !changed.is_empty()).filter(is_guarded).map(|it| it.id));
        for id in changed.into_iter().filter(is_new).chain(guarded) {
            let Some(service) = self.services.get(&id).filter(|_| self.level >= migration::PROVES_RELEASES) else {
                continue;
            };
            // The other service must not answer requests that this route would refuse.
            let guard = |route: &Route| Some(route.options.guard.clone()).filter(|guard| !guard.is_open());
            let covered = service.spec.routes.iter().filter(|route| {
                self.covering_route(service, route)
                    .is_some_and(|other| guard(route).is_none_or(|own| own == other.options.guard))
            });
            let addresses = BTreeSet::from_iter(covered.map(Route::address));
            if service.pending_routes.as_ref().is_none_or(|pending| pending.addresses != addresses)
                && let Some(service) = self.services.get_mut(&id)
            {
                let was_waived = service.pending_routes.as_ref().is_some_and(|it| it.found == Some(BTreeSet::new()));
                let found = (was_waived || (is_rollback && is_judged)).then(BTreeSet::new);
                service.pending_routes =
                    (!addresses.is_empty()).then_some(PendingRoutes { addresses, answered: None, found });
            }
        }
    }

    /// Gives a service its pending routes, if this task of it runs. Its host may still count as silent.
    pub(in crate::apply) fn release_routes(&mut self, id: TaskId) {
        let task = self.tasks.get(&id).filter(|task| task.is_live() && task.status.state == TaskState::Running);
        let service = task.and_then(|task| self.services.get(&task.service)).filter(|it| it.pending_routes.is_some());
        if let Some(service) = service.map(|it| it.id).and_then(|id| self.services.get_mut(&id)) {
            service.pending_routes = None;
        }
    }

    pub(in crate::apply) fn note_answered(
        &mut self,
        id: ServiceId,
        started: Timestamp,
        routes: &BTreeSet<String>,
        found: &BTreeSet<String>,
    ) -> bool {
        let Some(service) = self.services.get_mut(&id) else { return false };
        let mut pending = service.pending_routes.as_mut().filter(|_| service.created == started);
        let mut update = service.update.as_mut().filter(|update| update.started == started);
        if let Some(update) = update.as_mut().filter(|it| it.answered.is_none() && it.found.is_none()) {
            update.found = (!found.is_empty()).then(|| found.clone());
        }
        if let Some(pending) = pending.as_mut().filter(|it| it.answered.is_none() && it.found.is_none()) {
            pending.found = (!found.is_empty()).then(|| found.clone());
        }
        let mut open = pending.map(|it| &mut it.answered).into_iter().chain(update.map(|it| &mut it.answered));
        open.find(|answered| answered.is_none()).map(|answered| *answered = Some(routes.clone())).is_some()
    }

    pub(in crate::apply) fn refute(&mut self, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let slot = (task.service, task.slot);
        self.proven.get(&slot) == Some(&task.spec_version) && self.proven.remove(&slot).is_some()
    }

    pub(in crate::apply) fn reject(&mut self, entry: Entry, task: TaskId, why: &str) -> bool {
        let Some(node) = self.tasks.get(&task).filter(|it| it.is_serving()).and_then(|it| it.node) else {
            return false;
        };
        let message = why.to_owned();
        self.note(entry, &TaskReport { node, task, state: TaskState::Unhealthy, message, exit_code: None, start: 0 })
    }
}
