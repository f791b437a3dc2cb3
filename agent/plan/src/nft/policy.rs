//! The table that enforces the policy of a network in its sandbox.
//!
//! Each packet is judged by the ends of its tracked connection, on the hosts of both ends. So a rule that is removed ends its
//! connections, and a reused address inherits none. A packet costs a few lookups, however many rules there are.

use ipnet::IpNet;
use shoal_common::port::ExposedPort;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{Action, Chain, End, Entry, Hook, Interface, Ip, Match, Protocol, Rule, Table, at, guard, rule};
use crate::{names, shared::Shared};

/// The permitted peers. Each is limited to one port of the server, or has `None` for all packets.
pub type Peers = BTreeSet<(IpNet, Option<ExposedPort>)>;

/// The chains of the endpoints on this host, by their addresses. Each comes from [`permitted`].
#[derive(Debug, Default)]
pub struct Permits {
    /// The chains for incoming connections.
    pub clients: BTreeMap<IpAddr, Shared<Chain>>,
    /// The chains for connections to other endpoints.
    pub servers: BTreeMap<IpAddr, Shared<Chain>>,
    /// The chains for connections that leave the network.
    pub outside: BTreeMap<IpAddr, Shared<Chain>>,
}

/// The chain that accepts a packet if this end of its connection is one of the peers, and drops it otherwise.
pub fn permitted(name: String, end: End, peers: &Peers) -> Chain {
    let mut whole: BTreeMap<(Ip, u8), BTreeSet<IpNet>> = BTreeMap::new();
    let mut at_ports: BTreeMap<(Ip, u8, Protocol), BTreeSet<(IpNet, u16)>> = BTreeMap::new();
    for (net, port) in peers {
        let (ip, length) = (Ip::of(net.addr()), net.prefix_len());
        match port {
            None => whole.entry((ip, length)).or_default().insert(*net),
            Some(port) => at_ports.entry((ip, length, port.protocol)).or_default().insert((*net, port.number)),
        };
    }
    let at_ports = at_ports.into_iter().map(|((.., transport), these)| Match::AmongAt(end, transport, these));
    let all = at_ports.chain(whole.into_values().map(|these| Match::Among(end, these)));
    let rules = all.map(|matched| rule([matched], Action::Accept)).chain([rule([], Action::DropAndLog)]);
    Chain::new(name, Entry::Named, rules.collect())
}

fn dispatch(end: End, chains: &BTreeMap<IpAddr, Shared<Chain>>) -> impl Iterator<Item = Rule> {
    Ip::BOTH.into_iter().filter_map(move |ip| {
        let of_family = chains.iter().filter(|(address, _)| Ip::of(**address) == ip);
        let names: BTreeMap<_, _> = of_family.map(|(address, chain)| (*address, chain.name.clone())).collect();
        (!names.is_empty()).then(|| rule([], Action::GotoFor(end, names)))
    })
}

pub fn policy(of: &Permits) -> Table {
    const OUTSIDE: &str = "outside";
    let uplink = || Interface::Named(names::uplink().to_string());
    let mut forward =
        [Match::In(uplink()), Match::Out(uplink())].map(|it| rule([it], Action::Goto(OUTSIDE.into()))).to_vec();
    forward.extend(dispatch(End::Server, &of.clients).chain(dispatch(End::Client, &of.servers)));
    // Neighbour discovery is not tracked, so no rule above has matched it.
    forward.extend([rule([Match::FindsNeighbours], Action::Accept), rule([], Action::DropAndLog)]);
    // Connections to published ports are translated, and so are those to the gateway. Only the former arrive on the uplink.
    let published = [(End::Client, Match::In(uplink())), (End::Server, Match::Out(uplink()))];
    let mut outside =
        Vec::from(published.map(|(end, way)| rule([Match::Translated, Match::SentBy(end), way], Action::Accept)));
    outside.extend(dispatch(End::Client, &of.outside).chain([rule([], Action::DropAndLog)]));
    let all = [&of.clients, &of.servers, &of.outside].into_iter().flat_map(BTreeMap::values);
    let once: BTreeMap<&str, &Shared<Chain>> = all.map(|chain| (chain.name.as_str(), chain)).collect();
    let own = [at(Hook::FilterForward, "forward", forward), Chain::new(OUTSIDE, Entry::Named, outside)];
    guard(own.map(Shared::from).into_iter().chain(once.into_values().cloned()).collect())
}

/// Extends a table of family `bridge` to drop the frames that [`policy()`] would not see. For example, a container
/// accepts IP with the VLAN tag 0, and br_netfilter ignores it.
pub fn only_ip(of: &Table) -> Table {
    let others = at(Hook::BridgeForward, "only_ip", vec![rule([Match::NotIp], Action::Drop)]);
    guard(of.chains.iter().cloned().chain([others.into()]).collect())
}
