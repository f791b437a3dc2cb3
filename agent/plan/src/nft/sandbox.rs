//! The table of a network's sandbox: its VIPs and the published ports of its containers.
//!
//! A named map cannot hold a VIP's backends, because the rule that picks one contains their count. A task that reaches
//! itself through its VIP is masqueraded, so that its reply passes the sandbox.

use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

use super::{
    Action, Addresses, Backend, Chain, Entry, Flows, Hook, Interface, Ip, Key, Map, Match, Publication, Table, at,
    backend, guard, link_local, publish, rule, table,
};
use crate::{
    names,
    shared::{Set, Shared},
    transit::OWN_PROGRAMS,
};

/// The backends of one VIP, in blocks of neighbouring addresses. If there are many, each block has a chain of its own,
/// so that a change of one backend writes one block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backends(BTreeMap<u128, Shared<Addresses>>);

/// How many addresses a block has, as a power of 2.
const BLOCK_BITS: u32 = 6;

fn block(ip: IpAddr) -> u128 {
    let bits = match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    bits >> BLOCK_BITS
}

impl Backends {
    pub fn insert(&mut self, ip: IpAddr) {
        self.0.entry(block(ip)).or_default().insert(ip);
    }

    pub fn remove(&mut self, ip: IpAddr) {
        if let Some(these) = self.0.get_mut(&block(ip)) {
            these.remove(&ip);
            if these.is_empty() {
                self.0.remove(&block(ip));
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = IpAddr> {
        self.0.values().flat_map(|these| these.iter().copied())
    }

    fn len(&self) -> usize {
        self.0.values().map(|these| these.len()).sum()
    }
}

impl FromIterator<IpAddr> for Backends {
    fn from_iter<T: IntoIterator<Item = IpAddr>>(all: T) -> Self {
        let mut backends = Self::default();
        all.into_iter().for_each(|ip| backends.insert(ip));
        backends
    }
}

/// A VIP, and where its connections go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vip {
    pub ip: IpAddr,
    /// The name of its chain.
    pub chain: String,
    pub backends: Backends,
}

/// What a sandbox's table is made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sandbox {
    pub vips: Vec<Vip>,
    /// All backends of the VIPs.
    pub leads: Set<Backend>,
    /// The addresses of the containers on this host.
    pub here: BTreeSet<IpAddr>,
    /// The addresses of the containers that reach no link-local address.
    pub kept_from_link_local: Addresses,
    /// Published ports of containers. Their connections arrive over the uplink, at its address in the sandbox.
    pub ports: Vec<Publication>,
    /// The host's addresses on the uplink, each with the ports of containers that see the gateway in its place.
    pub routed: Vec<(IpAddr, BTreeSet<SocketAddr>)>,
    /// The network's gateways, each with the host's address on the uplink, to which it leads. An internal network has no uplink.
    pub gateways: Vec<(IpAddr, Option<IpAddr>)>,
    /// Whether packets that leave over the uplink get the uplink's address.
    pub masquerade: bool,
    /// The network's subnets.
    pub pools: BTreeSet<IpNet>,
    /// All endpoints of the network, here and elsewhere.
    pub alive: Set<Backend>,
}

/// The sandbox's table. It translates each connection to a VIP to a random backend, and keeps the client's address. A
/// VIP without backends refuses connections at once. `chain` returns the chain of a block of backends, from a cache or
/// from [`one_of`].
pub fn sandbox(of: &Sandbox, mut chain: impl FnMut(String, &Shared<Addresses>) -> Shared<Chain>) -> Table {
    // Masquerading would end its connections when the gateway's address gets another prefix.
    let as_gateway = |ip: Ip| {
        let gateway = of.gateways.iter().find(|(own, _)| Ip::of(*own) == ip);
        gateway.map_or(Action::Masquerade, |(own, _)| Action::TranslateSource(*own))
    };
    let (mut chains, mut pre, mut post, mut input) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    chains.extend(link_local::refused(&of.kept_from_link_local).map(Shared::from));
    for family in [Ip::V4, Ip::V6] {
        let is_of_family = |ip: &IpAddr| ip.is_ipv4() == (family == Ip::V4);
        let mut dead = Addresses::new();
        for vip in of.vips.iter().filter(|vip| is_of_family(&vip.ip)) {
            match vip.backends.0.is_empty() {
                true => drop(dead.insert(vip.ip)),
                false => chains.extend(chains_of(vip, &mut chain)),
            }
        }
        // The rule exists even without VIPs, so that the first VIP only adds an element to the map.
        pre.push(rule([], Action::GotoBy(Map::Vips(family))));
        let is_backend = |ip: &IpAddr| is_of_family(ip) && of.leads.contains(&whole(*ip));
        let themselves: Addresses = of.here.iter().copied().filter(is_backend).collect();
        if !themselves.is_empty() {
            // Masquerade a backend that reaches itself through a VIP. It would see its own address as the client's, and
            // its answer would bypass the translation.
            post.push(rule([Match::Translated, Match::ToItself(themselves)], as_gateway(family)));
        }
        if !dead.is_empty() {
            input.push(rule([Match::To(dead.clone()), Match::Tcp], Action::Reset));
            input.push(rule([Match::To(dead)], Action::Reject));
        }
    }
    pre.extend(publish(&of.ports, false));
    for (gateway, host) in of.gateways.iter().filter_map(|(own, host)| Some((*own, (*host)?))) {
        pre.push(rule([Match::To([gateway].into()), Match::HasPorts], Action::TranslateToOneOf([host].into())));
    }
    for own in OWN_PROGRAMS {
        if of.ports.iter().any(|port| Ip::of(port.to.ip()) == Ip::of(own)) {
            post.push(rule([Match::Translated, Match::From([own].into())], as_gateway(Ip::of(own))));
        }
    }
    for (host, to) in &of.routed {
        post.push(rule(
            [Match::Translated, Match::From([*host].into()), Match::ToOneOf(to.clone())],
            as_gateway(Ip::of(*host)),
        ));
    }
    if of.masquerade {
        post.push(rule([Match::Out(Interface::Named(names::uplink().to_string()))], Action::Masquerade));
    }
    chains.push(at(Hook::NatPrerouting, "pre", pre).into());
    chains.push(at(Hook::NatPostrouting, "post", post).into());
    chains.push(at(Hook::FilterInput, "in", input).into());
    let mut leads = of.leads.clone();
    leads.extend(of.ports.iter().map(|port| backend(port.to)));
    table(chains, leads, Flows { alive: of.alive.clone(), pools: of.pools.clone(), ..Flows::default() })
}

/// The table that undoes the sandbox's TTL decrement for packets on the uplink. An overlay then seems one hop from the
/// outside, like a bridge. Some servers answer with a small TTL on purpose: the metadata service of EC2 uses 2.
pub fn hops() -> Shared<Table> {
    static TABLE: LazyLock<Shared<Table>> = LazyLock::new(|| {
        let uplink = || Interface::Named(names::uplink().to_string());
        let both = |matches: &[Match]| [Ip::V4, Ip::V6].map(|ip| rule(matches, Action::AddHop(ip))).into();
        // Raise the TTL of inbound packets before the sandbox decrements it, so that a TTL of 1 is enough. Raise that
        // of outbound packets afterwards, so that `traceroute` sees the gateway. A packet that turns back is raised
        // only once, or it could loop for ever.
        let inwards = at(Hook::AfterNatPrerouting, "inwards", both(&[Match::In(uplink())]));
        let outwards = at(Hook::FilterForward, "outwards", both(&[Match::Out(uplink()), Match::NotIn(uplink())]));
        guard(vec![inwards.into(), outwards.into()]).into()
    });
    TABLE.clone()
}

/// The backend that stands for all ports of an address.
pub(crate) fn whole(ip: IpAddr) -> Backend {
    Backend { ip, port: None }
}

/// The chains of a VIP: a single one if its backends fit into a block, or else one per block and one that chooses among
/// them.
fn chains_of(vip: &Vip, chain: &mut impl FnMut(String, &Shared<Addresses>) -> Shared<Chain>) -> Vec<Shared<Chain>> {
    let first = |action| Chain::new(vip.chain.clone(), Entry::Key(Key::Vip(vip.ip)), vec![rule([], action)]).into();
    if vip.backends.len() <= 1 << BLOCK_BITS {
        return vec![first(Action::TranslateToOneOf(vip.backends.iter().collect()))];
    }
    let named = |(block, these)| (format!("{}_{block:x}", vip.chain), these);
    let blocks: Vec<(String, &Shared<Addresses>)> = vip.backends.0.iter().map(named).collect();
    let shares = blocks.iter().map(|(name, these)| (name.clone(), these.len())).collect();
    std::iter::once(first(Action::GotoOneOf(shares)))
        .chain(blocks.into_iter().map(|(name, these)| chain(name, these)))
        .collect()
}

/// The chain of a block, which leads to these backends.
pub fn one_of(name: String, these: &Addresses) -> Chain {
    Chain::new(name, Entry::Named, vec![rule([], Action::TranslateToOneOf(these.clone()))])
}
