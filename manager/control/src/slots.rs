//! Counts the slots of a service, for the figures that users see, such as `2/3`.

use shoal_common::{
    NodeId,
    node::{Availability, Liveness},
    service::{Mode, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use shoal_state::{Node, Service, State, Task};
use std::collections::BTreeSet;

use crate::scheduler::filter::unmet;

/// How many tasks the service should have. For a global service: the nodes that get a task now, and those that keep
/// theirs while they are paused or have not sent a heartbeat yet.
pub fn wanted_slots(state: &State, service: &Service) -> u32 {
    match service.spec.mode {
        _ if service.waits_for_its_time() => 0,
        // A job between runs counts the slots of its last run, whatever its scale is now.
        _ if service.rests() => {
            let of_run = state.tasks_of_service(service.id).filter(|task| task.spec_version == service.spec_version);
            of_run.filter(|t| t.desired == DesiredState::Running).map(|t| t.slot).collect::<BTreeSet<_>>().len() as u32
        }
        Mode::Replicated { replicas } => replicas,
        Mode::Global => {
            let live: BTreeSet<Slot> =
                state.tasks_of_service(service.id).filter(|t| t.is_live()).map(|t| t.slot).collect();
            state.nodes.values().filter(|n| wants_global_task(n, &service.spec, &live)).count() as u32
        }
    }
}

/// The nodes on which a global service already failed before its last update, and still has no older task that serves. If these
/// are most of its nodes, the service is at fault and the update has to mend that, so none is excused.
pub fn excused_nodes(state: &State, service: &Service) -> BTreeSet<NodeId> {
    let Some(update) = service.update.as_ref().filter(|_| service.spec.mode == Mode::Global) else {
        return BTreeSet::new();
    };
    let slots = (service.id, Slot::Node(NodeId(0)))..=(service.id, Slot::Node(NodeId(u64::MAX)));
    let failed = state.tried.range(slots).filter(|(_, it)| it.failing_since.is_some_and(|first| first <= update.after));
    let nodes = failed.filter_map(|((_, slot), _)| if let Slot::Node(node) = slot { Some(*node) } else { None });
    let has_recovered = |task: &Task| task.service == service.id && task.is_serving() && task.id <= update.after;
    let is_usable =
        |node: &Node| node.liveness == Liveness::Ready && wants_global_task(node, &service.spec, &BTreeSet::new());
    let nodes = nodes.filter(|node| state.nodes.get(node).is_some_and(is_usable));
    let nodes = BTreeSet::from_iter(nodes.filter(|node| !state.tasks_of_node(*node).any(has_recovered)));
    if nodes.is_empty() || nodes.len() * 2 > wanted_slots(state, service) as usize { BTreeSet::new() } else { nodes }
}

/// How many slots of a job are complete.
pub fn completed_slots(state: &State, service: &Service) -> u32 {
    if service.has_completed_before() {
        return wanted_slots(state, service);
    }
    let is_complete =
        |task: &&Task| task.status.state == TaskState::Complete && task.spec_version == service.spec_version;
    let tasks = service.spec.job.as_ref().map(|_| state.tasks_of_service(service.id).filter(is_complete));
    tasks.into_iter().flatten().map(|task| task.slot).collect::<BTreeSet<_>>().len() as u32
}

pub(crate) fn wants_global_task(node: &Node, spec: &ServiceSpec, live: &BTreeSet<Slot>) -> bool {
    let keeps = node.availability != Availability::Drain
        && node.liveness != Liveness::Down
        && live.contains(&Slot::Node(node.id));
    let gets_one = node.is_schedulable() && node.description.runs_any(&spec.placement.platforms);
    (gets_one || keeps) && unmet(node, &spec.placement).is_none()
}
