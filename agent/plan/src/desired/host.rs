//! The host's own namespace: what each network adds to it, and its tables.

use shoal_common::{WorkloadId, assignment::NetworkKind};
use std::collections::BTreeMap;

use super::{
    Cut, Parts, bridge, has_v6, link_of, macvlan,
    on_host::{Host, Wired},
    overlay,
    ports::Ports,
};
use crate::{names, nft, ns::Ns, world::Namespace};

pub(super) fn namespace(
    cut: &Cut<'_>,
    ports: &Ports,
    containers: &BTreeMap<WorkloadId, Wired>,
    parts: &mut Parts,
) -> Namespace {
    let table = nft::Host {
        ports: ports.host.clone(),
        detours: ports.detours.clone(),
        ingress: ports.ingress.clone(),
        alive: ports.alive.clone(),
        loopback: ports.loopback.iter().map(ToString::to_string).collect(),
        ..nft::Host::default()
    };
    let namespace = Namespace { loopback_up: true, ..Namespace::default() };
    let (guarded, peers, has_overlays) = Default::default();
    let members = &parts.members;
    let mut host = Host { ports, containers, members, table, guarded, peers, has_overlays, namespace };
    for (id, network) in &cut.assignment.networks {
        let is_used = cut.on(*id).next().is_some();
        let is_routed = match &network.kind {
            NetworkKind::Overlay { vni, .. } if is_used => overlay::on_host(cut, *id, network, *vni, &mut host),
            NetworkKind::Bridge(options) => bridge::on_host(cut, *id, network, options, &mut host),
            NetworkKind::Macvlan { parent, .. } if is_used => macvlan::on_host(cut, network, parent, &mut host),
            NetworkKind::Overlay { .. } | NetworkKind::Macvlan { .. } => false,
        };
        if is_routed && !network.internal {
            host.set(names::forwarding_v4(link_of(*id, network).as_str()), "1");
            host.namespace.forwards.v4 |= is_used;
            host.namespace.forwards.v6 |= is_used && has_v6(network);
        }
    }
    if let Some(mesh) = &cut.mesh {
        mesh.on_host(cut, &mut host);
    }
    for to in ports.ingress.iter().filter(|port| port.elsewhere).flat_map(|port| &port.to) {
        host.namespace.forwards.v4 |= to.is_ipv4();
        host.namespace.forwards.v6 |= to.is_ipv6();
    }
    // Keep forwarding while other hosts are listed, even if they get no new connections: earlier ones may still go
    // there.
    let elsewhere = cut.assignment.ingress.values().filter(|ingress| ingress.hosts.keys().any(|on| *on != cut.node.id));
    let forwarded =
        elsewhere.flat_map(|ingress| &ingress.ports).filter(|p| !p.host_ip().is_some_and(|ip| ip.is_loopback()));
    host.namespace.mesh_ports = forwarded.map(|port| (port.protocol, port.port)).collect();
    if !host.namespace.mesh_ports.is_empty() {
        let others = cut.assignment.ingress.values().flat_map(|row| &row.hosts).filter(|(on, _)| **on != cut.node.id);
        host.namespace.forwards.v6 |= cut.mesh.is_some() && others.filter_map(|(_, it)| it.mesh).any(|it| it.has_v6);
        host.namespace.forwards.v4 |= cut.host.vtep.is_ipv4();
        host.namespace.forwards.v6 |= cut.host.vtep.is_ipv6();
    }
    let Host { mut table, guarded, peers, has_overlays, mut namespace, .. } = host;
    if has_overlays || table != nft::Host::default() {
        table.keeps_idle = cut.host.keeps_idle;
        if table.keeps_idle {
            namespace.tables.insert(nft::Family::Idle, nft::idle().into());
        }
        let untracked = (has_overlays && cut.host.is_unfiltered).then(|| cut.local_address());
        table.vxlan = Some(nft::Vxlan { port: cut.node.data_path_port, peers, overlays: has_overlays, untracked });
        parts.host.turn();
        let table = parts.host.get((), table, |table| nft::host(table).into());
        namespace.tables.insert(nft::Family::Inet, table);
    }
    namespace.tables.extend(parts.guards.table(Ns::Host, &guarded).map(|table| (nft::Family::Bridge, table.into())));
    namespace
}
