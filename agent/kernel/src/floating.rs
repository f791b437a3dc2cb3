//! Floating addresses in the kernel, and the packet sockets with which a host probes and announces them.
//!
//! A floating address has a lifetime, so it expires when nobody renews it. It has no subnet and is deprecated, so the
//! kernel does not choose it as a source. We also recognise it by these properties, because `IFA_PROTO` needs Linux
//! 5.18.

use ipnet::IpNet;
use nix::libc;
use nix::libc::NETLINK_ROUTE;
use rtnetlink::{
    packet_core::{NLM_F_CREATE, NLM_F_REPLACE},
    packet_route::{
        AddressFamily, RouteNetlinkMessage,
        address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage},
        link::{LinkFlags, LinkLayerType},
    },
};
use shoal_common::MacAddr;
use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Type};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
};

use crate::{
    netlink::{
        Refusal, Socket, request,
        route::{self, own_address},
    },
    ours::is_ours,
};

/// How long the kernel keeps an address after its last renewal.
pub const LIFETIME_SECONDS: u32 = 10;

/// An Ethernet link of the host that has a carrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub mac: MacAddr,
}

#[derive(Debug, Default)]
pub struct Survey {
    /// The floating addresses in the kernel, each with the index of its link.
    pub held: BTreeSet<(IpAddr, u32)>,
    /// The link on which each wanted address belongs. Omits an address that another program has configured on this host.
    pub links: BTreeMap<IpAddr, Link>,
}

/// The addresses of one network namespace. All calls block.
pub struct Addresses(Socket);

impl fmt::Debug for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Addresses").finish_non_exhaustive()
    }
}

impl Addresses {
    /// Opens a socket in the namespace of the calling thread.
    pub fn open() -> io::Result<Self> {
        Socket::open(NETLINK_ROUTE).map(Self)
    }

    pub fn survey(&mut self, wanted: impl Iterator<Item = IpAddr>) -> Result<Survey, Refusal> {
        let all = route::addresses(&mut self.0)?;
        let mut survey = Survey { held: held(&all), ..Survey::default() };
        let net = |message: &AddressMessage| IpNet::new(own_address(message)?, message.header.prefix_len).ok();
        let fixed = all.iter().filter(|message| !is_floating(message));
        let fixed: Vec<(IpNet, u32)> =
            fixed.filter_map(|message| Some((net(message)?, message.header.index))).collect();
        let mut links = BTreeMap::new();
        for ip in wanted.filter(|ip| fixed.iter().all(|(net, _)| net.addr() != *ip)) {
            let mut around: Vec<_> = fixed.iter().filter(|(net, _)| net.contains(&ip)).copied().collect();
            around.sort_by_key(|(net, index)| (!survey.held.contains(&(ip, *index)), Reverse(net.prefix_len())));
            for (_, index) in around {
                let link = match links.get(&index) {
                    Some(known) => *known,
                    None => self.link(index)?,
                };
                links.insert(index, link);
                if let Some(link) = link {
                    survey.links.insert(ip, link);
                    break;
                }
            }
        }
        Ok(survey)
    }

    fn link(&mut self, index: u32) -> Result<Option<Link>, Refusal> {
        Ok(route::link(&mut self.0, index)?.and_then(|link| {
            let flags = link.header.flags;
            let resolves = link.header.link_layer_type == LinkLayerType::Ether && !flags.contains(LinkFlags::NoArp);
            let mac =
                route::mac(&link).filter(|_| resolves && flags.contains(LinkFlags::Running) && !is_ours(&link))?;
            Some(Link { index, mac })
        }))
    }

    /// The MAC addresses of all links.
    pub fn macs(&mut self) -> Result<BTreeSet<MacAddr>, Refusal> {
        Ok(route::links(&mut self.0)?.iter().filter_map(route::mac).collect())
    }

    /// Adds the address, or begins its lifetime again.
    pub fn renew(&mut self, ip: IpAddr, link: u32) -> Result<(), Refusal> {
        let mut lifetime = AddressCacheInfo::default();
        lifetime.ifa_valid = LIFETIME_SECONDS;
        let mut message = AddressMessage::default();
        message.header.family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        message.header.prefix_len = IpNet::from(ip).prefix_len();
        message.header.index = link;
        // Skip duplicate address detection, because the caller has already probed for the address.
        let no_dad = if ip.is_ipv6() { AddressFlags::NoDad } else { AddressFlags::empty() };
        message.attributes = vec![
            AddressAttribute::Local(ip),
            AddressAttribute::Address(ip),
            AddressAttribute::CacheInfo(lifetime),
            AddressAttribute::Flags(AddressFlags::NoPrefixRoute | no_dad),
        ];
        self.0.ask_one(route::encode(&RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE))
    }

    pub fn release(&mut self, ip: IpAddr, link: u32) -> Result<(), Refusal> {
        release(&mut self.0, ip, link)
    }
}

pub(crate) fn release(socket: &mut Socket, ip: IpAddr, link: u32) -> Result<(), Refusal> {
    match socket.ask_one(request::delete_address(link, ip.into())) {
        Err(refusal) if refusal.errno != nix::errno::Errno::EADDRNOTAVAIL => Err(refusal),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The floating addresses among `all`, each with the index of its link.
pub(crate) fn held(all: &[AddressMessage]) -> BTreeSet<(IpAddr, u32)> {
    let floating = all.iter().filter(|message| is_floating(message));
    floating.filter_map(|message| Some((own_address(message)?, message.header.index))).collect()
}

pub(crate) fn is_floating(message: &AddressMessage) -> bool {
    let is_alone = own_address(message).is_some_and(|ip| IpNet::from(ip).prefix_len() == message.header.prefix_len);
    let floats =
        |attribute: &AddressAttribute| matches!(attribute, AddressAttribute::CacheInfo(life) if is_brief(life));
    is_alone && message.attributes.iter().any(floats)
}

pub(crate) fn is_brief(lifetime: &AddressCacheInfo) -> bool {
    lifetime.ifa_preferred == 0 && lifetime.ifa_valid <= LIFETIME_SECONDS
}

/// A socket for the Ethernet frames of one type on one link, which receives those that `filter` passes. It does not block.
pub fn packet_socket(link: u32, ether_type: u16, filter: &[SockFilter]) -> io::Result<socket2::Socket> {
    // Open the socket with no protocol, so that it receives nothing until it has its filter and is bound to the link.
    let socket = socket2::Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
    socket.attach_filter(filter)?;
    socket.bind(&link_address(i32::try_from(link).map_err(io::Error::other)?, ether_type))?;
    Ok(socket)
}

#[allow(unsafe_code)]
fn link_address(link: i32, ether_type: u16) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    let length = storage.size_of();
    // SAFETY: `sockaddr_ll` is a socket address of this platform, zeros are valid for all its fields, and the storage has
    // that family when it becomes a `SockAddr`.
    unsafe {
        let address = storage.view_as::<libc::sockaddr_ll>();
        address.sll_family = libc::AF_PACKET as libc::sa_family_t;
        address.sll_protocol = ether_type.to_be();
        address.sll_ifindex = link;
        SockAddr::new(storage, length)
    }
}
