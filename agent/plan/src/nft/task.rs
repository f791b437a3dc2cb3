//! The table of a container. It leads DNS queries for 127.0.0.11 to the resolver's own port, so that port 53 stays free for the
//! container.

use shoal_common::LinkName;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use super::{Action, Addresses, End, Hook, Match, Protocol, Table, at, guard, rule};
use crate::{names::RESOLVER_PORT, shared::Shared};

const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
/// How many addresses, from [`RESOLVER`] on, lead to the resolver in a guest.
const GUEST_RESOLVERS: u8 = 16;
const DNS_PORT: u16 = 53;
const TRANSPORTS: [Protocol; 2] = [Protocol::Udp, Protocol::Tcp];

/// The container's table. It is stateless if rules may change packets (`rewrites`). Otherwise it needs NAT, and one NAT
/// rule makes the kernel track every connection of the container.
pub fn task(rewrites: bool) -> Shared<Table> {
    // All containers share one copy of the table, because a host may have hundreds.
    static STATELESS: LazyLock<Shared<Table>> = LazyLock::new(|| stateless().into());
    static TRANSLATING: LazyLock<Shared<Table>> = LazyLock::new(|| translating([RESOLVER].into()).into());
    if rewrites { STATELESS.clone() } else { TRANSLATING.clone() }
}

/// A guest's table. Its namespace may belong to a user namespace, where rules cannot change packets.
pub fn guest() -> Shared<Table> {
    static TABLE: LazyLock<Shared<Table>> =
        LazyLock::new(|| translating((0..GUEST_RESOLVERS).map(nth_resolver).collect()).into());
    TABLE.clone()
}

/// The name server that a runtime gets for one link of a guest. Each link has its own, because Podman deletes a network's
/// name server from `resolv.conf` at a disconnect, even if another network has the same one.
pub fn resolver_of(link: &LinkName) -> IpAddr {
    nth_resolver(link.as_str().strip_prefix("eth").and_then(|n| n.parse::<u8>().ok()).unwrap_or(0) % GUEST_RESOLVERS)
}

fn nth_resolver(n: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, 11 + n).into()
}

/// Rewrites queries at the last hook and answers at the first, so the container's own NAT and conntrack see port 53 in
/// both.
fn stateless() -> Table {
    let replace = |matched: Match, sender, old, new| {
        TRANSPORTS.map(|transport| rule([matched.clone()], Action::ReplacePort { sender, transport, old, new })).into()
    };
    let queries = replace(Match::To([RESOLVER].into()), End::Client, DNS_PORT, RESOLVER_PORT);
    let answers = replace(Match::From([RESOLVER].into()), End::Server, RESOLVER_PORT, DNS_PORT);
    guard(vec![
        at(Hook::AfterNatPostrouting, "queries", queries).into(),
        at(Hook::RawOutput, "answers", answers).into(),
    ])
}

fn translating(asked: Addresses) -> Table {
    let redirect = |transport| {
        let matches = [Match::To(asked.clone()), Match::Port(transport, DNS_PORT)];
        rule(matches, Action::TranslateTo(RESOLVER, RESOLVER_PORT))
    };
    guard(vec![at(Hook::NatOutput, "out", TRANSPORTS.map(redirect).into()).into()])
}
