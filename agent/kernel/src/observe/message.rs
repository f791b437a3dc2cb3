//! Reads the kernel's messages about links, addresses, neighbours and routes.

use ipnet::IpNet;
use rtnetlink::packet_route::{
    AddressFamily,
    link::{
        InfoBridgePort, InfoData, InfoKind, InfoMacVlan, InfoPortData, InfoVlan, InfoVxlan, LinkAttribute, LinkFlags,
        LinkInfo, LinkMessage, MacVlanMode,
    },
    neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState},
    route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType},
};
use shoal_common::{LinkName, MacAddr, Mtu, network::MacvlanMode};
use shoal_plan::{Fdb, Link, LinkKind, LinkRecord, Neighbour, Ns, PortFlags, Route};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::netlink::route;

/// The index of a link's other end or parent, and the ID of the namespace that it is in.
pub(super) fn number(message: &LinkMessage) -> Option<(u32, Option<i32>)> {
    let (mut peer, mut ns) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::Link(index) => peer = Some(*index),
            LinkAttribute::LinkNetNsId(id) => ns = Some(*id),
            _ => {}
        }
    }
    peer.map(|peer| (peer, ns))
}

/// The ID of the namespace that a link's socket or other end is in. `None` if it is the link's own.
pub(super) fn other_namespace(message: &LinkMessage) -> Option<i32> {
    message.attributes.iter().find_map(|a| if let LinkAttribute::LinkNetNsId(id) = a { Some(*id) } else { None })
}

pub(super) fn macvlan_mode(message: &LinkMessage) -> Option<MacvlanMode> {
    let infos = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::LinkInfo(infos) => Some(infos),
        _ => None,
    })?;
    let data = infos.iter().find_map(|info| match info {
        LinkInfo::Data(InfoData::MacVlan(data)) => Some(data),
        _ => None,
    })?;
    data.iter().find_map(|datum| match datum {
        InfoMacVlan::Mode(MacVlanMode::Bridge) => Some(MacvlanMode::Bridge),
        InfoMacVlan::Mode(MacVlanMode::Private) => Some(MacvlanMode::Private),
        InfoMacVlan::Mode(MacVlanMode::Vepa) => Some(MacvlanMode::Vepa),
        InfoMacVlan::Mode(MacVlanMode::Passthrough) => Some(MacvlanMode::Passthru),
        _ => None,
    })
}

pub(super) fn link_of(message: &LinkMessage, name: impl Fn(u32) -> Option<LinkName>) -> Link {
    // The fallback stands for an MTU that `Mtu` cannot express. No link of ours is planned with this value.
    let mut link = Link::new(LinkKind::Other("physical".to_owned()), Mtu::try_from(65_535).unwrap_or(Mtu::MIN));
    link.up = message.header.flags.contains(LinkFlags::Up);
    link.marked = route::is_marked(message);
    let parent = number(message).filter(|(_, ns)| ns.is_none()).and_then(|(index, _)| name(index));
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::Address(bytes) => link.mac = mac(bytes),
            LinkAttribute::Mtu(mtu) => link.mtu = Mtu::try_from(*mtu).unwrap_or(link.mtu),
            LinkAttribute::IfAlias(alias) => link.record = LinkRecord::of_alias(alias),
            LinkAttribute::Controller(index) => link.master = name(*index),
            LinkAttribute::LinkInfo(infos) => info(infos, parent.clone(), &mut link),
            _ => {}
        }
    }
    link
}

/// Reads the kind of a link. `parent` is the lower link, if it is in the same namespace.
pub(super) fn info(infos: &[LinkInfo], parent: Option<LinkName>, link: &mut Link) {
    for info in infos {
        match info {
            LinkInfo::Kind(InfoKind::Bridge) => link.kind = LinkKind::Bridge,
            LinkInfo::Kind(InfoKind::Veth) => link.kind = LinkKind::Veth { peer: None },
            LinkInfo::Kind(kind) => link.kind = LinkKind::Other(kind.to_string()),
            LinkInfo::Data(InfoData::Vxlan(data)) => link.kind = vxlan(data),
            LinkInfo::Data(InfoData::Vlan(data)) => {
                let id = data.iter().find_map(|d| if let InfoVlan::Id(id) = d { Some(*id) } else { None });
                if let (Some(id), Some(parent)) = (id, parent.clone()) {
                    link.kind = LinkKind::Vlan { parent, id };
                }
            }
            LinkInfo::PortData(InfoPortData::BridgePort(data)) => link.port = port(data),
            _ => {}
        }
    }
}

/// The kind of a vxlan link. It is `LinkKind::Other` if the link's settings differ from ours.
pub(super) fn vxlan(data: &[InfoVxlan]) -> LinkKind {
    let (mut vni, mut local, mut at, mut told) = (None, None, 0, [false; 2]);
    for datum in data {
        match datum {
            InfoVxlan::Id(id) => vni = (*id).try_into().ok(),
            InfoVxlan::Local(ip) => local = Some(IpAddr::V4(*ip)),
            InfoVxlan::Local6(ip) => local = Some(IpAddr::V6(*ip)),
            InfoVxlan::Port(port) => at = *port,
            InfoVxlan::Learning(learning) => told[0] = !learning,
            InfoVxlan::Proxy(proxy) => told[1] = *proxy,
            _ => {}
        }
    }
    match (vni, local, told) {
        (Some(vni), Some(local), [true, true]) => LinkKind::Vxlan { vni, local, port: at, through: Ns::Host },
        (_, _, _) => LinkKind::Other(InfoKind::Vxlan.to_string()),
    }
}

pub(super) fn port(data: &[InfoBridgePort]) -> PortFlags {
    let mut flags = PortFlags::default();
    for datum in data {
        match datum {
            InfoBridgePort::HairpinMode(on) => flags.hairpin = *on,
            InfoBridgePort::Learning(on) => flags.learning = *on,
            InfoBridgePort::UnicastFlood(on) => flags.flood = *on,
            InfoBridgePort::MulticastFlood(on) => flags.mcast_flood = *on,
            _ => {}
        }
    }
    flags
}

pub(super) fn mac(bytes: &[u8]) -> Option<MacAddr> {
    bytes.try_into().ok().map(MacAddr)
}

/// Stores a forwarding entry or neighbour if it was configured, not learned.
pub(super) fn note(entry: &NeighbourMessage, link: &mut Link) {
    let (mut to, mut at, mut bridge) = (None, None, false);
    for attribute in &entry.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => to = Some(IpAddr::V4(*ip)),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => to = Some(IpAddr::V6(*ip)),
            // Forwarding entries have the family AF_BRIDGE, which does not tell the family of the address.
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => to = ip(bytes),
            NeighbourAttribute::LinkLayerAddress(bytes) => at = mac(bytes),
            NeighbourAttribute::Controller(_) => bridge = true,
            _ => {}
        }
    }
    let Some(mac) = at else { return };
    let permanent = entry.header.state == NeighbourState::Permanent;
    match (entry.header.family, to) {
        (AddressFamily::Bridge, Some(dst)) if !bridge => drop(link.fdb.insert(Fdb { mac, dst })),
        // The kernel reports `static` entries as NOARP. PERMANENT entries are the ports' own addresses.
        (AddressFamily::Bridge, None) if bridge && entry.header.state == NeighbourState::NoArp => {
            link.bridge_fdb.insert(mac);
        }
        (AddressFamily::Inet | AddressFamily::Inet6, Some(ip)) if permanent => {
            link.neighbours.insert(Neighbour { ip, mac });
        }
        (_, _) => {}
    }
}

pub(super) fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
    four.or_else(|| <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from))
}

/// A unicast route of the main table over one of our links, unless the kernel created it itself.
pub(super) fn route_of(message: &RouteMessage, name: impl Fn(u32) -> Option<LinkName>) -> Option<Route> {
    let header = &message.header;
    if header.table != RouteHeader::RT_TABLE_MAIN || header.kind != RouteType::Unicast {
        return None;
    }
    let any = match header.address_family {
        AddressFamily::Inet => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        _ => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let (mut to, mut via, mut link) = (any, None, None);
    let address = |address: &RouteAddress| match address {
        RouteAddress::Inet(ip) => Some(IpAddr::V4(*ip)),
        RouteAddress::Inet6(ip) => Some(IpAddr::V6(*ip)),
        _ => None,
    };
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(ip) => to = address(ip)?,
            RouteAttribute::Gateway(ip) => via = address(ip),
            RouteAttribute::Oif(index) => link = name(*index),
            _ => {}
        }
    }
    let is_automatic =
        matches!(header.protocol, RouteProtocol::Kernel | RouteProtocol::Ra | RouteProtocol::IcmpRedirect);
    let is_link_local = matches!(to, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let link = link.filter(|link| !is_automatic || (shoal_plan::names::is_host_access(link) && !is_link_local))?;
    Some(Route { to: IpNet::new(to, header.destination_prefix_length).ok()?, via, link })
}
