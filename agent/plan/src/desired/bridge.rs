//! Bridge networks: each has a bridge in the host's namespace, with a port for each container.

use shoal_common::{
    LinkName, Name, NetworkId, WorkloadId, assignment::NetworkAssignment, network::BridgeOptions, owner::Owner,
    task::Endpoint,
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Context, gateway_mac, gateways, guarded_port, has_v6, on_host::HostBuilder, ports::Ports};
use crate::{
    names,
    nft::{self, Backend},
    ns::Ns,
    world::{Link, LinkKind},
};

/// The container's end of the veth pair.
pub(super) fn end(id: WorkloadId, endpoint: &Endpoint) -> LinkKind {
    LinkKind::Veth { peer: Some((Ns::Host, names::host_port(id, endpoint.link))) }
}

/// The host's end of the veth pair, which is a port of the bridge.
pub(super) fn port(
    cx: &Context<'_>,
    id: WorkloadId,
    endpoint: &Endpoint,
    network: &NetworkAssignment,
    options: &BridgeOptions,
) -> (LinkName, Link) {
    let link =
        Link::port(cx.to(id, endpoint), cx.mtu(network), names::bridge_of(endpoint.network, options), endpoint.mac);
    (names::host_port(id, endpoint.link), link)
}

/// Adds the bridge to the host. Returns whether the host routes for the network.
pub(super) fn on_host(
    cx: &Context<'_>,
    id: NetworkId,
    network: &NetworkAssignment,
    options: &BridgeOptions,
    host: &mut HostBuilder<'_>,
) -> bool {
    let name = names::bridge_of(id, options);
    // If the host accepted router advertisements here, a container could become its router.
    host.set(format!("net/ipv6/conf/{name}/accept_ra"), "0");
    if has_v6(network) {
        host.set(format!("net/ipv6/conf/{name}/disable_ipv6"), "0");
        // While a link-local address is checked for duplicates, the bridge cannot resolve neighbours.
        host.set(format!("net/ipv6/conf/{name}/accept_dad"), "0");
    }
    // This setting also lets containers send to 127.0.0.1 of their host. The host's table blocks that.
    let loopback = if host.ports.loopback.contains(&name) { "1" } else { "0" };
    host.set(format!("net/ipv4/conf/{name}/route_localnet"), loopback);
    let endpoints = cx.endpoints(id);
    let team_of = |id: WorkloadId| Owner::team(endpoints.get(&id).filter(|_| options.is_default)?.owner.as_ref());
    let mut teams: BTreeMap<Option<&Name>, nft::Addresses> = BTreeMap::new();
    if options.is_default && endpoints.keys().any(|id| team_of(*id).is_some()) {
        cx.on(id).for_each(|(id, endpoint)| teams.entry(team_of(id)).or_default().extend(endpoint.addresses()));
    }
    let are_apart = teams.len() > 1;
    host.table.bridges.insert(
        name.to_string(),
        nft::Bridge {
            subnets: network.subnets.iter().map(|s| s.net).collect(),
            internal: network.internal,
            icc: options.icc,
            masquerade: options.masquerade,
            teams: teams.into_values().filter(|_| are_apart).collect(),
        },
    );
    host.table.kept_from_link_local.extend(cx.kept_from_link_local(id));
    for (task, endpoint) in cx.on(id) {
        // Other programs may forward connections to a container too, so do not delete its tracked connections.
        let ips = endpoint.addresses();
        host.alive.extend(ips.map(|ip| Backend { ip, port: None }));
        let port = host.containers.get(&task).and_then(|container| container.host_ports.get(&endpoint.link));
        let Some((port, link)) = port else { continue };
        let published = if options.icc && !are_apart { published(host.ports, endpoint) } else { BTreeSet::new() };
        let guard = guarded_port(port, endpoint, network);
        host.guarded.push(nft::Port { alone: !options.icc, team: team_of(task).cloned(), published, ..guard });
        host.add(port.clone(), link.clone());
    }
    host.add(name, link(cx, network, options));
    true
}

/// The ports of a container that are published on this host.
fn published(ports: &Ports, endpoint: &Endpoint) -> BTreeSet<(nft::Protocol, u16)> {
    endpoint.addresses().filter_map(|ip| ports.targets.get(&ip)).flatten().copied().collect()
}

fn link(cx: &Context<'_>, network: &NetworkAssignment, options: &BridgeOptions) -> Link {
    let mut bridge = Link::new(LinkKind::Bridge, cx.mtu(network));
    bridge.marked = true;
    bridge.mac = gateway_mac(network);
    bridge.addresses = gateways(network).collect();
    if options.is_default && has_v6(network) {
        bridge.addresses.insert(names::link_local_gateway());
    }
    bridge
}
