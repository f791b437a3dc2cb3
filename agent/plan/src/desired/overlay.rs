//! Overlay networks. Each has a sandbox on this host: a namespace with a bridge, a VXLAN link, the VIPs, and a port for
//! each container.

use ipnet::IpNet;
use shoal_common::{
    NetworkId, NodeId, ServiceId, Vni, WorkloadId,
    assignment::{Endpoints, NetworkAssignment, NetworkKind},
    policy::PolicyMode,
    service::EndpointMode,
    task::Endpoint,
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use super::{
    Context, Guards, address, default_route, gateway_mac, gateways, guarded_port, has_v6, members::Members,
    on_host::HostBuilder, policy::Rules, ports::Ports, sysctls,
};
use crate::{
    names, nft,
    ns::Ns,
    routing::Routing,
    shared::Shared,
    transit::Transit,
    world::{Link, LinkKind, Namespace, Neighbour, PortFlags},
};

/// What the sandbox of a network is computed from, besides the network itself.
#[derive(Debug, PartialEq)]
pub(super) struct Inputs {
    id: NetworkId,
    /// The network's endpoints on all hosts.
    endpoints: Endpoints,
    /// The network's endpoints on this host.
    here: Vec<(WorkloadId, Endpoint)>,
    /// The endpoint of this host itself.
    host: Option<Endpoint>,
    vips: Vec<(ServiceId, Option<Ipv4Addr>, Option<Ipv6Addr>)>,
    ports: Shared<Vec<nft::Publication>>,
    routed: BTreeSet<SocketAddr>,
    kept_from_link_local: nft::Addresses,
    /// The policy's rules. `None` unless the network enforces them.
    rules: Option<Rules>,
}

impl Inputs {
    pub(super) fn of(cx: &Context<'_>, id: NetworkId, ports: &Ports) -> Self {
        let services = cx.assignment.services.range((id, ServiceId(0))..=(id, ServiceId(u64::MAX)));
        let vips = services.filter(|(_, s)| s.mode == EndpointMode::Vip);
        Self {
            id,
            endpoints: cx.endpoints(id),
            here: cx.on(id).map(|(task, endpoint)| (task, endpoint.clone())).collect(),
            host: cx.assignment.host_endpoint(id).cloned(),
            vips: vips.map(|((_, service), s)| (*service, s.vip4, s.vip6)).collect(),
            ports: ports.sandboxes.get(&id).cloned().unwrap_or_default(),
            routed: ports.routed.get(&id).cloned().unwrap_or_default(),
            kept_from_link_local: cx.kept_from_link_local(id),
            rules: cx.network(id).filter(|it| it.policy == PolicyMode::Enforce).map(|_| Rules::of(cx, id)),
        }
    }

    pub(super) fn follow(&self, members: &mut Members, own: NodeId) {
        members.follow(&self.endpoints, self.vips.iter().map(|(service, ..)| *service).collect(), own);
    }

    /// Each VIP with the addresses of the healthy tasks behind it.
    fn vips(&self, members: &Members) -> Vec<nft::Vip> {
        let vip = |service: ServiceId, ip: IpAddr| nft::Vip {
            ip,
            chain: format!("svc{}_{}", service.0, if ip.is_ipv4() { 4 } else { 6 }),
            backends: members.backends(service, ip.is_ipv4()),
        };
        let both = |(service, v4, v6): &(ServiceId, Option<Ipv4Addr>, Option<Ipv6Addr>)| {
            let service = *service;
            v4.map(IpAddr::V4).into_iter().chain(v6.map(IpAddr::V6)).map(move |ip| vip(service, ip))
        };
        self.vips.iter().flat_map(both).collect()
    }
}

/// The container's end of the veth pair.
pub(super) fn end(id: WorkloadId, endpoint: &Endpoint) -> LinkKind {
    LinkKind::Veth { peer: Some((Ns::Sandbox(endpoint.network), names::port(id))) }
}

/// Adds the host's end of the sandbox's uplink. Returns whether the host routes for the network.
pub(super) fn on_host(
    cx: &Context<'_>,
    id: NetworkId,
    network: &NetworkAssignment,
    vni: Vni,
    host: &mut HostBuilder<'_>,
) -> bool {
    host.has_overlays = true;
    // An encrypted network arrives through a tunnel, so the host accepts none of its VXLAN packets directly.
    if !is_encrypted(network) {
        host.peers.extend(host.members.get(&id).into_iter().flat_map(Members::hosts).map(|vtep| (vtep, vni)));
    }
    if !network.internal {
        let kind = LinkKind::Veth { peer: Some((Ns::Sandbox(id), names::uplink())) };
        let mut link = Link::new(kind, cx.mtu(network));
        let pair = Transit::of(vni);
        link.addresses = pair.host_addresses();
        link.mac = Some(pair.host_mac());
        let name = names::host_uplink(vni);
        if host.ports.loopback.contains(&name) {
            host.set(format!("net/ipv4/conf/{name}/route_localnet"), "1");
        }
        let has_ports = host.ports.sandboxes.contains_key(&id);
        // While a link-local address is checked for duplicates, the host cannot resolve the sandbox.
        if has_ports || has_v6(network) {
            host.set(format!("net/ipv6/conf/{name}/accept_dad"), "0");
        }
        // The link always has an IPv6 address, and inherits this setting from a host on which IPv6 is off.
        host.set(format!("net/ipv6/conf/{name}/disable_ipv6"), "0");
        if !cx.assignment.containers.is_empty() || !cx.assignment.guests.is_empty() || has_ports {
            host.table.transits.extend(Transit::pools());
        }
        host.add(name, link);
    }
    if let Some(endpoint) = cx.assignment.host_endpoint(id) {
        access(cx, endpoint, network, vni, host);
    }
    true
}

/// Adds the host's own link on the overlay.
fn access(cx: &Context<'_>, own: &Endpoint, network: &NetworkAssignment, vni: Vni, host: &mut HostBuilder<'_>) {
    let kind = LinkKind::Veth { peer: Some((Ns::Sandbox(own.network), names::access_port())) };
    let (name, mut link) = (names::host_access(vni), Link::new(kind, cx.mtu(network)));
    link.mac = Some(own.mac);
    link.addresses = network.subnets.iter().filter_map(|subnet| address(own, subnet)).collect();
    // The answers to what other programs have translated arrive here.
    host.set(names::forwarding_v4(name.as_str()), "1");
    host.set(names::accept_ra(name.as_str()), "0");
    host.set(format!("net/ipv6/conf/{name}/accept_dad"), "0");
    host.set(format!("net/ipv6/conf/{name}/disable_ipv6"), if own.v6.is_some() { "0" } else { "1" });
    // The kernel adds these routes with the addresses, but does not bring back one that was deleted.
    host.namespace.routes.extend(link.addresses.iter().map(|it| crate::world::Route {
        to: it.trunc(),
        via: None,
        link: name.clone(),
    }));
    host.table.has_access = true;
    host.add(name, link);
}

fn is_encrypted(network: &NetworkAssignment) -> bool {
    matches!(network.kind, NetworkKind::Overlay { encrypted: true, .. })
}

pub(super) fn namespace(
    cx: &Context<'_>,
    network: &NetworkAssignment,
    vni: Vni,
    inputs: &Inputs,
    members: &mut Members,
    guards: &mut Guards,
) -> Namespace {
    let mtu = cx.mtu(network);
    let mut ns = Namespace { loopback_up: true, ..Namespace::default() };
    let half_closed = nft::HALF_CLOSED.as_secs().to_string();
    // VIPs and policies need conntrack, even for frames that only cross the bridge.
    let is_tracked = !inputs.vips.is_empty() || !network.policy.is_open();
    let tracks = if is_tracked { "1" } else { "0" };
    ns.sysctls = sysctls([
        ("net/ipv4/ip_forward", "1"),
        ("net/ipv6/conf/all/forwarding", "1"),
        (names::BRIDGE_FILTERS_V4, tracks),
        (names::BRIDGE_FILTERS_V6, tracks),
        ("net/ipv4/conf/all/send_redirects", "0"),
        ("net/ipv4/conf/default/send_redirects", "0"),
        // A new namespace may inherit these settings from a host on which IPv6 is off.
        ("net/ipv6/conf/all/disable_ipv6", "0"),
        ("net/ipv6/conf/default/disable_ipv6", "0"),
        (names::CLOSE_WAIT, half_closed.as_str()),
        // The managers assign each address only once. Duplicate address detection would only delay IPv6.
        ("net/ipv6/conf/all/accept_dad", "0"),
        ("net/ipv6/conf/default/accept_dad", "0"),
    ]);
    let vips = inputs.vips(members);

    let mut bridge = Link::new(LinkKind::Bridge, mtu);
    bridge.mac = gateway_mac(network);
    bridge.addresses = gateways(network).chain(vips.iter().map(|vip| IpNet::from(vip.ip))).collect();
    ns.links.insert(names::bridge(), bridge.into());

    let (through, local) =
        if is_encrypted(network) { (Ns::Tunnel, cx.host.vtep) } else { (Ns::Host, cx.local_address()) };
    let kind = LinkKind::Vxlan { vni, local, port: cx.node.data_path_port, through };
    let mut vxlan = Link::new(kind, mtu);
    vxlan.master = Some(names::bridge());
    // All entries come from the assignment, so nothing is learned. Broadcast and multicast still go to the link,
    // because it answers ARP and ND from its own neighbour entries. It has no entry that would send them to other
    // hosts.
    vxlan.port = PortFlags { learning: false, flood: false, ..PortFlags::default() };
    (vxlan.fdb, vxlan.bridge_fdb) = (members.fdb.clone(), members.macs.clone());
    vxlan.neighbours = members.neighbours.clone();
    ns.links.insert(names::vxlan(), vxlan.into());

    let mut guarded = Vec::new();
    for (task, endpoint) in &inputs.here {
        let port = names::port(*task);
        guarded.push(guarded_port(&port, endpoint, network));
        ns.links.insert(port, Link::port(cx.to(*task, endpoint), mtu, names::bridge(), endpoint.mac).into());
    }
    if let Some(own) = &inputs.host {
        let (port, kind) = (names::access_port(), LinkKind::Veth { peer: Some((Ns::Host, names::host_access(vni))) });
        guarded.push(guarded_port(&port, own, network));
        ns.links.insert(port, Link::port(kind, mtu, names::bridge(), own.mac).into());
    }

    if !network.internal {
        let pair = Transit::of(vni);
        let mut uplink = Link::new(LinkKind::Veth { peer: Some((Ns::Host, names::host_uplink(vni))) }, mtu);
        uplink.addresses = pair.sandbox_addresses();
        // Pin the host's MAC address. Otherwise the sandbox would use a stale one for half a minute after it has
        // changed.
        let host = |ip| Neighbour { ip, mac: pair.host_mac() };
        uplink.neighbours = [host(pair.host4.into()), host(pair.host6.into())].into_iter().collect();
        ns.links.insert(names::uplink(), uplink.into());
        ns.tables.extend(cx.host.rewrites.then(|| (nft::Family::Hops, nft::hops())));
        ns.routes = [default_route(IpAddr::V4(pair.host4), names::uplink())].into();
        if has_v6(network) {
            ns.routes.insert(default_route(IpAddr::V6(pair.host6), names::uplink()));
        }
    }
    let host_behind = |gateway: IpAddr| {
        let pair = Transit::of(vni);
        (!network.internal).then(|| if gateway.is_ipv4() { pair.host4.into() } else { pair.host6.into() })
    };
    let sandbox = nft::Sandbox {
        vips,
        leads: members.leads.clone(),
        here: inputs.here.iter().flat_map(|(_, endpoint)| endpoint.addresses()).collect(),
        ports: inputs.ports.to_vec(),
        kept_from_link_local: inputs.kept_from_link_local.clone(),
        routed: routed(&Transit::of(vni), inputs),
        gateways: network.subnets.iter().map(|it| (it.gateway, host_behind(it.gateway))).collect(),
        masquerade: !network.internal,
        pools: network.subnets.iter().map(|s| s.net).collect(),
        alive: members.alive.clone(),
    };
    let chains = &mut members.chains;
    chains.evict_unused();
    let chain = |name: String, these: &Shared<nft::Addresses>| {
        chains.get(name.clone(), these.clone(), |these| nft::one_of(name, these).into())
    };
    let table = nft::sandbox(&sandbox, chain);
    ns.tables.insert(nft::Family::Inet, table.into());
    let mut ports = guards.table(Ns::Sandbox(inputs.id), &guarded);
    if let Some(rules) = &inputs.rules {
        ns.tables
            .insert(nft::Family::Policy, rules.table(&inputs.endpoints, &inputs.here, &mut members.permits).into());
        ports = ports.as_ref().map(nft::only_ip);
    }
    if let Some(gateway) = gateway_mac(network).filter(|_| is_tracked && has_v6(network) && !network.internal) {
        ports = ports.map(|ports| nft::narrowing(&ports, gateway, &sandbox.pools));
        ns.routing =
            [Routing::Narrow(Transit::of(vni).host6.into()), Routing::Returning(nft::Ip::V6, Routing::RETURNING)]
                .into();
    }
    ns.tables.extend(ports.map(|table| (nft::Family::Bridge, table.into())));
    ns
}

fn routed(pair: &Transit, inputs: &Inputs) -> Vec<(IpAddr, BTreeSet<SocketAddr>)> {
    let (v4, v6) = inputs.routed.iter().partition(|to| to.is_ipv4());
    let mut both: Vec<(_, BTreeSet<_>)> = vec![(pair.host4.into(), v4), (pair.host6.into(), v6)];
    both.retain(|(_, to)| !to.is_empty());
    both
}
