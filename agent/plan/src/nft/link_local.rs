//! Keeps containers from the addresses at which clouds serve a host's credentials and user data.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Action, Addresses, Chain, End, Hook, Ip, Match, Protocol, at, rule};

/// IPv4's link-local block, and the one that AWS uses in its place for IPv6.
const BLOCKS: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0), 32)),
];
/// The name servers of clouds are in these blocks too.
const DNS_PORT: u16 = 53;

/// The chain that refuses the connections of these addresses. It tests what a client has asked for, because a program of the
/// host may translate that. Answers pass, such as those to the health checks of a load balancer.
pub(super) fn refused(of: &Addresses) -> Option<Chain> {
    of.first()?;
    let mut rules =
        Vec::from([Protocol::Udp, Protocol::Tcp].map(|it| rule([Match::Port(it, DNS_PORT)], Action::Accept)));
    for block in BLOCKS {
        let from = Addresses::from_iter(of.iter().copied().filter(|ip| Ip::of(*ip) == Ip::of(block.addr())));
        if !from.is_empty() {
            rules.push(rule([Match::From(from), Match::AskedAt(block), Match::SentBy(End::Client)], Action::Reject));
        }
    }
    Some(at(Hook::AfterNatPrerouting, "link_local", rules))
}
