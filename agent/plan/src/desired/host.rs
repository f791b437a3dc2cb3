//! The host's own namespace: what each network adds to it, and its tables.

use shoal_common::{WorkloadId, assignment::NetworkKind};
use std::collections::BTreeMap;

use super::{
    Context, Parts, bridge, has_v6, link_of, macvlan,
    on_host::{ContainerParts, HostBuilder},
    overlay,
    ports::Ports,
};
use crate::{names, nft, ns::Ns, world::Namespace};

pub(super) fn namespace(
    cx: &Context<'_>,
    ports: &Ports,
    containers: &BTreeMap<WorkloadId, ContainerParts>,
    parts: &mut Parts,
) -> Namespace {
    let table = nft::HostRules {
        ports: ports.host.clone(),
        detours: ports.detours.clone(),
        ingress: ports.ingress.clone(),
        alive: ports.alive.clone(),
        loopback: ports.loopback.iter().map(ToString::to_string).collect(),
        ..nft::HostRules::default()
    };
    let namespace = Namespace { loopback_up: true, ..Namespace::default() };
    let (guarded, peers, has_overlays) = Default::default();
    let members = &parts.members;
    let mut host = HostBuilder { ports, containers, members, table, guarded, peers, has_overlays, namespace };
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
    if let Some(mesh) = &cx.mesh {
        mesh.on_host(cx, &mut host);
    }
    for to in ports.ingress.iter().filter(|port| port.elsewhere).flat_map(|port| &port.to) {
        host.namespace.forwards.v4 |= to.is_ipv4();
        host.namespace.forwards.v6 |= to.is_ipv6();
    }
    // Keep forwarding while other hosts are listed, even if they get no new connections: earlier ones may still go
    // there.
    let elsewhere = cx.assignment.ingress.values().filter(|ingress| ingress.hosts.keys().any(|on| *on != cx.node.id));
    let forwarded =
        elsewhere.flat_map(|ingress| ingress.all_ports()).filter(|p| !p.host_ip().is_some_and(|ip| ip.is_loopback()));
    host.namespace.mesh_ports = forwarded.map(|port| (port.protocol, port.port)).collect();
    if !host.namespace.mesh_ports.is_empty() {
        let others = cx.assignment.ingress.values().flat_map(|row| &row.hosts).filter(|(on, _)| **on != cx.node.id);
        host.namespace.forwards.v6 |= cx.mesh.is_some() && others.filter_map(|(_, it)| it.mesh).any(|it| it.has_v6);
        host.namespace.forwards.v4 |= cx.host.vtep.is_ipv4();
        host.namespace.forwards.v6 |= cx.host.vtep.is_ipv6();
    }
    let HostBuilder { mut table, guarded, peers, has_overlays, mut namespace, .. } = host;
    if has_overlays || table != nft::HostRules::default() {
        table.keeps_idle = cx.host.keeps_idle;
        if table.keeps_idle {
            namespace.tables.insert(nft::Family::Idle, nft::idle().into());
        }
        let untracked = (has_overlays && cx.host.is_unfiltered).then(|| cx.local_address());
        table.vxlan = Some(nft::Vxlan { port: cx.node.data_path_port, peers, overlays: has_overlays, untracked });
        parts.host.evict_unused();
        let table = parts.host.get((), table, |table| nft::host(table).into());
        namespace.tables.insert(nft::Family::Inet, table);
    }
    namespace.tables.extend(parts.guards.table(Ns::Host, &guarded).map(|table| (nft::Family::Bridge, table.into())));
    namespace
}
