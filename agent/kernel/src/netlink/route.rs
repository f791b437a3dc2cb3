//! rtnetlink: encodes requests, and reads whole tables with `netlink-packet-route`.

use nix::errno::Errno;
use rtnetlink::{
    packet_core::{Emitable as _, NetlinkDeserializable, NetlinkHeader},
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        address::{AddressAttribute, AddressMessage},
        link::{
            InfoData, InfoKind, InfoPortKind, InfoVxlan, LinkAttribute, LinkExtMask, LinkFlags, LinkInfo, LinkMessage,
        },
        neighbour::NeighbourMessage,
        nsid::{NsIdAttribute, NsIdMessage},
        route::RouteMessage,
    },
};

use shoal_common::MacAddr;
use std::{
    net::IpAddr,
    os::fd::{AsRawFd, BorrowedFd},
};

use super::{
    Refusal, Socket,
    attr::{Message, attribute, attributes, push, request},
};

/// Encodes a request with these flags. The socket adds REQUEST and ACK.
pub(crate) fn encode(message: &RouteNetlinkMessage, flags: u16) -> Vec<u8> {
    let mut body = Vec::new();
    message.emit(&mut body).expect("names and addresses fit an attribute");
    request(message.message_type(), flags, &body)
}

/// Parses a message. Returns `None` if this version of `netlink-packet-route` cannot: then it comes from a newer
/// kernel, and is about something that is not ours.
fn decode(message: Message<'_>) -> Option<RouteNetlinkMessage> {
    let mut header = NetlinkHeader::default();
    header.message_type = message.kind;
    RouteNetlinkMessage::deserialize(&header, message.payload)
        .inspect_err(|error| tracing::debug!(%error, kind = message.kind, "cannot read a message of the kernel"))
        .ok()
}

fn table<T>(
    socket: &mut Socket,
    ask: &RouteNetlinkMessage,
    pick: impl Fn(RouteNetlinkMessage) -> Option<T>,
) -> Result<Vec<T>, Refusal> {
    let mut found = Vec::new();
    socket.dump(&encode(ask, 0), |message| found.extend(decode(message).and_then(&pick)))?;
    Ok(found)
}

/// All links, with the attributes that [`lean`] keeps.
pub(crate) fn links(socket: &mut Socket) -> Result<Vec<LinkMessage>, Refusal> {
    Ok(links_and_roles(socket)?.0)
}

/// The settings of a link that decide whether the host is a router there. A field is `None` if the link lacks its
/// family.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Role {
    pub(crate) forwarding_v4: Option<i32>,
    pub(crate) forwarding_v6: Option<i32>,
    pub(crate) accept_ra: Option<i32>,
}

impl Role {
    fn of(link: &[u8]) -> Self {
        const IFLA_AF_SPEC: u16 = 26;
        // AF_INET and IFLA_INET_CONF, AF_INET6 and IFLA_INET6_CONF. Each is an array.
        let (v4, v6) = ((2, 1), (10, 2));
        let families = link.get(IFINFOMSG..).and_then(|rest| attribute(rest, IFLA_AF_SPEC));
        let setting = |(family, array), nth: usize| {
            let all = attribute(attribute(families?, family)?, array)?;
            all.as_chunks().0.get(nth).copied().map(i32::from_ne_bytes)
        };
        Self { forwarding_v4: setting(v4, 0), forwarding_v6: setting(v6, 0), accept_ra: setting(v6, 3) }
    }
}

/// Like [`links`], but also returns the role of each link.
pub(crate) fn links_and_roles(socket: &mut Socket) -> Result<(Vec<LinkMessage>, Vec<Role>), Refusal> {
    let mut ask = LinkMessage::default();
    ask.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let mut found = Vec::new();
    socket.dump(&encode(&RouteNetlinkMessage::GetLink(ask), 0), |message| {
        let payload = lean(message.payload);
        if let Some(RouteNetlinkMessage::NewLink(link)) = decode(Message { payload: &payload, ..message }) {
            found.push((link, Role::of(message.payload)));
        }
    })?;
    Ok(found.into_iter().unzip())
}

/// `struct ifinfomsg`.
const IFINFOMSG: usize = 16;
/// IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, IFLA_LINK, IFLA_MASTER, IFLA_IFALIAS, IFLA_LINK_NETNSID.
const OF_LINK: [u16; 7] = [1, 3, 4, 5, 10, 20, 37];
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_SLAVE_DATA: u16 = 5;
/// IFLA_BRPORT_MODE, IFLA_BRPORT_LEARNING, IFLA_BRPORT_UNICAST_FLOOD, IFLA_BRPORT_MCAST_FLOOD.
const OF_PORT: [u16; 4] = [4, 8, 9, 27];

/// Removes the attributes that nobody here reads from a link's message. The kernel sends 1.5 KB per bridge port, and a
/// host can have hundreds of ports. Parsing all of it took a tenth of a reconcile pass on such a host.
fn lean(payload: &[u8]) -> Vec<u8> {
    let (header, rest) = payload.split_at(payload.len().min(IFINFOMSG));
    let mut kept = header.to_vec();
    for (kind, value) in attributes(rest) {
        match kind {
            IFLA_LINKINFO => push(&mut kept, kind, &lean_info(value)),
            kind if OF_LINK.contains(&kind) => push(&mut kept, kind, value),
            _ => {}
        }
    }
    kept
}

fn lean_info(info: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    for (kind, value) in attributes(info) {
        match kind {
            IFLA_INFO_SLAVE_DATA => push(&mut kept, kind, &lean_port(value)),
            kind => push(&mut kept, kind, value),
        }
    }
    kept
}

fn lean_port(port: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    for (kind, value) in attributes(port).filter(|(kind, _)| OF_PORT.contains(kind)) {
        push(&mut kept, kind, value);
    }
    kept
}

/// All addresses, of both families.
pub(crate) fn addresses(socket: &mut Socket) -> Result<Vec<AddressMessage>, Refusal> {
    table(socket, &RouteNetlinkMessage::GetAddress(AddressMessage::default()), |message| match message {
        RouteNetlinkMessage::NewAddress(address) => Some(address),
        _ => None,
    })
}

/// The routes of one family, in all tables.
pub(crate) fn routes(socket: &mut Socket, family: AddressFamily) -> Result<Vec<RouteMessage>, Refusal> {
    let mut ask = RouteMessage::default();
    ask.header.address_family = family;
    table(socket, &RouteNetlinkMessage::GetRoute(ask), |message| match message {
        RouteNetlinkMessage::NewRoute(route) => Some(route),
        _ => None,
    })
}

/// The neighbours of one family. For `AF_BRIDGE`, these are the forwarding entries.
pub(crate) fn neighbours(socket: &mut Socket, family: AddressFamily) -> Result<Vec<NeighbourMessage>, Refusal> {
    let mut ask = NeighbourMessage::default();
    ask.header.family = family;
    table(socket, &RouteNetlinkMessage::GetNeighbour(ask), |message| match message {
        RouteNetlinkMessage::NewNeighbour(neighbour) => Some(neighbour),
        _ => None,
    })
}

/// The index of the link with this name.
pub(crate) fn index(socket: &mut Socket, name: &str) -> Result<u32, Refusal> {
    let mut ask = LinkMessage::default();
    ask.attributes.push(LinkAttribute::IfName(name.to_owned()));
    ask.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let mut index = None;
    socket.get(&encode(&RouteNetlinkMessage::GetLink(ask), 0), |message| {
        // In `struct ifinfomsg` the index is the second 32-bit word.
        index = message.payload.get(4..8).and_then(|i| i.try_into().ok()).map(u32::from_ne_bytes).or(index);
    })?;
    index.ok_or_else(|| Errno::ENODEV.into())
}

/// The name of the link with this index.
pub(crate) fn name_of(socket: &mut Socket, index: u32) -> Result<Option<String>, Refusal> {
    Ok(link(socket, index)?.as_ref().and_then(name).map(ToOwned::to_owned))
}

/// The link with this index.
pub(crate) fn link(socket: &mut Socket, index: u32) -> Result<Option<LinkMessage>, Refusal> {
    let mut ask = LinkMessage::default();
    ask.header.index = index;
    ask.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let mut found = None;
    let asked = socket.get(&encode(&RouteNetlinkMessage::GetLink(ask), 0), |message| {
        if let Some(RouteNetlinkMessage::NewLink(link)) = decode(message) {
            found = Some(link);
        }
    });
    match asked {
        Err(refusal) if refusal.errno != Errno::ENODEV => Err(refusal),
        Ok(()) | Err(_) => Ok(found),
    }
}

/// The kind of a virtual link.
pub(crate) fn kind(link: &LinkMessage) -> Option<&InfoKind> {
    infos(link).find_map(|info| if let LinkInfo::Kind(kind) = info { Some(kind) } else { None })
}

/// Whether a link is a VXLAN link at this UDP port.
pub(crate) fn is_vxlan_at(link: &LinkMessage, port: u16) -> bool {
    infos(link).any(|it| matches!(it, LinkInfo::Data(InfoData::Vxlan(data)) if data.contains(&InfoVxlan::Port(port))))
}

/// Whether a link is a VXLAN link with this VNI.
pub(crate) fn has_vni(link: &LinkMessage, vni: u32) -> bool {
    infos(link).any(|it| matches!(it, LinkInfo::Data(InfoData::Vxlan(data)) if data.contains(&InfoVxlan::Id(vni))))
}

fn infos(link: &LinkMessage) -> impl Iterator<Item = &LinkInfo> {
    let all = link.attributes.iter().filter_map(|a| if let LinkAttribute::LinkInfo(it) = a { Some(it) } else { None });
    all.flatten()
}

/// The name of a link.
pub(crate) fn name(link: &LinkMessage) -> Option<&str> {
    link.attributes.iter().find_map(|a| match a {
        LinkAttribute::IfName(name) => Some(name.as_str()),
        _ => None,
    })
}

pub(crate) fn mac(link: &LinkMessage) -> Option<MacAddr> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Address(bytes) => bytes.as_slice().try_into().ok().map(MacAddr),
        _ => None,
    })
}

/// Whether a link has our mark.
pub(crate) fn is_marked(link: &LinkMessage) -> bool {
    link.attributes.iter().any(|a| matches!(a, LinkAttribute::IfAlias(alias) if alias == shoal_plan::names::MARK))
}

/// The ID that the socket's namespace has for another namespace, if any.
pub(crate) fn namespace_id(socket: &mut Socket, other: BorrowedFd<'_>) -> Result<Option<i32>, Refusal> {
    let mut ask = NsIdMessage::default();
    let fd = u32::try_from(other.as_raw_fd()).unwrap_or(u32::MAX);
    ask.attributes.push(NsIdAttribute::Fd(fd));
    let mut id = None;
    socket.get(&encode(&RouteNetlinkMessage::GetNsId(ask), 0), |message| {
        if let Some(RouteNetlinkMessage::NewNsId(answer)) = decode(message) {
            id = answer.attributes.iter().find_map(|a| if let NsIdAttribute::Id(id) = a { Some(*id) } else { None });
        }
    })?;
    Ok(id.filter(|id| *id >= 0))
}

/// The address of a link's own end. On a point-to-point link, ADDRESS is that of the other end and LOCAL is ours. IPv6
/// only has ADDRESS.
pub(crate) fn own_address(message: &AddressMessage) -> Option<IpAddr> {
    let (mut local, mut either) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(ip) => local = Some(*ip),
            AddressAttribute::Address(ip) => either = Some(*ip),
            _ => {}
        }
    }
    local.or(either)
}

/// The indexes of the links on which the IP stack receives packets of other machines.
pub(crate) fn inlets(links: &[LinkMessage]) -> impl Iterator<Item = u32> {
    let is_bridge_port = |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::LinkInfo(all) if all.contains(&LinkInfo::PortKind(InfoPortKind::Bridge)));
    let is_inlet = move |link: &&LinkMessage| {
        !link.header.flags.contains(LinkFlags::Loopback) && !link.attributes.iter().any(is_bridge_port)
    };
    links.iter().filter(is_inlet).map(|link| link.header.index)
}
