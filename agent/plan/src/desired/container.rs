//! The namespace of a task or a standalone container.

use shoal_common::{
    WorkloadId,
    assignment::{NetworkAssignment, NetworkKind},
    network::MacvlanMode,
    task::Endpoint,
};
use std::{collections::BTreeMap, sync::LazyLock};

use super::{Context, Settings, address, bridge, default_route, macvlan, on_host::ContainerParts, overlay, sysctls};
use crate::{
    names, nft,
    ns::Ns,
    obstacle::Obstacle,
    shared::Shared,
    world::{Link, LinkKind, Namespace, SelfManaged},
};

/// The sysctls of a container's namespace. All containers share one copy, because a host may have hundreds.
static SYSCTLS: LazyLock<Shared<BTreeMap<String, String>>> = LazyLock::new(|| {
    sysctls([
        ("net/ipv6/conf/all/disable_ipv6", "0"),
        ("net/ipv6/conf/default/disable_ipv6", "0"),
        ("net/ipv6/conf/all/accept_dad", "0"),
        ("net/ipv6/conf/default/accept_dad", "0"),
        ("net/ipv6/conf/default/accept_ra", "0"),
        // Like Docker: a process that is not root may listen at port 80 of its own namespace.
        ("net/ipv4/ip_unprivileged_port_start", "0"),
    ])
});

/// For a guest, only turn IPv6 on. The other sysctls of its namespace belong to its runtime.
static GUEST_SYSCTLS: LazyLock<Shared<BTreeMap<String, String>>> =
    LazyLock::new(|| sysctls([("net/ipv6/conf/all/disable_ipv6", "0"), ("net/ipv6/conf/default/disable_ipv6", "0")]));

pub(super) fn wired(cx: &Context<'_>, id: WorkloadId, endpoints: &[Endpoint], own: &Settings) -> ContainerParts {
    let host_port = |endpoint: &Endpoint| {
        let network = cx.network(endpoint.network)?;
        let NetworkKind::Bridge(options) = &network.kind else { return None };
        let (name, link) = bridge::port(cx, id, endpoint, network, options);
        Some((endpoint.link, (name, link.into())))
    };
    let host_ports: BTreeMap<_, _> = endpoints.iter().filter_map(host_port).collect();
    let mut namespace = namespace(cx, id, endpoints);
    if *own != Settings::default() {
        give_way(&mut namespace, own);
    }
    if !cx.host.has_ipv6 {
        let needs_it = namespace.links.iter().find(|(_, link)| link.addresses.iter().any(|it| it.addr().is_ipv6()));
        namespace.refused = needs_it.map(|(name, _)| (name.clone(), Obstacle::NoIpv6));
    }
    ContainerParts { namespace: cx.fitted(namespace), host_ports: host_ports.into() }
}

/// Leaves out of a desired namespace whatever would undo the user's own settings.
fn give_way(ns: &mut Namespace, own: &Settings) {
    if own.is_self_managed {
        ns.self_managed = Some(SelfManaged::default());
        // Images of VPN servers rely on forwarding. With Docker they inherit it from the host, and cannot set it
        // themselves.
        ns.sysctls.insert(names::IP_FORWARD.to_owned(), "1".to_owned());
    }
    ns.sysctls.retain(|path, _| !own.decides(path));
    for (_, link) in ns.links.iter_mut().filter(|(name, _)| own.is_without_ipv6(name)) {
        link.addresses.retain(|address| address.addr().is_ipv4());
    }
    ns.routes.retain(|route| route.to.addr().is_ipv4() || !own.is_without_ipv6(&route.link));
}

fn namespace(cx: &Context<'_>, id: WorkloadId, endpoints: &[Endpoint]) -> Namespace {
    let mut ns = Namespace { loopback_up: true, ..Namespace::default() };
    let is_guest = matches!(cx.ns(id), Ns::Guest(_));
    if !is_guest {
        ns.sysctls = SYSCTLS.clone();
    } else if endpoints.iter().any(|endpoint| endpoint.v6.is_some()) {
        ns.sysctls = GUEST_SYSCTLS.clone();
    }
    for endpoint in endpoints {
        if let Some(network) = cx.network(endpoint.network) {
            ns.links.insert(cx.link(id, endpoint), link(cx, id, endpoint, network).into());
        }
    }
    let ways_out = [true, false].into_iter().filter(|_| cx.may_route(id));
    let ways_out = ways_out.filter_map(|is_v4| cx.way_out(endpoints, is_v4));
    ns.routes = ways_out.map(|way| default_route(way.gateway, cx.link(id, way.endpoint))).collect();
    if !endpoints.is_empty() {
        ns.tables.insert(nft::Family::Inet, if is_guest { nft::guest() } else { nft::task(cx.host.rewrites) });
    }
    ns
}

fn link(cx: &Context<'_>, id: WorkloadId, endpoint: &Endpoint, network: &NetworkAssignment) -> Link {
    let kind = match &network.kind {
        NetworkKind::Overlay { .. } => overlay::end(id, endpoint),
        NetworkKind::Bridge(_) => bridge::end(id, endpoint),
        NetworkKind::Macvlan { parent, mode } => macvlan::end(parent, *mode),
    };
    let has_parents = matches!(kind, LinkKind::Macvlan { mode: MacvlanMode::Passthru, .. });
    let mut link = Link::new(kind, cx.mtu(network));
    // A passthru link shares its parent's MAC address, and the network may identify the host by that address. So do not
    // set one.
    link.mac = (!has_parents).then_some(endpoint.mac);
    link.addresses = network.subnets.iter().filter_map(|subnet| address(endpoint, subnet)).collect();
    link
}
