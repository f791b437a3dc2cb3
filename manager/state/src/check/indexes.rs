//! Whether each index of the state agrees with the rows that it follows from.

use shoal_common::{NetworkId, NodeId, ServiceId, WorkloadId, task::Slot};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use crate::{
    apply::network::host_access,
    ipam::addresses::{guest_holder, lease_holder},
    migration,
    state::{State, Task, derived::Visible},
};

pub(super) fn check(state: &State, found: &mut Vec<String>) {
    if !(state.nodes.is_indexed() && state.networks.is_indexed() && state.services.is_indexed()) {
        found.push("a node, network or service has changed what it is found by".to_owned());
    }
    let tasks = || state.tasks.values();
    let by_node: BTreeSet<(NodeId, WorkloadId)> = tasks().filter_map(|t| Some((t.node?, t.id))).collect();
    agree("tasks by node", &by_node, state.tasks_by_node.iter(), found);
    let by_service: BTreeSet<(ServiceId, WorkloadId)> = tasks().map(|t| (t.service, t.id)).collect();
    agree("tasks by service", &by_service, state.tasks_by_service.iter(), found);
    let pulls = state.preparations.iter().filter(|(_, pull)| pull.status.is_under_way());
    let indexed: Vec<_> = state.preparations_by_node.iter().map(|(pull, slot)| (*pull, *slot)).collect();
    agree(
        "preparations by node",
        &pulls.map(|(slot, pull)| ((pull.node, pull.id), *slot)).collect(),
        indexed.iter(),
        found,
    );
    let orphans = state.preparations.keys().filter(|(service, _)| !state.services.contains_key(service));
    found.extend(
        orphans.map(|(service, slot)| format!("slot {slot} of {service} has a preparation, and its service is gone")),
    );
    let stopping = tasks().filter(|task| state.level >= migration::KNOWS_SILENCE && task.is_stopping());
    agree("stopping tasks", &stopping.map(|task| (task.slot_name(), task.id)).collect(), state.stopping.iter(), found);
    for id in state.removed.keys().filter(|id| !state.tasks_of_service(**id).any(Task::is_stopping)) {
        found.push(format!("{id} is kept after its removal, and none of its tasks is stopping"));
    }
    let containers = || state.containers.values();
    let standalone: BTreeSet<(NodeId, WorkloadId)> = containers().map(|c| (c.node, c.id)).collect();
    agree("containers by node", &standalone, state.containers_by_node.iter(), found);
    let guests = || state.guests.values();
    agree("guests by node", &guests().map(|g| (g.node, g.id)).collect(), state.guests_by_node.iter(), found);
    let by_network = state.endpoints().map(|(id, it)| (it.network, id)).collect();
    agree("tasks by network", &by_network, state.tasks_by_network.iter(), found);
    let services =
        state.services.values().flat_map(|s| s.networks().into_iter().map(|network| (network, s.id))).collect();
    agree("services by network", &services, state.services_by_network.iter(), found);
    let live = |t: &&std::sync::Arc<Task>| t.is_live();
    let publishing: BTreeSet<ServiceId> = state.services.values().filter(|s| s.is_published()).map(|s| s.id).collect();
    agree("services that publish", &publishing, state.publishing.iter(), found);
    let slots: BTreeSet<((ServiceId, Slot), WorkloadId)> =
        tasks().filter(live).map(|t| ((t.service, t.slot), t.id)).collect();
    let held: Vec<_> = state.slots.iter().chain(&state.successors).map(|(slot, task)| (*slot, *task)).collect();
    agree("slots", &slots, held.iter(), found);

    let mut places: BTreeMap<(NetworkId, String), u64> = BTreeMap::new();
    for container in containers() {
        for endpoint in &container.endpoints {
            *places.entry((endpoint.network, format!("container {}", container.spec.name))).or_default() += 1;
        }
    }
    for (network, key) in state.leases.keys() {
        *places.entry((*network, lease_holder(key))).or_default() += 1;
    }
    let ends = state.leases.iter().map(|(row, lease)| (lease.until, row.clone())).collect();
    agree("ends of leases", &ends, state.lease_ends.iter(), found);
    for (network, _) in state.host_endpoints.keys() {
        *places.entry((*network, host_access::HOLDER.to_owned())).or_default() += 1;
    }
    for guest in guests() {
        *places.entry((guest.assigned.endpoint.network, guest_holder(&guest.assigned.spec))).or_default() += 1;
    }
    for task in tasks() {
        for endpoint in &task.endpoints {
            *places.entry((endpoint.network, format!("service {}", task.service_name))).or_default() += 1;
        }
    }
    for service in state.services.values() {
        for network in service.vips.keys() {
            *places.entry((*network, format!("service {}", service.spec.name))).or_default() += 1;
        }
    }
    for (network, service, _) in state.reservations.slots.keys() {
        let name = state.services.get(service).map(|it| it.spec.name.to_string()).unwrap_or_default();
        *places.entry((*network, format!("service {name}"))).or_default() += 1;
    }
    let held: Vec<_> = state.holders.iter().map(|(who, places)| (who.clone(), *places)).collect();
    agree("holders", &places.into_iter().collect(), held.iter(), found);

    let answers: BTreeSet<_> = state.answers.keys().copied().collect();
    agree("answers", &answers, state.answer_order.iter(), found);

    if *state.visible() != Visible::of(state) {
        found.push("the shared rows of assignments do not follow from the state".to_owned());
    }
}

pub(super) fn agree<'a, T: Ord + Debug + 'a>(
    what: &str,
    rows: &BTreeSet<T>,
    index: impl Iterator<Item = &'a T>,
    found: &mut Vec<String>,
) {
    let index: BTreeSet<&T> = index.collect();
    let rows: BTreeSet<&T> = rows.iter().collect();
    if let Some(odd) = rows.symmetric_difference(&index).next() {
        found.push(format!("the index of {what} and the rows disagree on {odd:?}"));
    }
}
