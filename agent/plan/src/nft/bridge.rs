//! The rules for the ports of bridges: a container sends only from its own addresses, and only to the neighbours that
//! it may reach.
//!
//! Hairpin replies are recognised by their port, because tracking bridged frames would affect the whole host.

use ipnet::IpNet;
use shoal_common::{MacAddr, Name};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use super::{
    Action, Chain, Entry, Hook, Interface, Ip, Key, Map, Match, Protocol, Receiver, Rule, Table, at, guard,
    mesh::CLASS, rule,
};
use crate::{names, routing::RETURNS, shared::Shared};

/// A container's port on a bridge of this namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub link: String,
    pub mac: MacAddr,
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// Whether the container is isolated from its neighbours. It still reaches the bridge's addresses and what is
    /// behind them.
    pub alone: bool,
    /// The team of the container, if the bridge separates teams. Only ports of the same team are its neighbours.
    pub team: Option<Name>,
    /// The bridge's own MAC address.
    pub bridge: Option<MacAddr>,
    /// The container's published ports, which its neighbours can also reach through an address of the host. Empty if it
    /// is isolated.
    pub published: BTreeSet<(Protocol, u16)>,
}

/// The table of family `bridge`, or `None` if there are no ports. `chain` returns a port's chain, from a cache or from
/// [`port`].
pub fn ports(of: &[Port], mut chain: impl FnMut(&Port) -> Shared<Chain>) -> Option<Table> {
    if of.is_empty() {
        return None;
    }
    // Without the class, the host would take the VXLAN around its own packets for that of a process.
    let of_host = of.iter().filter(|port| port.link == names::access_port().as_str());
    let of_host =
        of_host.map(|port| rule([Match::In(Interface::OneOf([port.link.clone()].into()))], Action::Classify(CLASS)));
    let first = of_host.chain([rule([], Action::GotoBy(Map::Links))]).collect();
    let mut chains = vec![at(Hook::BridgePrerouting, "port", first).into()];
    let alone: BTreeSet<String> = of.iter().filter(|port| port.alone).map(|port| port.link.clone()).collect();
    let mut teams: BTreeMap<&Name, BTreeSet<String>> = BTreeMap::new();
    for (team, port) in of.iter().filter_map(|port| Some((port.team.as_ref()?, port))) {
        teams.entry(team).or_default().insert(port.link.clone());
    }
    let mut apart = Vec::from_iter((!alone.is_empty()).then(|| vec![Match::In(Interface::OneOf(alone))]));
    for own in teams.into_values().map(Interface::OneOf) {
        apart.push(vec![Match::In(own.clone()), Match::NotOut(own.clone())]);
        apart.push(vec![Match::NotIn(own.clone()), Match::Out(own)]);
    }
    if !apart.is_empty() {
        let past_the_host =
            |ports: Vec<Match>| rule([ports, vec![Match::NotTo(Receiver::Host)]].concat(), Action::Drop);
        chains.push(at(Hook::BridgeForward, "across", apart.into_iter().map(past_the_host).collect()).into());
    }
    chains.extend(requests(of).map(Into::into));
    chains.extend(of.iter().map(&mut chain));
    Some(guard(chains))
}

/// A neighbour may connect directly from one of [`super::RETURN_PORTS`]. The [`answers`] go through the host then, so its own
/// packets must do so too: a firewall drops an answer to a request that the host has not seen.
fn requests(ports: &[Port]) -> Option<Chain> {
    let mut targets: BTreeMap<(MacAddr, bool), BTreeSet<SocketAddr>> = BTreeMap::new();
    for (port, bridge) in ports.iter().filter_map(|port| Some((port, port.bridge?))) {
        let numbers = port.published.iter().filter(|(transport, _)| *transport == Protocol::Tcp);
        for (_, number) in numbers {
            for ip in port.v4.map(IpAddr::V4).into_iter().chain(port.v6.map(IpAddr::V6)) {
                targets.entry((bridge, ip.is_ipv6())).or_default().insert(SocketAddr::new(ip, *number));
            }
        }
    }
    targets.first_key_value()?;
    let to_host = |((bridge, _), to)| rule([Match::FromReturnPort, Match::ToOneOf(to)], Action::TakeIn(bridge));
    let rules =
        [rule([Match::NotTo(Receiver::Other)], Action::Accept)].into_iter().chain(targets.into_iter().map(to_host));
    Some(at(Hook::BridgePrerouting, "requests", rules.collect()))
}

/// Extends a table to mark the IPv6 fragments that leave these subnets, for [`crate::routing::Routing::Narrow`].
///
/// br_netfilter reassembles them, and forgets their size. Without the mark, a datagram that fits the uplink would leave whole,
/// although its sender has learned that the path is narrower.
pub fn narrowing(of: &Table, gateway: MacAddr, subnets: &BTreeSet<IpNet>) -> Table {
    let outwards = subnets.iter().filter(|net| net.addr().is_ipv6()).copied().map(Match::NotToNet);
    let matches = Vec::from_iter([Match::FrameTo(gateway), Match::Fragment(Ip::V6)].into_iter().chain(outwards));
    let marks = at(Hook::BridgePrerouting, "fragments", vec![rule(matches, Action::Mark(RETURNS))]);
    guard(of.chains.iter().cloned().chain([marks.into()]).collect())
}

/// The chain for what arrives at one port.
pub fn port(of: &Port) -> Chain {
    let answers = answers(of);
    let mut rules = vec![rule([Match::NotOwnMac(of.mac)], Action::Drop)];
    // This first rule accepts most frames.
    let usual = of.v4.filter(|_| answers.is_empty()).map(|own| Match::From([own.into()].into()));
    rules.extend(usual.map(|matched| rule([matched], Action::Accept)));
    let forged = [
        Match::NotOwnV4(of.v4),
        Match::NotOwnArpMac(of.mac),
        Match::NotOwnArp(of.v4),
        Match::NotOwnV6(of.v6),
        Match::NotOwnNeighbour(of.v6),
        Match::RouterAdvertisement,
        Match::Redirect,
    ];
    rules.extend(forged.map(|matched| rule([matched], Action::Drop)).into_iter().chain(answers));
    Chain::new(of.link.clone(), Entry::Key(Key::Link(of.link.clone())), rules)
}

/// The rules that send a container's answers through the host, if a neighbour has connected to it at an address of the
/// host. They cover ICMP errors too. They also cover all fragments, because only the first fragment contains the ports.
/// The host forwards the fragments that were not such answers.
fn answers(of: &Port) -> Vec<Rule> {
    let Some(bridge) = of.bridge.filter(|_| !of.published.is_empty()) else { return Vec::new() };
    let other = [Ip::V4, Ip::V6].into_iter().flat_map(|ip| [Match::Unreachable(ip), Match::Fragment(ip)]);
    let to_host = [Match::Answers(of.published.clone())].into_iter().chain(other);
    let to_several = rule([Match::NotTo(Receiver::Other)], Action::Accept);
    [to_several].into_iter().chain(to_host.map(|matched| rule([matched], Action::TakeIn(bridge)))).collect()
}
