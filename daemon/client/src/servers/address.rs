//! Decides which addresses of the first server are tried, and which of them the cluster uses.

use ipnet::IpNet;
use shoal_common::net::is_public;
use std::net::IpAddr;

use super::server::{Address, Facts};

/// How many addresses of the first server are tried.
const CANDIDATES_MAX: usize = 32;

/// What the other servers have found at one address of a manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trial {
    pub(super) manager: IpAddr,
    /// For each other server, its way to that address, or why it has none.
    pub(super) ways: Vec<Result<Way, String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Way {
    /// The address that the server would advertise.
    pub(super) own: IpAddr,
    /// Why the manager does not reach that address.
    pub(super) no_way_back: Option<String>,
}

impl Trial {
    pub(super) fn works(&self) -> bool {
        self.ways.iter().all(Result::is_ok)
    }

    fn is_public(&self) -> bool {
        is_public(self.manager) || self.ways.iter().flatten().any(|way| is_public(way.own))
    }

    fn is_one_way(&self) -> bool {
        self.ways.iter().flatten().any(|way| way.no_way_back.is_some())
    }
}

/// The first server's addresses, the most likely one first.
pub(super) fn candidates(all: &[&Facts], subnet: Option<IpNet>) -> Vec<IpAddr> {
    let first = all[0];
    let mut addresses = Vec::from_iter(first.addresses.iter().filter(|it| is_in(subnet, it.net.addr())));
    addresses.sort_by_key(|it| {
        let (ip, is_reached) = (it.net.addr(), Some(it.net.addr()) == first.reached);
        let is_odd = is_beside_public(first, it) || !is_shared(all, it);
        (it.is_bridge && !is_reached, is_public(ip), !is_public(ip) && is_odd, !is_reached, ip.is_ipv6())
    });
    let mut candidates = Vec::from_iter(addresses.iter().map(|it| it.net.addr()).take(CANDIDATES_MAX));
    // A server without the program `ip` names no others.
    candidates.extend(reached(first).filter(|ip| is_in(subnet, *ip) && !candidates.contains(ip)));
    candidates
}

/// The trial by which all servers reach the first one. It is the earliest of those that work in both directions, on a private
/// network.
pub(super) fn best(trials: &[Trial]) -> Option<&Trial> {
    trials.iter().filter(|trial| trial.works()).min_by_key(|trial| (trial.is_one_way(), trial.is_public()))
}

/// The address of a server that is alone, so that none can be tried. `None` leaves the choice to its daemon.
pub(super) fn untried(all: &[&Facts], subnet: Option<IpNet>) -> Option<IpAddr> {
    let first = Some(all[0]).filter(|first| !first.advertises)?;
    let is_likely = |it: &&Address| {
        !is_public(it.net.addr()) && !it.is_bridge && !is_beside_public(first, it) && is_shared(all, it)
    };
    let likely = Vec::from_iter(first.addresses.iter().filter(is_likely).map(|it| it.net.addr()));
    let chosen = candidates(all, subnet).into_iter().find(|ip| subnet.is_some() || likely.contains(ip));
    chosen.or(reached(first))
}

/// The address that a server advertises if its packets to the manager come from `source`, and its settings name none.
pub(super) fn of_other(facts: &Facts, source: Option<IpAddr>, subnet: Option<IpNet>) -> Option<IpAddr> {
    let others = facts.addresses.iter().map(|it| it.net.addr()).filter(|_| subnet.is_some());
    source.map(|ip| lasting(facts, ip)).into_iter().chain(others).find(|ip| is_in(subnet, *ip))
}

/// The kernel may prefer a temporary IPv6 address as a source. The facts have only the lasting one of its subnet.
fn lasting(facts: &Facts, source: IpAddr) -> IpAddr {
    let near = facts.addresses.iter().filter(|it| source.is_ipv6() && it.net.contains(&source));
    near.map(|it| it.net.addr()).min_by_key(|ip| *ip != source).unwrap_or(source)
}

pub(super) fn is_in(subnet: Option<IpNet>, address: IpAddr) -> bool {
    subnet.is_none_or(|subnet| subnet.contains(&address))
}

fn reached(facts: &Facts) -> Option<IpAddr> {
    facts.reached.filter(|ip| !ip.is_loopback())
}

/// Some clouds give the public link a private address that leads nowhere. A public IPv6 address says nothing: private
/// networks have those too.
fn is_beside_public(facts: &Facts, address: &Address) -> bool {
    let is_public_v4 = |other: &Address| other.net.addr().is_ipv4() && is_public(other.net.addr());
    facts.addresses.iter().any(|other| other.link == address.link && is_public_v4(other))
}

/// Whether each other server has another address in the subnet. Virtual machines behind a NAT each may have the same.
fn is_shared(all: &[&Facts], address: &Address) -> bool {
    let is_neighbour = |it: &Address| address.net.contains(&it.net.addr()) && it.net.addr() != address.net.addr();
    all[1..].iter().all(|other| other.addresses.iter().any(is_neighbour))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ssh has reached the first address. The links whose names begin with `br` are bridges.
    fn facts(text: &str) -> Facts {
        let address = |(link, net): (&str, &str)| Address {
            link: link.to_owned(),
            net: net.parse().unwrap(),
            is_bridge: link.starts_with("br"),
        };
        let addresses = Vec::from_iter(text.split(' ').filter_map(|it| it.split_once('=')).map(address));
        Facts { reached: Some(addresses[0].net.addr()), addresses, ..Facts::default() }
    }

    const CLOUD: [&str; 2] = [
        "a=203.0.113.1/24 a=2001:db8::1/64 br=172.17.0.1/16 a=10.19.0.5/16 b=10.114.0.2/20",
        "a=203.0.113.2/24 a=10.19.0.6/16 b=10.114.0.3/20",
    ];

    #[test]
    fn every_address_is_a_candidate_and_a_subnet_leaves_only_its_own() {
        let all = CLOUD.map(facts);
        let shown = |subnet: &str| format!("{:?}", candidates(&all.each_ref(), subnet.parse().ok()));
        assert_eq!(shown(""), "[10.114.0.2, 10.19.0.5, 203.0.113.1, 2001:db8::1, 172.17.0.1]");
        assert_eq!(shown("172.16.0.0/12"), "[172.17.0.1]");
        assert_eq!(shown("192.168.0.0/16"), "[]");
    }

    #[test]
    fn a_server_does_not_advertise_a_temporary_address() {
        let facts = facts("a=2001:db8::1/64 a=2001:db8::2/64");
        let of = |source: &str| of_other(&facts, source.parse().ok(), None).unwrap().to_string();
        assert_eq!(["2001:db8::9f3a:17", "2001:db8::2"].map(of), ["2001:db8::1", "2001:db8::2"]);
    }

    #[test]
    fn a_network_that_works_both_ways_is_preferred_and_then_a_private_one() {
        let way = |own: &str, is_mutual: bool| {
            Ok(Way { own: own.parse().unwrap(), no_way_back: (!is_mutual).then(String::new) })
        };
        let trial = |manager: &str, way| Trial { manager: manager.parse().unwrap(), ways: vec![way] };
        let ranked = [
            trial("10.0.0.1", way("10.0.0.2", true)),
            trial("10.0.0.1", way("203.0.113.2", true)),
            trial("10.0.0.1", way("10.0.2.15", false)),
            trial("203.0.113.1", way("203.0.113.2", false)),
            trial("10.19.0.5", Err(String::new())),
        ];
        for (index, expected) in ranked.iter().enumerate() {
            let worst_first = Vec::from_iter(ranked[index..].iter().rev().cloned());
            assert_eq!(best(&worst_first), Some(expected).filter(|it| it.works()));
        }
    }

    #[test]
    fn without_a_trial_only_a_private_link_of_all_servers_is_preferred_to_the_address_of_ssh() {
        for (servers, subnet, expected) in [
            (&CLOUD[..], "", "10.114.0.2"),
            (&CLOUD[..], "203.0.113.0/24", "203.0.113.1"),
            (&[CLOUD[0], "a=198.51.100.1/24 b=10.1.0.2/20"], "", "203.0.113.1"),
            (&["a=203.0.113.1/24 a=10.19.0.5/16 br=172.17.0.1/16"], "", "203.0.113.1"),
            (&["a=203.0.113.1/32 b=10.0.0.2/32"], "", "10.0.0.2"),
            (&["a=10.0.2.15/24 b=192.168.56.1/24", "a=10.0.2.15/24 b=192.168.56.2/24"], "", "192.168.56.1"),
            (&["a=10.0.1.5/24", "a=10.0.2.5/24"], "", "10.0.1.5"),
        ] {
            let all = Vec::from_iter(servers.iter().copied().map(facts));
            assert_eq!(untried(&Vec::from_iter(&all), subnet.parse().ok()), expected.parse().ok(), "{servers:?}");
        }
    }
}
