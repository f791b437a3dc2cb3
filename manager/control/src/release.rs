//! Which evidence an update needs from the hosts: whether the old version answers its routes, whether a new task is
//! still healthy, and how both versions answer real requests. The leader fetches it, and writes the results to the log.

mod comparison;

use std::time::Duration;

use shoal_common::{
    Timestamp,
    route::{Route, RouteCheck, is_page_lost},
    service::UpdateState,
};
use shoal_state::{Service, State, Task, TaskChange, UpdateStatus};

pub use comparison::{Answers, Comparison};

use crate::draft::{Draft, due};

/// How long the leader waits for the answer of an old task.
pub const OLD_TASK_TIMEOUT: Duration = Duration::from_millis(7500);
/// How long an update waits to learn what the old version answers. The leader needs a moment to log that.
const OLD_ANSWERS_TIMEOUT: Duration = OLD_TASK_TIMEOUT.saturating_add(Duration::from_millis(500));

/// Whether the leader has to look after the service's update.
pub fn is_followed(service: &Service) -> bool {
    service.update_under_way().is_some()
        && (!service.spec.routes.is_empty() || service.spec.container.health.shows_within().is_some())
}

/// A rollback is held to no other version, because that is the one which has failed.
fn forward(service: &Service) -> Option<&UpdateStatus> {
    service.update.as_ref().filter(|update| update.state == UpdateState::Updating)
}

fn serving<'s>(service: &'s Service, state: &'s State, are_new: bool) -> impl Iterator<Item = &'s Task> {
    let tasks = state.tasks_of_service(service.id);
    tasks.filter(move |task| task.is_serving() && (task.spec_version == service.spec_version) == are_new)
}

/// The old tasks that can show which routes their version answers. There are none once that is on record.
pub fn old_tasks_to_ask<'s>(service: &'s Service, state: &'s State) -> impl Iterator<Item = &'s Task> {
    let is_open = forward(service).is_some_and(|update| update.answered.is_none())
        && service.spec.routes.iter().any(|route| route.request().is_some());
    is_open.then(|| serving(service, state, false)).into_iter().flatten()
}

/// The requests of the new version as an old task would get them, each with the address of its route. A route that names
/// another page also has the request of the old version.
pub fn requests_for(service: &Service, old: &Task) -> Vec<(String, RouteCheck)> {
    let request = |route: &Route| {
        let Route { port, is_h2c, .. } = *service.route_for(old, route);
        Some((route.address(), RouteCheck { port: port?, is_h2c, ..route.request()? }))
    };
    let replaced = |route: &Route| {
        let own = Some(service.route_for(old, route)).filter(|own| route.replaces_check_of(own))?;
        Some((route.address(), own.request()?))
    };
    let routes = || service.spec.routes.iter();
    routes().filter_map(request).chain(routes().filter_map(replaced)).collect()
}

/// A request for a pending route, which shows whether another service answers there now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Precedent {
    pub address: String,
    pub request: RouteCheck,
    /// Whether the answer is about a page that the route takes over.
    pub is_same_page: bool,
    is_below: bool,
}

impl Precedent {
    /// A service above the route has nothing there if it answers with 404.
    pub fn is_set_by(&self, status: u16) -> bool {
        status < 500 && !(self.is_below && status == 404)
    }
}

/// Whether the leader has yet to learn what other services answer at the pending routes of this one.
pub fn lacks_precedents(service: &Service) -> bool {
    service.pending_routes.as_ref().is_some_and(|pending| pending.answered.is_none())
}

/// The requests for the service's pending routes. A service of another protocol sets no precedent.
pub fn precedents(service: &Service, state: &State) -> Vec<Precedent> {
    let mut all = Vec::new();
    for route in service.spec.routes.iter().filter(|route| service.is_pending(route)) {
        let Some(other) = state.covering_route(service, route).filter(|other| other.is_h2c == route.is_h2c) else {
            continue;
        };
        let replaced = Some(other).filter(|other| route.continues(other) && route.replaces_check_of(other));
        all.extend([route].into_iter().chain(replaced).filter_map(|asked| {
            Some(Precedent {
                address: route.address(),
                request: asked.request_at_proxy()?,
                is_same_page: route.continues(other) && asked.contains_check(),
                is_below: other.path != route.path,
            })
        }));
    }
    all
}

/// Whether the first tasks of a service have to wait, because they are given their checks when they are created.
pub(crate) fn awaits_precedents(service: &Service, now: Timestamp, draft: &mut Draft) -> bool {
    lacks_precedents(service) && draft.waits(service.updated, OLD_ANSWERS_TIMEOUT, now)
}

/// Whether the update has to wait, because its tasks are given their checks when they are created.
pub(crate) fn awaits_old_answers(service: &Service, state: &State, now: Timestamp, draft: &mut Draft) -> bool {
    old_tasks_to_ask(service, state).next().is_some()
        && forward(service).is_some_and(|update| draft.waits(update.started, OLD_ANSWERS_TIMEOUT, now))
}

/// The new tasks that serve without having shown the pages of the old version, because their slots stay on the new one.
fn unchecked<'s>(service: &'s Service, state: &'s State) -> impl Iterator<Item = &'s Task> {
    let has_shown = |task: &Task, route: &Route| {
        task.start_checks.routes.iter().any(|check| check.found_at.as_ref() == Some(route))
    };
    serving(service, state, true)
        .filter(move |task| forward(service).is_some() && service.found_routes().any(|route| !has_shown(task, route)))
}

/// The tasks that the leader has to ask for the pages of [`Service::found_routes`]. Each has had the monitor time to load.
pub fn tasks_to_ask_for_pages<'s>(
    service: &'s Service,
    state: &'s State,
    now: Timestamp,
) -> impl Iterator<Item = &'s Task> {
    let monitor = service.policy().monitor;
    unchecked(service, state).filter(move |task| task.started.is_some_and(|at| due(at, monitor, now).is_none()))
}

/// Whether the update must not end yet, because the leader may still find that a page is lost.
pub(crate) fn awaits_pages(service: &Service, state: &State, now: Timestamp, draft: &mut Draft) -> bool {
    let Some(update) = forward(service) else { return false };
    let Some(last) = unchecked(service, state).filter_map(|task| task.started).max() else { return false };
    draft.waits(update.started, OLD_ANSWERS_TIMEOUT, now)
        || draft.waits(last, service.policy().monitor.saturating_add(OLD_ANSWERS_TIMEOUT), now)
}

/// Pauses the update if the task has lost a page. The task goes on serving the others. `statuses` are its answers at
/// [`Service::found_routes`].
pub fn pause_for_lost_page(service: &Service, task: &Task, statuses: &[u32]) -> Option<TaskChange> {
    let (route, status) = service.found_routes().zip(statuses).find(|(_, status)| is_page_lost(**status))?;
    let (url, how) = (route.check_url()?, route.how_to_give_up_page());
    let why = format!("{} lacks {url}: it answers with {status}, unlike the old version; {how}", task.name());
    Some(TaskChange::StepUpdate { service: service.id, version: service.version, to: UpdateState::Paused, why })
}

/// How long a task must run before its slot relies on it. In an update, a health check has to pass once more at the end
/// of the monitor time. Otherwise the task is watched until failing checks would show.
pub(crate) fn time_to_prove(service: &Service, task: &Task, state: &State) -> Duration {
    let is_on_trial = task.spec_version == service.spec_version
        && service.update_under_way().is_some()
        && !state.has_proven(service, task.slot);
    if is_on_trial { service.spec.watched_for(&service.policy()) } else { service.policy().monitor }
}

/// The new tasks that have run for the monitor time, and that one more health check would prove.
pub fn tasks_to_prove<'s>(service: &'s Service, state: &'s State, now: Timestamp) -> impl Iterator<Item = &'s Task> {
    let policy = service.policy();
    let is_watched_longer = service.spec.watched_for(&policy) > policy.monitor;
    serving(service, state, true).filter(move |task| {
        let is_due = task.started.is_some_and(|started| due(started, policy.monitor, now).is_none());
        is_watched_longer && is_due && !state.has_proven(service, task.slot)
    })
}

/// Whether visitors reach both versions, so that their answers can be compared.
pub fn has_both_versions(service: &Service, state: &State) -> bool {
    let serves = |are_new| serving(service, state, are_new).next().is_some();
    forward(service).is_some() && !service.spec.routes.is_empty() && serves(true) && serves(false)
}
