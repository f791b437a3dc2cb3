//! What the laws read from the log. They ask none of the product's predicates, because a wrong one would excuse its own faults.

use shoal_common::{
    finding::Code,
    node::{Availability, Liveness},
    service::{Mode, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use shoal_state::{Node, Service, State, Task};

/// The operator's only constraint asks for the label `disk`.
pub(super) fn suits(node: &Node, spec: &ServiceSpec) -> bool {
    spec.placement.constraints.is_empty() || node.labels.contains_key("disk")
}

/// Whether the task is meant to run, and its host's last word was that it does.
pub(super) fn is_running(task: &Task) -> bool {
    (task.desired, task.status.state) == (DesiredState::Running, TaskState::Running)
}

pub(super) fn node_of<'s>(task: &Task, state: &'s State) -> Option<&'s Node> {
    state.nodes.get(&task.node?)
}

pub(super) fn is_on_silent_host(task: &Task, state: &State) -> bool {
    node_of(task, state).is_some_and(|node| node.liveness == Liveness::Down)
}

pub(super) fn is_on_stalled_host(task: &Task, state: &State) -> bool {
    let mut conditions = node_of(task, state).into_iter().flat_map(|node| &node.description.conditions);
    conditions.any(|condition| condition.is(Code::Stalled))
}

/// Whether most hosts have fallen silent within two minutes before the task's host, or later. Nobody expects a drained host
/// back, so its silence does not count.
pub(super) fn are_most_silent_with(task: &Task, state: &State) -> bool {
    let since = node_of(task, state).map(|node| node.liveness_since).unwrap_or_default();
    let (silent, heard): (Vec<_>, Vec<_>) = state.nodes.values().partition(|node| node.liveness == Liveness::Down);
    let counts =
        |node: &&&Node| node.availability != Availability::Drain && since.since(node.liveness_since).as_secs() < 120;
    silent.iter().filter(counts).count() > heard.len()
}

/// How many slots the service has, if every host suits it.
pub(super) fn scale(service: &Service, state: &State) -> usize {
    match service.spec.mode {
        Mode::Replicated { replicas } => replicas as usize,
        Mode::Global => state.nodes.len(),
    }
}

/// The version that the log has recorded as the slot's last good one, or else the newest. Law B judges that record.
pub(super) fn good_spec<'s>(service: &'s Service, slot: Slot, state: &State) -> &'s ServiceSpec {
    let update = service.update.as_ref().filter(|it| it.state.is_under_way() || it.state.is_paused());
    let good = update.and_then(|update| state.proven.get(&(service.id, slot)).copied().or(update.good));
    good.and_then(|good| service.former.get(&good)).map_or(&service.spec, |former| &former.spec)
}
