//! Converts the state into what users see. This module is pure.

use ipnet::IpNet;
use shoal_common::{
    Mtu, NetworkId, NodeId, ServiceId, Vni,
    assignment::GuestAssignment,
    node::Liveness,
    port::PublishMode,
    task::{DesiredState, Endpoint, TaskState},
};
use shoal_control::{
    Reason, SlotState, completed_slots, meets_constraints, preparing, slot_states, waits_for, wanted_slots,
};
use shoal_proto::pb;
use shoal_raft::Leadership;
use shoal_state::{Container, Network, Node, Object, Service, State, Task, network_mtu, pool::Pool};
use std::collections::{BTreeMap, BTreeSet};

use super::{caller::CallerState, reasons};
use crate::schedule;

/// Removes what the caller must not see.
pub(super) fn for_caller(state: &CallerState, of: &Service, mut service: pb::Service) -> pb::Service {
    state.redact(service.update.iter_mut().map(|update| &mut update.message).chain([&mut service.waits_for]));
    state.sight(of.into()).narrow_service(&mut service);
    service
}

/// Converts a node. `fault` says why it does not answer the leader as a manager.
pub(super) fn node(
    state: &State,
    node: &Node,
    leadership: &Leadership,
    fault: Option<&String>,
    this: NodeId,
) -> pb::Node {
    let tasks = state.tasks_of_node(node.id).filter(|t| !t.status.state.is_terminal()).count();
    pb::Node {
        id: node.id.0,
        description: Some(node.description.clone().into()),
        role: pb::Role::from(node.role).into(),
        availability: pb::Availability::from(node.availability).into(),
        liveness: pb::Liveness::from(node.liveness).into(),
        liveness_since_ms: node.liveness_since.0,
        labels: node.labels.clone(),
        joined_ms: node.joined.0,
        raft: part_in_raft(node.id, leadership).to_owned(),
        is_self: node.id == this,
        tasks: count(tasks),
        raft_fault: fault.cloned().unwrap_or_default(),
        outdated: state.admits(&node.description).map_or_else(|why| why.to_string(), |()| String::new()),
        // `node::list` fills this in for all nodes together.
        log_index: 0,
        overlapped: Vec::new(),
    }
}

/// Selects this node's subnets from `links`, the host subnets that networks may overlap.
pub(super) fn overlapped(links: &[(NodeId, IpNet)], node: u64) -> Vec<String> {
    links.iter().filter(|(of, _)| of.0 == node).map(|(_, link)| link.to_string()).collect()
}

fn part_in_raft(node: NodeId, leadership: &Leadership) -> &'static str {
    if leadership.leader == Some(node) {
        "leader"
    } else if leadership.voters.contains(&node) {
        "voter"
    } else if leadership.learners.contains(&node) {
        "learner"
    } else {
        ""
    }
}

pub(super) fn network(state: &State, network: &Network, users: Vec<pb::NetworkUser>) -> pb::Network {
    pb::Network {
        id: network.id.0,
        spec: Some(network.spec.clone().into()),
        scope: network.spec.driver.scope().to_owned(),
        node_name: host_name(state, network.spec.driver.node()),
        vni: network.vni.map_or(0, Vni::get),
        subnets: subnets(network),
        created_ms: network.created.0,
        users,
        reservations: Vec::new(),
        hosts: hosts(state, network),
        mtu: network_mtu(state, network).map_or(0, Mtu::get),
        policy: policy(state, network),
    }
}

/// The network's policy mode. Empty unless the network is an overlay.
fn policy(state: &State, network: &Network) -> String {
    network.vni.map(|_| state.policy_of(network.id).to_string()).unwrap_or_default()
}

/// The hosts of a network's tasks and containers. A local network always has its host.
fn hosts(state: &State, network: &Network) -> Vec<pb::NetworkHost> {
    let tasks = state.tasks_of_network(network.id).filter_map(|t| t.node);
    let containers = state.containers_of_network(network.id).map(|c| c.node);
    let guests = state.guests_of_network(network.id).map(|g| g.node);
    let nodes: BTreeSet<NodeId> = tasks.chain(containers).chain(guests).chain(network.spec.driver.node()).collect();
    let host = |node: NodeId| pb::NetworkHost { node: node.0, name: host_name(state, Some(node)) };
    nodes.into_iter().map(host).collect()
}

fn subnets(network: &Network) -> Vec<pb::Subnet> {
    let subnet = |p: &Pool| pb::Subnet {
        addresses: p.total().to_string(),
        used: p.used(),
        used_outside: p.used() - p.used_in_range(),
        is_full: p.free() == 0,
        ..p.subnet().clone().into()
    };
    network.pools.iter().map(subnet).collect()
}

/// The holders of addresses on a network: VIPs first, then tasks, containers, leases, guests and hosts.
pub(super) fn users(state: &State, network: NetworkId) -> Vec<pb::NetworkUser> {
    let user =
        |kind: &str, name: String, id: u64| pb::NetworkUser { kind: kind.to_owned(), name, id, ..Default::default() };
    let at = |user: pb::NetworkUser, node: Option<NodeId>, endpoints: &[Endpoint]| {
        let endpoint = endpoints.iter().find(|endpoint| endpoint.network == network)?;
        let (mac, v4, v6) = (endpoint.mac.to_string(), text(endpoint.v4), text(endpoint.v6));
        Some(pb::NetworkUser { node: host_name(state, node), mac, v4, v6, ..user })
    };
    let vips = state.services_of_network(network).filter_map(|service| {
        let (vip, user) = (service.vips.get(&network)?, user("vip", service.spec.name.to_string(), service.id.0));
        Some(pb::NetworkUser { v4: text(vip.v4), v6: text(vip.v6), ..user })
    });
    let tasks =
        state.tasks_of_network(network).filter_map(|t| at(user("task", t.name(), t.id.0), t.node, &t.endpoints));
    let containers = state
        .containers_of_network(network)
        .filter_map(|c| at(user("container", c.spec.name.to_string(), c.id.0), Some(c.node), &c.endpoints));
    let leases = state.leases_of(network).map(|(key, lease)| pb::NetworkUser {
        v4: text(lease.v4),
        v6: text(lease.v6),
        ..user("lease", key.to_owned(), 0)
    });
    let guests = state.guests_of_network(network).filter_map(|guest| {
        let GuestAssignment { spec, endpoint, .. } = &*guest.assigned;
        at(user("guest", spec.name().to_owned(), guest.id.0), Some(guest.node), std::slice::from_ref(endpoint))
    });
    let hosts = state.hosts_of_network(network).filter_map(|(node, endpoint)| {
        at(user("host", state.node_name(node), node.0), Some(node), std::slice::from_ref(endpoint))
    });
    vips.chain(tasks).chain(containers).chain(leases).chain(guests).chain(hosts).collect()
}

/// The addresses that empty slots keep on a network.
pub(super) fn reservations(state: &State, network: NetworkId) -> Vec<pb::NetworkUser> {
    let shown = state.reservations(network).map(|(service, slot, reservation)| {
        let name = state.services.get(&service).map_or_else(|| service.to_string(), |it| it.spec.name.to_string());
        pb::NetworkUser {
            kind: "reservation".to_owned(),
            name: format!("{name}.{slot}"),
            id: service.0,
            v4: text(reservation.v4),
            v6: text(reservation.v6),
            ..Default::default()
        }
    });
    shown.collect()
}

pub(super) fn container(state: &State, container: &Container) -> pb::Container {
    pb::Container {
        id: container.id.0,
        node: container.node.0,
        node_name: host_name(state, Some(container.node)),
        spec: Some(container.spec.clone().into()),
        wanted: container.wanted.to_string(),
        start: container.start,
        status: Some(container.status.clone().into()),
        endpoints: container.endpoints.iter().cloned().map(Into::into).collect(),
        ports: container.ports.iter().copied().map(Into::into).collect(),
        created_ms: container.created.0,
        networks: container.endpoints.iter().map(|e| attached(state, e.network)).collect(),
        host_down: state.nodes.get(&container.node).is_some_and(|node| node.liveness == Liveness::Down),
        service: 0,
        sidecars: Vec::new(),
    }
}

/// Redacts what the container's host has said about it.
pub(super) fn redacted(state: &CallerState, mut container: pb::Container) -> pb::Container {
    state.redact(container.status.iter_mut().map(|status| &mut status.message));
    container
}

/// The network of an endpoint.
pub(super) fn attached(state: &State, network: NetworkId) -> pb::Attached {
    match state.networks.get(&network) {
        Some(network) => pb::Attached { name: network.name().to_string(), subnets: subnets(network) },
        None => pb::Attached::default(),
    }
}

pub(super) fn service(state: &State, service: &Service) -> pb::Service {
    let vip = |(network, vip): (&NetworkId, &shoal_state::state::Vip)| pb::Vip {
        network: network.0,
        network_name: state.networks.get(network).map_or_else(String::new, |n| n.name().to_string()),
        v4: text(vip.v4),
        v6: text(vip.v6),
    };
    let serving = || state.tasks_of_service(service.id).filter(|task| task.is_serving());
    let outdated = serving().filter(|task| task.spec_version != service.spec_version).count();
    let images: BTreeSet<&String> = serving().take_while(|_| outdated > 0).map(|t| &t.spec.container.image).collect();
    pb::Service {
        id: service.id.0,
        spec: Some(service.spec.clone().into()),
        version: service.version.0,
        spec_version: service.spec_version.0,
        vips: service.vips.iter().map(vip).collect(),
        created_ms: service.created.0,
        updated_ms: service.updated.0,
        running: count(serving().count()),
        wanted: wanted_slots(state, service),
        ports: ports(service),
        earlier: Vec::new(),
        update: service.update.as_ref().map(|update| pb::UpdateStatus {
            good_version: service
                .earlier
                .iter()
                .find(|it| Some(it.spec_version) == update.good)
                .map_or(0, |it| it.version.0),
            state: update.state.to_string(),
            started_ms: update.started.0,
            since_ms: update.since.0,
            message: update.message.clone(),
            excused_nodes: shoal_control::excused_nodes(state, service).into_iter().map(|node| node.0).collect(),
        }),
        completed: completed_slots(state, service),
        waits_for: waits_for(service, state)
            .or_else(|| preparing(service, state))
            .or_else(|| shoal_control::stalled_switch(service, state, shoal_rt::clock::now()))
            .or_else(|| state.awaited_takeover(service))
            .unwrap_or_default(),
        next_run_ms: schedule::due(service, shoal_rt::clock::now()).map_or(0, |due| due.0),
        is_rebalancing: service.rebalances_after.is_some() || is_misplaced(state, service),
        outdated: count(outdated),
        running_images: images.into_iter().cloned().collect(),
        has_completed_before: service.has_completed_before(),
        pending_routes: service.pending_routes.iter().flat_map(|pending| pending.addresses.iter().cloned()).collect(),
        may_convert_data: Some(shoal_control::may_convert_any(service, state)),
        discards_unnamed: service.discards_unnamed,
        blocks_link_local: service.blocks_link_local,
    }
}

/// Whether a task has yet to leave a node that fails a constraint.
fn is_misplaced(state: &State, service: &Service) -> bool {
    let fails =
        |task: &Task| task.node.and_then(|node| state.nodes.get(&node)).is_some_and(|node| !fits(service, task, node));
    service.specs().any(|spec| !spec.placement.constraints.is_empty())
        && state.tasks_of_service(service.id).filter(|task| task.is_live()).any(fails)
}

/// Whether the node meets the constraints of the task's own version.
pub(super) fn fits(service: &Service, task: &Task, node: &Node) -> bool {
    service.spec_at(task.spec_version).is_none_or(|spec| meets_constraints(node, &spec.placement))
}

/// The versions to which a service can go back, newest first.
pub(super) fn earlier(service: &Service) -> Vec<pb::EarlierSpec> {
    let row = |e: &shoal_state::state::Earlier| pb::EarlierSpec {
        spec: Some(e.spec.clone().into()),
        version: e.version.0,
        until_ms: e.until.0,
        failed: e.has_failed,
    };
    service.versions().iter().map(|earlier| row(earlier)).collect()
}

fn task(state: &State, task: &Task, reason: Option<Reason>, slot_state: Option<SlotState>) -> pb::Task {
    let silent = state.silent_node(task);
    let is_blocked = reason.as_ref().is_some_and(|reason| reason.is_blocked);
    let reason = reason.map(|it| it.text).or_else(|| Some(format!("{} is silent", silent?.description.hostname)));
    let mut status = task.status.clone();
    let stall = task.node.and_then(|node| state.nodes.get(&node)?.description.stall());
    if let Some(stall) = stall.filter(|_| status.state == TaskState::Assigned && status.message.is_empty()) {
        stall.message().clone_into(&mut status.message);
    }
    pb::Task {
        id: task.id.0,
        name: task.name(),
        service: task.service.0,
        service_name: task.service_name.to_string(),
        slot: Some(task.slot.into()),
        node: task.node.map_or(0, |n| n.0),
        node_name: host_name(state, task.node),
        image: task.spec.container.image.clone(),
        desired: pb::DesiredState::from(task.desired).into(),
        status: Some(status.into()),
        failures: task.failures.unwrap_or_default(),
        endpoints: task.endpoints.iter().cloned().map(Into::into).collect(),
        created_ms: task.created.0,
        spec_version: task.spec_version.0,
        ports: task.ports.iter().copied().map(Into::into).collect(),
        is_unknown: silent.is_some(),
        reason: reason.unwrap_or_default(),
        is_blocked,
        tie: None,
        slot_state: i32::from(match slot_state {
            None => pb::SlotState::Past,
            Some(SlotState::Starting) => pb::SlotState::Starting,
            Some(SlotState::Serving) => pb::SlotState::Serving,
            Some(SlotState::Completed) => pb::SlotState::Completed,
            Some(SlotState::Ended) => pb::SlotState::Ended,
            Some(SlotState::Stranded) => pb::SlotState::Stranded,
        }),
    }
}

/// The service's ingress ports, followed by its host-mode ports as requested.
fn ports(service: &Service) -> Vec<pb::Publish> {
    let on_hosts = service.spec.published(PublishMode::Host).copied().map(Into::into);
    service.ingress.iter().copied().map(Into::into).chain(on_hosts).collect()
}

/// Converts tasks, ordered by slot, and within a slot newest first, so that the wanted task is above its history.
pub(super) fn tasks<'a>(state: &CallerState, tasks: impl Iterator<Item = &'a Task>) -> Vec<pb::Task> {
    let mut shown = with_reasons(state.whole(), tasks);
    for task in &mut shown {
        let service = Object::Service(ServiceId(task.service), &task.service_name);
        let texts = task.status.iter_mut().map(|status| &mut status.message).chain([&mut task.reason]);
        texts.filter(|text| !text.is_empty()).for_each(|text| state.sight(service).narrow_message(text));
    }
    state.redact(
        shown.iter_mut().flat_map(|task| task.status.iter_mut().map(|it| &mut it.message).chain([&mut task.reason])),
    );
    shown
}

fn with_reasons<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>) -> Vec<pb::Task> {
    let mut tasks: Vec<&Task> = tasks.collect();
    tasks.sort_by_key(|t| {
        (&t.service_name, t.service, t.slot, t.desired == DesiredState::Shutdown, std::cmp::Reverse(t.id))
    });
    let services: BTreeSet<_> = tasks.iter().map(|t| t.service).collect();
    let now = shoal_rt::clock::now();
    let mut reasons: BTreeMap<_, _> = services.iter().flat_map(|id| reasons::of(state, *id, now)).collect();
    let services = services.iter().filter_map(|id| state.services.get(id));
    let slots = BTreeMap::from_iter(services.flat_map(|service| slot_states(service, state, &reasons)));
    tasks.into_iter().map(|t| task(state, t, reasons.remove(&t.id), slots.get(&t.id).copied())).collect()
}

/// The hostname of a node, or its id if the node is gone. Empty for `None`.
pub(super) fn host_name(state: &State, node: Option<NodeId>) -> String {
    node.map_or_else(String::new, |id| {
        state.nodes.get(&id).map_or_else(|| id.to_string(), |n| n.description.hostname.clone())
    })
}

fn text<T: ToString>(value: Option<T>) -> String {
    value.map(|v| v.to_string()).unwrap_or_default()
}

pub(super) fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
