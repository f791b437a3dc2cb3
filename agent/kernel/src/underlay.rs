//! The host's own network: the link that carries the overlays, and the subnets that are in use.

mod candidates;

use ipnet::IpNet;
use rtnetlink::packet_route::{
    AddressFamily,
    address::{AddressHeaderFlags, AddressMessage, AddressScope},
    link::{InfoKind, LinkAttribute, LinkFlags, LinkMessage},
    route::{RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteType},
};
use shoal_common::{LinkName, Mtu, node::NodeDescription};
use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use self::candidates::Candidate;
use crate::{
    floating::is_floating,
    netlink::{
        Refusal, Socket,
        route::{self, own_address},
    },
};

pub use candidates::Candidates;

/// What overlays need to know about the host's network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostFacts {
    /// The link with the address at which other hosts reach this one.
    pub link: LinkName,
    /// The MTU of that link, and so of the underlay.
    pub mtu: Mtu,
    /// `advertise`, and the first lasting global address of the other family on that link, if there is one.
    pub addresses: Vec<IpAddr>,
    /// `advertise`, and the lasting global addresses of all links but ours. At most [`NodeDescription::MAX_LOCAL`].
    pub own: Vec<IpAddr>,
    /// The subnets of the host's links, without loopback and our own links.
    pub subnets: BTreeSet<IpNet>,
    /// The subnets in which no link has a carrier.
    pub unplugged: BTreeSet<IpNet>,
    /// The other destinations that the host has routes to, in any table, such as a VPN. There are at most [`ROUTES`].
    pub routes: BTreeSet<IpNet>,
    /// The link of the default route, IPv4 first.
    pub way_out: Option<LinkName>,
}

/// The most routes that a host reports. Routes to private addresses come first, because Shoal allocates its subnets there.
pub const ROUTES: usize = 256;
/// The prefix lengths that are reported, for IPv4 and IPv6. A wider route stands for "everything else", like the
/// 0.0.0.0/1 of a VPN, and a subnet cannot avoid it. A narrower one is widened, because routes to single clients come and
/// go.
const PREFIXES_V4: RangeInclusive<u8> = 9..=24;
const PREFIXES_V6: RangeInclusive<u8> = 17..=64;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the host's links and addresses")]
    Read(#[source] Refusal),
    #[error("no link of this host has the address {0}: advertise one of {1:?}")]
    NotHere(IpAddr, BTreeSet<IpAddr>),
    #[error("link {link} has an MTU of {mtu} bytes: IPv6 needs at least 1280")]
    Narrow { link: String, mtu: u32 },
    #[error("this host has no address that others could reach: give one with --advertise-addr")]
    NoAddress,
}

/// An address of a link.
struct Address {
    link: u32,
    ip: IpAddr,
    net: Option<IpNet>,
    reaches_out: bool,
    /// Whether it is a temporary address of IPv6's privacy extensions (RFC 8981).
    is_temporary: bool,
}

impl Address {
    /// Whether other hosts can use it, also after a reboot.
    fn lasts(&self) -> bool {
        self.reaches_out && !self.is_temporary
    }
}

/// The host's addresses, without floating ones, which may move to another host.
fn addresses(socket: &mut Socket) -> Result<Vec<Address>, Error> {
    let all = route::addresses(socket).map_err(Error::Read)?;
    Ok(all.iter().filter(|message| !is_floating(message)).filter_map(address).collect())
}

fn address(message: &AddressMessage) -> Option<Address> {
    let ip = own_address(message)?;
    Some(Address {
        link: message.header.index,
        ip,
        net: IpNet::new(ip, message.header.prefix_len).ok().map(|net| net.trunc()),
        reaches_out: message.header.scope == AddressScope::Universe,
        // IFA_F_TEMPORARY is the same bit.
        is_temporary: ip.is_ipv6() && message.header.flags.contains(AddressHeaderFlags::Secondary),
    })
}

/// See [`crate::Kernel::locate`].
pub(crate) fn locate(
    socket: &mut Socket,
    advertise: IpAddr,
    local: Option<IpAddr>,
    ours: impl Fn(&LinkMessage) -> bool,
) -> Result<Option<IpAddr>, Error> {
    let (links, addresses) = (foreign_links(socket, ours)?, addresses(socket)?);
    let foreign = || addresses.iter().filter(|a| links.iter().any(|link| link.header.index == a.link));
    if foreign().any(|a| a.ip == advertise) {
        return Ok(None);
    }
    // An address in one of the host's own subnets cannot be translated by a router, so it must be mistyped.
    let is_near = addresses.iter().any(|a| a.net.is_some_and(|net| net.contains(&advertise)));
    let is_routed = !is_near && shoal_common::floating::address(&advertise.to_string()).is_ok();
    let there: BTreeSet<IpAddr> = foreign().filter(|a| a.reaches_out).map(|a| a.ip).collect();
    local.filter(|local| is_routed && there.contains(local)).map(Some).ok_or(Error::NotHere(advertise, there))
}

/// Reads the host's network. Packets to `advertise` arrive at `local`. Ignores links for which `ours` holds.
pub(crate) fn facts(
    socket: &mut Socket,
    advertise: IpAddr,
    local: IpAddr,
    ours: impl Fn(&LinkMessage) -> bool,
) -> Result<HostFacts, Error> {
    let links = foreign_links(socket, ours)?;
    let addresses = addresses(socket)?;
    let of = |a: &Address| links.iter().find(|link| link.header.index == a.link);
    let Some(link) = addresses.iter().filter(|a| a.ip == local).find_map(of) else {
        let there = addresses.iter().filter(|a| a.reaches_out && of(a).is_some()).map(|a| a.ip).collect();
        return Err(Error::NotHere(local, there));
    };
    let name = route::name(link).unwrap_or_default();
    let other = |a: &&Address| a.lasts() && a.ip.is_ipv4() != advertise.is_ipv4() && a.link == link.header.index;
    let other = addresses.iter().find(other).map(|a| a.ip);
    let lasting = addresses.iter().filter(|a| a.lasts() && of(a).is_some()).map(|a| a.ip);
    let mut own: Vec<IpAddr> = lasting.chain([advertise]).collect();
    own.sort_by_key(|ip| (*ip != advertise, *ip != local, *ip));
    own.dedup();
    own.truncate(NodeDescription::MAX_LOCAL);
    let subnets: BTreeSet<IpNet> = addresses
        .iter()
        .filter(|a| a.reaches_out && of(a).is_some_and(|l| !l.header.flags.contains(LinkFlags::Loopback)))
        .filter_map(|a| a.net)
        .collect();
    let has_carrier = |a: &&Address| of(a).is_some_and(|l| l.header.flags.contains(LinkFlags::Running));
    let plugged: BTreeSet<IpNet> = addresses.iter().filter(has_carrier).filter_map(|a| a.net).collect();
    let foreign = |index| links.iter().find(|link| link.header.index == index);
    let (mut destinations, mut way_out) = (Vec::new(), None);
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let routes = route::routes(socket, family).map_err(Error::Read)?;
        let theirs =
            routes.iter().filter_map(destination).filter(|(_, link)| link.is_none_or(|l| foreign(l).is_some()));
        destinations.extend(theirs.map(|(to, _)| to));
        let default = routes.iter().filter_map(default_route).min().and_then(|(_, link, _)| foreign(link));
        way_out = way_out.or(default.and_then(route::name).and_then(|name| name.parse().ok()));
    }
    Ok(HostFacts {
        addresses: [advertise].into_iter().chain(other).collect(),
        link: name.parse().map_err(|_| Error::NotHere(advertise, BTreeSet::new()))?,
        mtu: mtu_of(link)?,
        routes: reported(destinations, &subnets),
        unplugged: &subnets - &plugged,
        own,
        subnets,
        way_out,
    })
}

/// Where a unicast route leads, and over which link, if it has only one.
fn destination(route: &RouteMessage) -> Option<(IpNet, Option<u32>)> {
    let (mut to, mut link) = (None, None);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => to = Some(IpAddr::V4(*ip)),
            RouteAttribute::Destination(RouteAddress::Inet6(ip)) => to = Some(IpAddr::V6(*ip)),
            RouteAttribute::Oif(index) => link = Some(*index),
            _ => {}
        }
    }
    // Exceptions, such as a smaller MTU on the way to one address, are listed like routes.
    let is_route = route.header.kind == RouteType::Unicast && !route.header.flags.contains(RouteFlags::Cloned);
    Some((IpNet::new(to.filter(|_| is_route)?, route.header.destination_prefix_length).ok()?, link))
}

/// Selects the routes to report as [`HostFacts::routes`].
fn reported(destinations: Vec<IpNet>, subnets: &BTreeSet<IpNet>) -> BTreeSet<IpNet> {
    let widened = |to: IpNet| {
        let (lengths, is_local) = match to {
            IpNet::V4(to) => (PREFIXES_V4, to.addr().is_link_local() || to.addr().is_loopback()),
            IpNet::V6(to) => (PREFIXES_V6, to.addr().is_unicast_link_local() || to.addr().is_loopback()),
        };
        let is_new = !is_local && !subnets.iter().any(|subnet| subnet.contains(&to));
        let wider = IpNet::new(to.addr(), to.prefix_len().min(*lengths.end())).ok()?;
        (is_new && lengths.contains(&wider.prefix_len())).then(|| wider.trunc())
    };
    let mut routes = IpNet::aggregate(&destinations.into_iter().filter_map(widened).collect());
    let is_private = |to: &IpNet| match to {
        IpNet::V4(to) => to.addr().is_private(),
        IpNet::V6(to) => to.addr().is_unique_local(),
    };
    routes.sort_by_key(|to| (!is_private(to), to.prefix_len()));
    routes.into_iter().take(ROUTES).collect()
}

/// The MTU of the link with this address. It is called often, so it reads no other links. Ignores links for which
/// `ours` holds.
pub(crate) fn mtu(socket: &mut Socket, local: IpAddr, ours: impl Fn(&LinkMessage) -> bool) -> Result<Mtu, Error> {
    let addresses = addresses(socket)?;
    for address in addresses.iter().filter(|a| a.ip == local) {
        if let Some(link) = route::link(socket, address.link).map_err(Error::Read)?.filter(|link| !ours(link)) {
            return mtu_of(&link);
        }
    }
    Err(Error::NotHere(local, addresses.iter().filter(|a| a.reaches_out).map(|a| a.ip).collect()))
}

fn mtu_of(link: &LinkMessage) -> Result<Mtu, Error> {
    let mtu = link.attributes.iter().find_map(|a| if let LinkAttribute::Mtu(mtu) = a { Some(*mtu) } else { None });
    let mtu = mtu.unwrap_or_default();
    let narrow = || Error::Narrow { link: route::name(link).unwrap_or_default().to_owned(), mtu };
    // Loopback's 65536 is more than an IP packet holds.
    Mtu::try_from(mtu.min(65_535)).map_err(|_| narrow())
}

/// Reads the addresses among which a user may choose. Ignores links for which `ours` holds.
pub(crate) fn candidates(socket: &mut Socket, ours: impl Fn(&LinkMessage) -> bool) -> Result<Candidates, Error> {
    let links = foreign_links(socket, ours)?;
    let controller = |link: &LinkMessage| {
        link.attributes.iter().find_map(|a| if let LinkAttribute::Controller(index) = a { Some(*index) } else { None })
    };
    // The bridges of Docker and libvirt have only containers and virtual machines as their ports.
    let leads_out = |link: &LinkMessage| {
        let mut ports = links.iter().filter(|port| controller(port) == Some(link.header.index));
        let is_local = route::kind(link) == Some(&InfoKind::Bridge)
            && ports.all(|port| matches!(route::kind(port), Some(InfoKind::Veth | InfoKind::Tun)));
        link.header.flags.contains(LinkFlags::Running) && !link.header.flags.contains(LinkFlags::Loopback) && !is_local
    };
    let candidate = |address: Address| {
        let link = links.iter().find(|link| address.reaches_out && link.header.index == address.link)?;
        Some(Candidate {
            link: route::name(link)?.to_owned(),
            ip: address.ip,
            net: address.net,
            lasts: address.lasts(),
            leads_out: leads_out(link),
        })
    };
    Ok(Candidates(addresses(socket)?.into_iter().filter_map(candidate).collect()))
}

/// The address at which other hosts most likely reach this one: the lasting one of the default route's link, IPv4 first.
/// Without a default route, the only address, if there is just one.
pub(crate) fn default_advertise_addr(
    socket: &mut Socket,
    ours: impl Fn(&LinkMessage) -> bool,
) -> Result<IpAddr, Error> {
    let links = foreign_links(socket, ours)?;
    let usable = |a: &Address| {
        let link = links.iter().find(|l| l.header.index == a.link);
        a.lasts() && link.is_some_and(|l| !l.header.flags.contains(LinkFlags::Loopback))
    };
    let addresses: Vec<Address> = addresses(socket)?.into_iter().filter(usable).collect();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut defaults: Vec<_> =
            route::routes(socket, family).map_err(Error::Read)?.iter().filter_map(default_route).collect();
        defaults.sort();
        for (_, link, source) in defaults {
            let of_link =
                addresses.iter().find(|a| a.link == link && a.ip.is_ipv4() == (family == AddressFamily::Inet));
            if let Some(ip) = source.or(of_link.map(|a| a.ip)) {
                return Ok(ip);
            }
        }
    }
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = addresses.iter().map(|a| a.ip).partition(IpAddr::is_ipv4);
    match (v4.as_slice(), v6.as_slice()) {
        ([one], _) | ([], [one]) => Ok(*one),
        (_, _) => Err(Error::NoAddress),
    }
}

/// The metric, link and preferred source address of a default route.
fn default_route(route: &RouteMessage) -> Option<(u32, u32, Option<IpAddr>)> {
    let header = &route.header;
    if header.destination_prefix_length != 0
        || header.table != RouteHeader::RT_TABLE_MAIN
        || header.kind != RouteType::Unicast
    {
        return None;
    }
    let (mut metric, mut link, mut source) = (0, None, None);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Priority(priority) => metric = *priority,
            RouteAttribute::Oif(index) => link = Some(*index),
            RouteAttribute::PrefSource(RouteAddress::Inet(ip)) => source = Some(IpAddr::V4(*ip)),
            RouteAttribute::PrefSource(RouteAddress::Inet6(ip)) => source = Some(IpAddr::V6(*ip)),
            _ => {}
        }
    }
    Some((metric, link?, source))
}

fn foreign_links(socket: &mut Socket, ours: impl Fn(&LinkMessage) -> bool) -> Result<Vec<LinkMessage>, Error> {
    let links = route::links(socket).map_err(Error::Read)?;
    Ok(links.into_iter().filter(|link| route::name(link).is_some() && !ours(link)).collect())
}
