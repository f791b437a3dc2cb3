//! The state's invariants as a function: redundant data agrees, and nothing has two holders.

mod indexes;

use shoal_common::{Name, NetworkId, NodeId, network::Driver};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    apply::network::host_access,
    command::Hook,
    ipam::{
        lan::{Holder, Lan},
        macs::has_other_mac,
    },
    migration,
    pool::overlap,
    state::{Network, Notifications, Reservations, State},
};
use indexes::agree;

/// Describes each broken invariant in a sentence. The list is empty for every state that `apply` can reach.
pub fn violations(state: &State) -> Vec<String> {
    let mut found = Vec::new();
    if state.cluster.is_some() && state.managers().next().is_none() {
        found.push("no node is a manager".to_owned());
    }
    ids(state, &mut found);
    names(state, &mut found);
    networks(state, &mut found);
    addresses(state, &mut found);
    reservations(state, &mut found);
    lans(state, &mut found);
    hosts(state, &mut found);
    tasks(state, &mut found);
    ports(state, &mut found);
    routes(state, &mut found);
    files(state, &mut found);
    snapshots(state, &mut found);
    notifications(state, &mut found);
    indexes::check(state, &mut found);
    let indexes: Vec<_> = state.nodes.values().filter_map(|node| node.index).collect();
    if BTreeSet::from_iter(&indexes).len() != indexes.len() {
        found.push("two nodes have the same index".to_owned());
    }
    for network in state.policies.keys().filter(|network| !state.networks.contains_key(network)) {
        found.push(format!("{network} has a policy, and does not exist"));
    }
    for path in state.copies.keys().filter(|path| state.users_of_copy(path).next().is_none()) {
        found.push(format!("{path} has files, and no service mounts it"));
    }
    for (digest, key) in state.keys.iter().filter(|(_, key)| !state.users.contains_key(&key.user)) {
        found.push(format!("key {digest} belongs to {}, which does not exist", key.user));
    }
    found
}

fn notifications(state: &State, found: &mut Vec<String>) {
    let Notifications { urls, open, queue, failed_runs, .. } = &state.notifications;
    if queue.len() > Notifications::MAX_QUEUED || open.len() > Notifications::MAX_OPEN {
        found.push("the notifications exceed their limits".to_owned());
    }
    if !urls.contains_key(&Hook::Notify) && queue.len() + open.len() > 0 {
        found.push("there are notices, and no webhook".to_owned());
    }
    for service in failed_runs.keys().filter(|service| !state.services.contains_key(service)) {
        found.push(format!("{service} has a failed run, and does not exist"));
    }
}

fn snapshots(state: &State, found: &mut Vec<String>) {
    let snapshots = &state.snapshots;
    let of_slots: BTreeSet<_> = snapshots.slots.iter().filter_map(|(slot, it)| Some((it.order?, slot))).collect();
    if of_slots != snapshots.orders.iter().map(|(key, order)| (*key, &order.assigned.slot)).collect() {
        found.push("the slots do not name exactly their orders of snapshots".to_owned());
    }
    for slot in snapshots.slots.keys().filter(|slot| state.services.named(slot.service.as_str()).is_none()) {
        found.push(format!("{slot} has a record of snapshots, and its service does not exist"));
    }
    let is_unused = |it| state.claims_of_instance(it).next().is_none() && !snapshots.replaced.contains_key(&it);
    for instance in snapshots.histories.keys().filter(|it| is_unused(**it)) {
        found.push(format!("instance {instance} has a history, and is neither claimed nor replaced"));
    }
    if snapshots.writable().is_none() && snapshots.orders.values().any(|order| !order.assigned.is_fetch()) {
        found.push("a snapshot is ordered in a cluster that may not write".to_owned());
    }
}

fn files(state: &State, found: &mut Vec<String>) {
    for ((kind, name), _) in state.files.iter().filter(|(_, file)| file.versions.is_empty()) {
        found.push(format!("{kind} {name} has no version"));
    }
    for service in state.services.values() {
        let former = state.wanted_versions(service).into_iter().filter_map(|version| service.spec_at(version));
        for mount in former.chain([&service.spec]).flat_map(|spec| spec.files()) {
            let file = state.files.get(&(mount.kind, mount.name.clone()));
            if file.is_none_or(|file| !file.versions.contains_key(&mount.version)) {
                let (name, version) = (&service.spec.name, mount.version);
                found.push(format!(
                    "service {name} has {} {}, version {version}, which is gone",
                    mount.kind, mount.name
                ));
            }
        }
    }
}

fn ids(state: &State, found: &mut Vec<String>) {
    let rows = state.nodes.iter().map(|(k, v)| (k.0, v.id.0));
    let rows = rows.chain(state.networks.iter().map(|(k, v)| (k.0, v.id.0)));
    let rows = rows.chain(state.services.iter().map(|(k, v)| (k.0, v.id.0)));
    let rows = rows.chain(state.tasks.iter().map(|(k, v)| (k.0, v.id.0)));
    let rows = rows.chain(state.containers.iter().map(|(k, v)| (k.0, v.id.0)));
    let rows = rows.chain(state.guests.iter().map(|(k, v)| (k.0, v.id.0)));
    let mut seen = BTreeSet::new();
    for (key, id) in rows {
        if key != id || id > state.last_id || !seen.insert(id) {
            found.push(format!(
                "id {id} under key {key} is wrong, repeated or too high; the last one given out is {}",
                state.last_id
            ));
        }
    }
}

fn names(state: &State, found: &mut Vec<String>) {
    let services: BTreeSet<&Name> = state.services.values().map(|s| &s.spec.name).collect();
    if services.len() != state.services.len() {
        found.push("two services have the same name".to_owned());
    }
    let meet = |a: &Network, b: &Network| match (a.spec.driver.node(), b.spec.driver.node()) {
        (Some(a), Some(b)) => a == b,
        (None, _) | (_, None) => true,
    };
    for network in state.networks.values() {
        let twin = |n: &&Network| n.id > network.id && n.name() == network.name() && meet(n, network);
        if let Some(twin) = state.networks.values().find(twin) {
            found.push(format!("{} and {} have the same name", network.id, twin.id));
        }
    }
    let containers: BTreeSet<(NodeId, &Name)> = state.containers.values().map(|c| (c.node, &c.spec.name)).collect();
    if containers.len() != state.containers.len() {
        found.push("two containers of one node have the same name".to_owned());
    }
    let guests: BTreeSet<_> = state.guests.values().map(|g| (g.node, &g.assigned.spec.key)).collect();
    if guests.len() != state.guests.len() {
        found.push("two guests of one node have the same key".to_owned());
    }
    if let Some(node) = state.volumes.keys().find(|node| !state.nodes.contains_key(*node)) {
        found.push(format!("{node} has volumes and does not exist"));
    }
    if let Some(node) = state.instances.keys().find(|node| !state.volumes.contains_key(*node)) {
        found.push(format!("{node} has ids of volume instances and no volumes"));
    }
    let mounts: BTreeSet<_> = state.claims.values().map(|claim| (&claim.of, &claim.source)).collect();
    if mounts.len() != state.claims.len() || !state.claims.is_indexed() {
        found.push("two claims are about one mount of a slot, or their index is wrong".to_owned());
    }
    let keys: Vec<&str> =
        state.nodes.values().map(|n| n.public_key_sha256.as_str()).filter(|k| !k.is_empty()).collect();
    if keys.iter().collect::<BTreeSet<_>>().len() != keys.len() {
        found.push("two nodes have the same public key".to_owned());
    }
}

fn networks(state: &State, found: &mut Vec<String>) {
    let overlays = state.networks.values().filter(|n| matches!(n.spec.driver, Driver::Overlay)).count();
    let vnis: BTreeSet<_> = state.networks.values().filter_map(|n| n.vni).collect();
    if vnis.len() != overlays {
        found.push("two overlays share a VNI, or one has none".to_owned());
    }
    for network in state.networks.values() {
        let v4 = network.subnets().filter(|s| s.net.addr().is_ipv4()).count();
        let v6 = network.subnets().count() - v4;
        if v4 != 1 || v6 > 1 {
            found.push(format!("{} has {v4} IPv4 and {v6} IPv6 subnets", network.id));
        }
        // Ids ascend, so the later network is the one that needed `allow_overlap`.
        let on = network.spec.driver.node();
        let meets = |n: &Network| n.spec.driver.node().is_none_or(|node| on.is_none_or(|on| on == node));
        for later in state.networks.values().filter(|n| n.id > network.id && !n.spec.allow_overlap && meets(n)) {
            let clash = network.subnets().any(|a| later.subnets().any(|b| overlap(a.net, b.net)));
            if clash {
                found.push(format!("{} overlaps {} without allow_overlap", later.id, network.id));
            }
        }
    }
}

fn addresses(state: &State, found: &mut Vec<String>) {
    let mut held: BTreeMap<NetworkId, BTreeSet<IpAddr>> = BTreeMap::new();
    let endpoints = state
        .tasks
        .values()
        .flat_map(|t| t.endpoints.iter().flat_map(move |e| e.addresses().map(move |ip| (e.network, ip))));
    let vips = state.services.values().flat_map(|s| {
        s.vips.iter().flat_map(|(n, vip)| {
            vip.v4.map(IpAddr::V4).into_iter().chain(vip.v6.map(IpAddr::V6)).map(move |ip| (*n, ip))
        })
    });
    let standalone = state
        .containers
        .values()
        .flat_map(|c| c.endpoints.iter().flat_map(move |e| e.addresses().map(move |ip| (e.network, ip))));
    let guests = state.guests.values().map(|guest| &guest.assigned.endpoint).chain(state.host_endpoints.values());
    let guests = guests.flat_map(|e| e.addresses().map(move |ip| (e.network, ip)));
    let leases = state.leases.iter().flat_map(|((on, _), lease)| lease.addresses().map(move |ip| (*on, ip)));
    let reserved = state.reservations.slots.iter().flat_map(|((on, ..), it)| it.addresses().map(move |ip| (*on, ip)));
    for (network, ip) in endpoints.chain(standalone).chain(guests).chain(leases).chain(vips).chain(reserved) {
        if !held.entry(network).or_default().insert(ip) {
            found.push(format!("{ip} is held twice on {network}"));
        }
        let known = state.networks.get(&network).is_some_and(|n| n.pools.iter().any(|p| p.is_used(ip)));
        if !known {
            found.push(format!("{ip} is held on {network}, whose pools do not have it in use"));
        }
    }
    for network in state.networks.values() {
        let used: u64 = network.pools.iter().map(|p| p.used()).sum();
        let held = held.get(&network.id).map_or(0, BTreeSet::len);
        if used != held as u64 {
            found.push(format!("{used} addresses of {} are in use, but {held} are held", network.id));
        }
        let broken = network.pools.iter().filter_map(|p| p.violation());
        found.extend(broken.map(|what| format!("{}: {what}", network.id)));
    }
    for service in state.services.values() {
        let has: BTreeSet<NetworkId> = service.vips.keys().copied().collect();
        let is_due = |network: &NetworkId| state.wants_vip(service, *network) && !state.awaits_vip(service, *network);
        let wants = service.networks().into_iter().filter(is_due).collect();
        if has != wants {
            found.push(format!("{} has VIPs on {has:?} and wants them on {wants:?}", service.id));
        }
    }
}

/// Only a service of the network has a reservation, and only a member of the cluster is asked for a confirmation.
fn reservations(state: &State, found: &mut Vec<String>) {
    let Reservations { slots, unconfirmed, unconfirmed_by_node } = &state.reservations;
    for ((network, id, slot), reserved) in slots {
        let Some(service) = state.services.get(id).filter(|it| it.attachment(*network).is_some()) else {
            found.push(format!("{id} has a reservation on {network}, and is not on it"));
            continue;
        };
        let is_empty = state.endpoints_of_slot(service, *slot, *network).next().is_none();
        let is_kept = is_empty && state.keeps_addresses(service, *network);
        if !is_kept && !state.is_fixed(service, *network, reserved.addresses()) {
            found.push(format!("slot {slot} of {id} has a reservation on {network}, and needs none"));
        }
    }
    for ((network, ip), end) in unconfirmed {
        if !state.nodes.contains_key(&end.node) || !state.networks.contains_key(network) {
            found.push(format!("{ip} on {network} waits for {}, and one of the two is gone", end.node));
        }
    }
    let rows = unconfirmed.iter().map(|((network, ip), end)| ((end.node, end.task, *ip), *network)).collect();
    let indexed = Vec::from_iter(unconfirmed_by_node.iter().map(|(key, network)| (*key, *network)));
    agree("unconfirmed addresses", &rows, indexed.iter(), found);
}

/// No address or MAC address has two holders where its packets are delivered. A host may report an address that a
/// container has, and an earlier level may have doubled one: those are findings.
fn lans(state: &State, found: &mut Vec<String>) {
    if state.level < migration::KNOWS_LANS {
        return;
    }
    let others = state.endpoints().filter(|(_, it)| has_other_mac(it)).map(|(_, it)| (it.mac, it.network));
    agree("MAC addresses", &others.collect(), state.other_macs.iter(), found);
    let mut macs: BTreeMap<_, Vec<NetworkId>> = BTreeMap::new();
    let (old, new): (Vec<_>, Vec<_>) = state.endpoints().partition(|(id, _)| id.0 <= state.lans.unchecked_up_to);
    old.iter().for_each(|(_, endpoint)| macs.entry(endpoint.mac).or_default().push(endpoint.network));
    for (id, endpoint) in new {
        let lan = state.networks.get(&endpoint.network).and_then(|network| Lan::of(state, network));
        let is_near =
            |on: &NetworkId| *on == endpoint.network || lan.iter().flat_map(|it| &it.others).any(|it| it.id == *on);
        let users = macs.entry(endpoint.mac).or_default();
        if users.iter().any(is_near) {
            found.push(format!("{id} has the MAC address {} of another endpoint", endpoint.mac));
        }
        users.push(endpoint.network);
        for ip in endpoint.addresses() {
            match lan.as_ref().and_then(|lan| lan.holder(ip)) {
                Some(Holder::Network(other)) if other.pools.iter().any(|pool| pool.is_used(ip)) => {
                    found.push(format!("{id} has {ip}, and so has {} on the same LAN", other.id));
                }
                Some(Holder::Floating) => found.push(format!("{id} has the floating address {ip}")),
                Some(Holder::Host(_) | Holder::Network(_) | Holder::GivenUp(..)) | None => {}
            }
        }
    }
    for ((ip, _), given_up) in state.lans.given_up.iter().filter(|(_, it)| !state.nodes.contains_key(&it.node)) {
        found.push(format!("{ip} is held for {}, which is gone", given_up.node));
    }
}

/// A host has an endpoint of its own only beside another one, and lacks it only for a reason.
fn hosts(state: &State, found: &mut Vec<String>) {
    for (id, node) in state.host_endpoints.keys() {
        let is_open = state.networks.get(id).is_some_and(|it| it.spec.host_access);
        if !is_open || !state.visible().endpoints(*id).values().any(|it| it.node == *node && !it.is_host) {
            found.push(format!("{node} has an endpoint on {id}, and needs none"));
        }
    }
    for network in state.networks.values().filter(|it| it.pools.iter().all(|pool| pool.free() > 0)) {
        let lacking = state.hosts_without_access(network).into_iter().filter(|(_, why)| why == host_access::FULL);
        found.extend(lacking.map(|(node, _)| format!("{node} has no endpoint on {}, and one is free", network.id)));
    }
}

fn tasks(state: &State, found: &mut Vec<String>) {
    let mut specs = BTreeMap::new();
    for task in state.tasks.values() {
        let on: Vec<NetworkId> = task.endpoints.iter().map(|e| e.network).collect();
        let wants: Vec<NetworkId> = task.networks.iter().map(|a| a.network).collect();
        let holds = task.node.is_some() && !task.status.state.is_terminal();
        if on != if holds { wants } else { Vec::new() } {
            found.push(format!("{} is {} and has endpoints on {on:?}", task.id, task.status.state));
        }
        if holds && !task.node.is_some_and(|n| state.nodes.contains_key(&n)) {
            found.push(format!("{} is {} on a node that is gone", task.id, task.status.state));
        }
        if specs.insert((task.service, task.spec_version), &task.spec).is_some_and(|other| *other != task.spec) {
            found.push(format!("the spec of {} differs from that of other tasks of the same version", task.id));
        }
        if task.is_live() && !state.services.contains_key(&task.service) {
            found.push(format!("{} is to run, but its service is gone", task.id));
        }
    }
    for container in state.containers.values() {
        let on = container.endpoints.iter().map(|e| e.network);
        if !on.eq(container.spec.attachments().iter().map(|a| a.network)) {
            found.push(format!("{} is not on the networks that it has joined", container.id));
        }
        if !state.nodes.contains_key(&container.node) {
            found.push(format!("{} is on a node that is gone", container.id));
        }
        let stack = container.spec.networking.shared().and_then(|other| state.containers.get(&other));
        if stack.is_some_and(|other| !other.spec.networking.is_own() || other.node != container.node) {
            found.push(format!("{} has the network of a container that has none for it", container.id));
        }
        let links: BTreeSet<u8> = container.endpoints.iter().map(|e| e.link).collect();
        if links.len() != container.endpoints.len() {
            found.push(format!("{} has two links with the same number", container.id));
        }
    }
    for guest in state.guests.values().filter(|guest| !state.nodes.contains_key(&guest.node)) {
        found.push(format!("{} is on a node that is gone", guest.id));
    }
    let live = state.tasks.values().filter(|t| t.is_live()).count();
    if live != state.slots.len() + state.successors.len() {
        found.push(format!("{live} tasks are live, but {} slots are held", state.slots.len()));
    }
    for (slot, next) in &state.successors {
        if state.slots.get(slot).is_none_or(|holder| holder >= next) {
            found.push(format!("{next} is to replace a task that is not there"));
        }
    }
}

/// Each routed name has its row, each placed task has a port for each route, and no such port leads to two places.
fn routes(state: &State, found: &mut Vec<String>) {
    let used: BTreeSet<_> = state.routes().map(|(_, route)| &route.host).collect();
    if !used.iter().copied().eq(state.domains.iter().filter(|(_, it)| it.unused_since.is_none()).map(|(host, _)| host))
    {
        found.push(format!("the names in use are not the routed ones, {used:?}"));
    }
    for (service, route) in state.routes() {
        let placed =
            state.tasks_of_service(service.id).filter(|it| it.node.is_some() && !it.status.state.is_terminal());
        let unreached = placed.filter(|task| {
            service.route_for(task, route).port.is_some_and(|port| !task.route_ports.contains_key(&port))
        });
        found.extend(unreached.map(|task| format!("{} has no port for route {route}", task.id)));
    }
    let published = state.services.values().flat_map(|it| it.all_ingress()).flat_map(|port| port.on_a_host());
    let published = published.filter(|port| port.protocol == shoal_common::port::Protocol::Tcp);
    let (published, mut seen): (BTreeSet<u16>, BTreeSet<_>) =
        (published.map(|port| port.host_port).collect(), BTreeSet::new());
    for (task, port) in state.tasks.values().flat_map(|task| task.route_ports.values().map(move |port| (task, port))) {
        if !seen.insert((task.node, port)) || published.contains(port) {
            found.push(format!("port {port} leads to {} and to something else", task.id));
        }
    }
}

/// No port of a host has two holders.
fn ports(state: &State, found: &mut Vec<String>) {
    for node in state.nodes.keys() {
        let containers = state.containers_of_node(*node).flat_map(|c| c.ports.iter().map(|p| (c.id.to_string(), *p)));
        let tasks = state.tasks_of_node(*node).flat_map(|t| t.ports.iter().map(|p| (t.id.to_string(), *p)));
        let services = state.services.values();
        let services =
            services.flat_map(|s| s.ingress.iter().flat_map(|p| p.on_a_host()).map(|p| (s.id.to_string(), p)));
        let guests = state.guests_of_node(*node);
        let guests = guests.flat_map(|g| g.assigned.ports.iter().map(|p| (g.id.to_string(), *p)));
        let all: Vec<_> = containers.chain(tasks).chain(guests).chain(services).collect();
        for (n, (holder, port)) in all.iter().enumerate() {
            let others = all.iter().skip(n + 1).filter(|(_, other)| other.clashes(port));
            found.extend(others.map(|(other, _)| format!("port {port} of {node} is held by {holder} and by {other}")));
        }
    }
}
