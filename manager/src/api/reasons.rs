//! Why tasks are not as they should be, for lists. The reasons come from a decision on the service, and are not stored.

use shoal_common::{ServiceId, TaskId, Timestamp, node::Availability, task::Slot};
use shoal_control::{Reason, drain::starts_once, explain, meets_constraints};
use shoal_state::{Service, State, Task};
use std::collections::{BTreeMap, BTreeSet};

/// The reasons of the tasks that are unknown, that finish on a drained host, or whose slots are blocked. Other slots go on by
/// themselves, and have none.
pub(super) fn of(state: &State, service: ServiceId, now: Timestamp) -> BTreeMap<TaskId, Reason> {
    let Some(service) = state.services.get(&service).filter(|service| !is_at_rest(state, service)) else {
        return BTreeMap::new();
    };
    let is_unknown = |task: &TaskId| state.tasks.get(task).is_some_and(|task| state.silent_node(task).is_some());
    let holds_up_drain = |task: &TaskId| {
        let task = state.tasks.get(task).filter(|task| task.is_live() && starts_once(state, task));
        task.and_then(|task| state.nodes.get(&task.node?)).is_some_and(|node| node.availability == Availability::Drain)
    };
    let mut reasons = explain(service, state, now);
    reasons.retain(|task, reason| reason.is_blocked || is_unknown(task) || holds_up_drain(task));
    reasons
}

/// Whether no task has a cause to be replaced, and no slot has lost its task. This saves the decision for most services,
/// and for each message of a watch while thousands of replicas start.
fn is_at_rest(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_of_service(service.id);
    let stays = |task: &Task| {
        let node = task.node.and_then(|node| state.nodes.get(&node));
        task.spec_version == service.spec_version
            && !task.may_recover
            && node.is_none_or(|node| node.is_schedulable() && meets_constraints(node, &service.spec.placement))
    };
    let mut ended: BTreeSet<Slot> = tasks().filter(|task| !task.is_live()).map(|task| task.slot).collect();
    let mut data = state.claims_of_service(&service.spec.name).filter_map(|claim| claim.data.as_ref());
    service.rebalances_after.is_none()
        && data.all(|data| data.lease.is_none())
        && tasks().filter(|task| task.is_live()).all(|task| {
            ended.remove(&task.slot);
            stays(task)
        })
        && ended.is_empty()
}
