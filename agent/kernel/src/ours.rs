//! Tells our links, tables and addresses from those of others.

use ipnet::IpNet;
use rtnetlink::packet_route::{address::AddressMessage, link::LinkMessage};
use shoal_plan::{
    Ns, names,
    nft::{Family, Ip},
};
use std::net::IpAddr;

use crate::netlink::route;

pub(crate) const FAMILIES: [Family; 9] = [
    Family::Inet,
    Family::Bridge,
    Family::Idle,
    Family::Forward,
    Family::Admit(Ip::V4),
    Family::Admit(Ip::V6),
    Family::Loopback,
    Family::Hops,
    Family::Policy,
];

/// The table of firewalld, of the family `inet`.
pub(crate) const FIREWALLD: &str = "firewalld";

/// Whether a link in the host's namespace is ours.
pub(crate) fn is_ours(link: &LinkMessage) -> bool {
    route::is_marked(link) || route::name(link).is_some_and(|n| n.parse().is_ok_and(|n| names::is_ours(&n)))
}

/// Whether a table of this name is ours.
pub(crate) fn is_our_table(name: &str) -> bool {
    FAMILIES.iter().any(|family| family.table() == name)
}

/// Whether this is a link-local address that the kernel assigned itself. We assign only one such address.
pub(crate) fn is_kernels(ns: Ns, ip: IpAddr) -> bool {
    let ours = ns == Ns::Host && ip == names::link_local_gateway().addr();
    matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()) && !ours
}

/// The address, unless the kernel assigned it itself (link-local).
pub(crate) fn address_of(ns: Ns, message: &AddressMessage) -> Option<IpNet> {
    let ip = route::own_address(message)?;
    IpNet::new(ip, message.header.prefix_len).ok().filter(|_| !is_kernels(ns, ip))
}
