//! The host's own namespace: what each network adds to it, and its tables.

use ipnet::IpNet;
use shoal_common::{LinkName, NetworkId, Vni, WorkloadId, assignment::NetworkKind};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Context, Parts, bridge, has_v6, link_of, macvlan,
    on_host::{ContainerParts, HostBuilder},
    overlay,
    ports::Ports,
};
use crate::{
    mesh, names,
    nft::{self, Admission},
    ns::Ns,
    routing::{Lookups, Routing, hold, others::OtherRouting},
    transit::Transit,
    world::{Link, LinkKind, Namespace},
};

pub(super) fn namespace(
    cx: &Context<'_>,
    ports: &Ports,
    containers: &BTreeMap<WorkloadId, ContainerParts>,
    parts: &mut Parts,
) -> Namespace {
    let table = nft::HostRules {
        ports: ports.host.clone(),
        detours: ports.detours.clone(),
        route_entrances: ports.route_entrances.clone(),
        ingress: ports.ingress.clone(),
        loopback: ports.loopback.iter().map(ToString::to_string).collect(),
        out_of_reach: out_of_reach(cx),
        ..nft::HostRules::default()
    };
    let namespace = Namespace { loopback_up: true, ..Namespace::default() };
    let (guarded, peers, has_overlays) = Default::default();
    let (members, alive) = (&parts.members, ports.alive.clone());
    let mut host = HostBuilder { ports, containers, members, table, alive, guarded, peers, has_overlays, namespace };
    for (id, network) in &cx.assignment.networks {
        let is_used = cx.on(*id).next().is_some();
        let is_routed = match &network.kind {
            NetworkKind::Overlay { vni, .. } if is_used => overlay::on_host(cx, *id, network, *vni, &mut host),
            NetworkKind::Bridge(options) => bridge::on_host(cx, *id, network, options, &mut host),
            NetworkKind::Macvlan { parent, .. } if is_used => macvlan::on_host(cx, network, parent, &mut host),
            NetworkKind::Overlay { .. } | NetworkKind::Macvlan { .. } => false,
        };
        if is_routed && !network.internal {
            host.set(names::forwarding_v4(link_of(*id, network).as_str()), "1");
            host.namespace.forwards.v4 |= is_used;
            host.namespace.forwards.v6 |= is_used && has_v6(network);
        }
    }
    guard_routes(cx, &mut host);
    if let Some(mesh) = &cx.mesh {
        mesh.on_host(cx, &mut host);
    }
    host.peers.extend(cx.trial().into_iter().flatten().map(|vtep| (*vtep, Vni::TRIAL)));
    host.namespace.routing.extend(barriers(cx));
    host.namespace.forwards.v4 |= ports.forwards.v4;
    host.namespace.forwards.v6 |= ports.forwards.v6;
    host.namespace.mesh_ports = ports.forwarded.clone();
    if !ports.host.is_empty() || !ports.ingress.is_empty() {
        follow_source_tables(cx, &mut host);
        host.table.admission = cx.host.admission.clone();
    }
    if cx.host.admission == Admission::ByInputRules {
        let protocols = ports.host.iter().map(|it| it.transport).chain(ports.ingress.iter().map(|it| it.transport));
        host.namespace.readmits.extend(protocols);
    }
    if !host.namespace.mesh_ports.is_empty() {
        let others = cx.assignment.ingress.values().flat_map(|row| &row.hosts).filter(|(on, _)| **on != cx.node.id);
        host.namespace.forwards.v6 |= cx.mesh.is_some() && others.filter_map(|(_, it)| it.mesh).any(|it| it.has_v6);
        host.namespace.forwards.v4 |= cx.host.vtep.is_ipv4();
        host.namespace.forwards.v6 |= cx.host.vtep.is_ipv6();
    }
    let HostBuilder { mut table, alive, guarded, peers, has_overlays, mut namespace, .. } = host;
    if has_overlays || table != nft::HostRules::default() || !alive.is_empty() {
        table.keeps_idle = cx.host.keeps_idle;
        if table.keeps_idle {
            namespace.tables.insert(nft::Family::Idle, nft::idle().into());
        }
        let (port, is_tunnelled) = (cx.node.data_path_port, cx.node.tunnel.encrypts());
        let untracked = (has_overlays && cx.host.is_unfiltered && !is_tunnelled).then(|| cx.local_address());
        let tunnel_from = (has_overlays && is_tunnelled).then(|| cx.local_address());
        table.vxlan = Some(nft::Vxlan { port, peers, overlays: has_overlays, untracked, tunnel_from });
        parts.host.evict_unused();
        let mut table = parts.host.get((), table, |table| nft::host(table).into());
        table.flows.alive = alive;
        namespace.tables.insert(nft::Family::Inet, table);
    }
    namespace.tables.extend(parts.guards.table(Ns::Host, &guarded).map(|table| (nft::Family::Bridge, table.into())));
    namespace
}

/// The mesh's barriers do not wait for its link, because a proxy may send before the link exists.
fn barriers(cx: &Context<'_>) -> impl Iterator<Item = Routing> {
    // A barrier would hide the other hosts from a host whose own network uses the block.
    let is_needed = |ip: &nft::Ip| cx.node.mesh.is_some() && !mesh::block(*ip, false).contains(&cx.local_address());
    let needed = nft::Ip::BOTH.into_iter().filter(is_needed).flat_map(mesh::used_blocks);
    needed.map(Routing::Blackhole).chain(cx.node.barriers.iter().copied().map(Routing::Unreachable))
}

/// Keeps the addresses of the networks' links in the main table, and adds the [`hold`] if this host answers through the tunnel.
fn guard_routes(cx: &Context<'_>, host: &mut HostBuilder<'_>) {
    let holds = cx.node.tunnel.encrypts() && cx.mesh.as_ref().is_some_and(|mesh| mesh.serves());
    let OtherRouting { priority, has_rules, has_late_local, .. } = cx.host.routing;
    if has_late_local || !(holds || has_rules) {
        return;
    }
    // A bridge without containers must not take its subnet from a VPN.
    let masters = BTreeSet::from_iter(host.namespace.links.values().filter_map(|link| link.master.as_ref()));
    let is_used = |name: &LinkName, link: &Link| link.kind != LinkKind::Bridge || masters.contains(name);
    let routed = host.namespace.links.iter().filter(|(name, link)| !link.addresses.is_empty() && is_used(name, link));
    let (links, addresses): (Vec<_>, Vec<_>) =
        routed.map(|(name, link)| (name.clone(), link.addresses.clone())).unzip();
    let block = |own: IpNet| Transit::used_blocks().into_iter().find(|it| it.contains(&own)).unwrap_or(own);
    let blocks = addresses.into_iter().flatten().filter(|own| *own != names::link_local_gateway()).map(block);
    // Each rule costs time for every packet that the host routes.
    for block in IpNet::aggregate(&blocks.collect()) {
        if holds && block.addr().is_ipv4() && !block.contains(&cx.local_address()) {
            host.namespace.routing.extend(hold::of_block(block, priority));
            host.table.held.get_or_insert_default().insert(block);
            // For packets with another program's mark, which are not hidden.
            host.namespace.routing.extend(has_rules.then_some(Routing::Confining(block, Lookups::All, priority + 2)));
        } else if has_rules {
            host.namespace.routing.insert(Routing::Confining(block, Lookups::All, priority));
        }
    }
    for link in links.into_iter().filter(|_| holds) {
        for (setting, value) in hold::SYSCTLS {
            host.set(format!("net/ipv4/conf/{link}/{setting}"), value);
        }
        host.table.held.get_or_insert_default();
        host.namespace.routing.insert(hold::of_link(link, priority));
    }
}

/// A host that has an address on an overlay gets its link there only with the first container that is wired.
fn out_of_reach(cx: &Context<'_>) -> BTreeSet<IpNet> {
    let is_unwired = |id: NetworkId| cx.assignment.host_endpoint(id).is_some() && cx.on(id).next().is_none();
    let unwired = cx.assignment.networks.iter().filter(|(id, _)| is_unwired(**id)).flat_map(|(_, it)| &it.subnets);
    unwired.map(|subnet| subnet.net).chain(cx.node.out_of_reach.iter().copied()).collect()
}

/// Routes the answers of published ports as the host routes its own ([`crate::routing::others`]).
fn follow_source_tables(cx: &Context<'_>, host: &mut HostBuilder<'_>) {
    if cx.host.routing.source_tables.is_empty() {
        return;
    }
    host.table.source_tables.clone_from(&cx.host.routing.source_tables);
    host.table.transits.extend(Transit::pools());
    host.namespace.routing.extend(cx.host.routing.rules());
    // Such a table has no route back to a container, so a strict check would drop the marked answers.
    for link in &host.ports.loopback {
        host.set(format!("net/ipv4/conf/{link}/rp_filter"), "2");
    }
}
