//! The table of a container. It leads DNS queries for 127.0.0.11 to the resolver's own port, so that port 53 stays free for the
//! container.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use super::{Action, End, Hook, Match, Protocol, Table, at, guard, rule};
use crate::{names::RESOLVER_PORT, shared::Shared};

const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
const DNS_PORT: u16 = 53;
const TRANSPORTS: [Protocol; 2] = [Protocol::Udp, Protocol::Tcp];

/// The container's table. It is stateless if rules may change packets (`rewrites`). Otherwise it needs NAT, and one NAT
/// rule makes the kernel track every connection of the container.
pub fn task(rewrites: bool) -> Shared<Table> {
    // All containers share one copy of the table, because a host may have hundreds.
    static STATELESS: LazyLock<Shared<Table>> = LazyLock::new(|| stateless().into());
    static TRANSLATING: LazyLock<Shared<Table>> = LazyLock::new(|| translating().into());
    if rewrites { STATELESS.clone() } else { TRANSLATING.clone() }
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

fn translating() -> Table {
    let redirect = |transport| {
        let matches = [Match::To([RESOLVER].into()), Match::Port(transport, DNS_PORT)];
        rule(matches, Action::TranslateTo(RESOLVER, RESOLVER_PORT))
    };
    guard(vec![at(Hook::NatOutput, "out", TRANSPORTS.map(redirect).into()).into()])
}
