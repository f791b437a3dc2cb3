//! Keeps containers from the addresses at which clouds serve a host's credentials and user data.

use shoal_common::network::METADATA_BLOCKS;

use super::{Action, Addresses, Chain, End, Hook, Ip, Match, Protocol, at, rule};

/// The name servers of clouds are in those blocks too.
const DNS_PORT: u16 = 53;

/// The chain that refuses the connections of these addresses. It tests what a client has asked for, because a program of the
/// host may translate that. Answers pass, such as those to the health checks of a load balancer.
pub(super) fn refused(of: &Addresses) -> Option<Chain> {
    of.first()?;
    let mut rules =
        Vec::from([Protocol::Udp, Protocol::Tcp].map(|it| rule([Match::Port(it, DNS_PORT)], Action::Accept)));
    for block in METADATA_BLOCKS {
        let from = Addresses::from_iter(of.iter().copied().filter(|ip| Ip::of(*ip) == Ip::of(block.addr())));
        if !from.is_empty() {
            rules.push(rule([Match::From(from), Match::AskedAt(block), Match::SentBy(End::Client)], Action::Reject));
        }
    }
    Some(at(Hook::AfterNatPrerouting, "link_local", rules))
}
