//! Where a one-off ([`shoal_common::one_off`]) runs, and when it is removed.

use shoal_common::{NodeId, Timestamp, one_off::CLIENT_TIMEOUT};
use shoal_state::{Service, State};
use std::time::Duration;

/// How long a one-off in the background stays after its end, for its output and its exit code.
const DETACHED_KEPT_FOR: Duration = Duration::from_secs(24 * 3600);

/// When the leader removes the service, if it is a one-off that has ended or has found no host. Usually its client does so first.
pub fn expires(service: &Service, state: &State) -> Option<Timestamp> {
    service.spec.one_off_of()?;
    let Some(task) = state.tasks_of_service(service.id).find(|task| task.node.is_some()) else {
        return Some(service.created + CLIENT_TIMEOUT);
    };
    let kept_for = if service.spec.container.needs_client() { CLIENT_TIMEOUT } else { DETACHED_KEPT_FOR };
    task.status.state.is_terminal().then(|| task.status.since + kept_for)
}

/// The host of a one-off without claims. A single writer of shared storage binds it, because locks often hold only within one
/// kernel. Otherwise it is a host that `fits` and has run the base, and so has its image.
pub(crate) fn host(service: &Service, state: &State, fits: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let base = state.services.named(state.base_of(&service.spec)?.as_str())?;
    let tasks = || state.tasks_of_service(base.id);
    let has_run_it = || tasks().filter(|task| task.has_run()).filter_map(|task| task.node).find(|node| fits(*node));
    tasks().find(|task| state.may_still_write(task)).and_then(|task| task.node).or_else(has_run_it)
}
