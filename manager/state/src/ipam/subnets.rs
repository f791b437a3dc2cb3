//! Subnets: those that users name are checked; the others come from the cluster's pools, next-fit.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_common::{
    Invalid, Level, NodeId, Subnet,
    network::{Driver, NetworkSpec},
    subnet::{DEFAULT_POOL, SubnetSpec},
};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use crate::{
    command::ClusterSettings,
    migration,
    pool::{Pool, overlap},
    reply::Rejection,
    state::{Network, State},
};

/// The pools for networks that are local to one host, each with its prefix length. They are Docker's, because users'
/// firewalls know them.
const LOCAL_POOLS: [(&str, u8); 7] = [
    ("172.17.0.0/16", 16),
    ("172.18.0.0/15", 16),
    ("172.20.0.0/14", 16),
    ("172.24.0.0/14", 16),
    ("172.28.0.0/14", 16),
    ("192.168.0.0/16", 20),
    ("10.128.0.0/9", 20),
];

/// An automatic subnet begins a block with this prefix length while there is one, so that it can grow.
const ROOM_PREFIX_LEN: u8 = 20;
/// Where a new cluster begins in the default pool. LANs are usually at its beginning, and the defaults of Kubernetes, k3s and
/// Podman are below or far above.
const FIRST_OF_DEFAULT_POOL: Ipv4Addr = Ipv4Addr::new(10, 171, 0, 0);

pub(crate) fn local_pools() -> [(Ipv4Net, u8); 7] {
    LOCAL_POOLS.map(|(pool, length)| (pool.parse().expect("a constant that is a subnet"), length))
}

impl State {
    /// The pools of a new network, IPv4 first. Every network has IPv4.
    pub(crate) fn take_subnets(&mut self, spec: &NetworkSpec) -> Result<Vec<Pool>, Rejection> {
        let cluster = self.cluster.clone().ok_or(Rejection::NotInitialised)?;
        let node = spec.driver.node();
        let (mut v4, mut v6) = (None, None);
        for wanted in &spec.subnets {
            let subnet = wanted.settle()?;
            self.refuse_second_bridge(subnet.net, spec)?;
            self.refuse_overlap(subnet.net, &spec.driver, spec.allow_overlap)?;
            let family = if subnet.net.addr().is_ipv4() { &mut v4 } else { &mut v6 };
            if family.is_some() {
                return Err(Invalid::new("subnet", subnet.net, "at most one subnet for each address family").into());
            }
            let pool = Pool::new(subnet);
            if pool.total() == 0 {
                return Err(
                    Invalid::new("ip-range", pool.subnet().net, "a range with at least one usable address").into()
                );
            }
            *family = Some(pool);
        }
        if v4.is_none() {
            v4 = Some(Pool::new(match node {
                Some(node) => self.next_local_v4(node)?,
                None => self.next_v4(&cluster.settings)?,
            }));
        }
        if v6.is_none() && spec.ipv6 {
            v6 = Some(Pool::new(self.next_v6(&cluster.settings)?));
        }
        Ok(v4.into_iter().chain(v6).collect())
    }

    /// A bridge of the same host that overlaps this subnet of a bridge. The host has one routing table for both, so what it
    /// sends to one may reach the other. It forwards nothing to internal ones.
    pub fn bridge_in_the_way(&self, net: IpNet, spec: &NetworkSpec) -> Option<(&Network, IpNet)> {
        let others = self.networks.local_to(spec.driver.node()?);
        let mut others = others.filter(|other| other.spec.name != spec.name && !(other.spec.internal && spec.internal));
        others.find_map(|other| Some((other, other.subnets().find(|own| overlap(net, own.net))?.net)))
    }

    fn refuse_second_bridge(&self, net: IpNet, spec: &NetworkSpec) -> Result<(), Invalid> {
        let Some((bridge, other)) = self.bridge_in_the_way(net, spec).filter(|_| self.level >= migration::KNOWS_LANS)
        else {
            return Ok(());
        };
        let why = format!(
            "it overlaps {other} of network {}, a bridge of the same host; choose another subnet",
            bridge.name()
        );
        Err(Invalid::because("subnet", net, why))
    }

    /// Refuses a subnet that overlaps a host's own link: the host could not tell a container from a neighbour. (On a
    /// macvlan they are neighbours.) A local network can only clash with that host's and with the cluster's networks.
    pub(crate) fn refuse_overlap(&self, net: IpNet, driver: &Driver, allowed: bool) -> Result<(), Rejection> {
        let here = driver.node();
        let on_the_underlay = matches!(driver, Driver::Macvlan(_));
        let links = if on_the_underlay { Vec::new() } else { self.links_met(here) };
        if let Some((node, other)) = links.into_iter().find(|(_, other)| overlap(net, *other)) {
            return Err(Rejection::UnderlayOverlap {
                subnet: net.to_string(),
                other: other.to_string(),
                node: self.node_name(node),
            });
        }
        if allowed {
            return Ok(());
        }
        match self.networks.overlapping(net, here) {
            Some((network, other)) => Err(Rejection::SubnetOverlap {
                subnet: net.to_string(),
                other: other.to_string(),
                holder: format!("network {}", network.name()),
            }),
            None => Ok(()),
        }
    }

    /// The links that a network must not overlap. For a network local to one host: all of that host's links.
    fn links_met(&self, on: Option<NodeId>) -> Vec<(NodeId, IpNet)> {
        match on {
            None => self.clear_links(),
            Some(node) => {
                let links = self.nodes.get(&node).into_iter().flat_map(|n| n.description.underlay.iter().copied());
                links.map(|net| (node, net)).collect()
            }
        }
    }

    fn next_v4(&mut self, settings: &ClusterSettings) -> Result<Subnet, Rejection> {
        // Start after the last subnet in its pool, continue with the other pools, and end with the first pool again.
        let start = self.last_subnet_v4.and_then(|last| settings.address_pools.iter().position(|p| p.contains(&last)));
        let (before, from) = settings.address_pools.split_at(start.unwrap_or(0));
        let after = self.last_subnet_v4.map_or(0, |last| u64::from(u32::from(last.broadcast())) + 1);
        let first = from.iter().take(1).map(|pool| (pool, if start.is_some() { after } else { 0 }));
        let rest = from.iter().skip(1).chain(before).chain(from.iter().take(1)).map(|pool| (pool, 0));
        let (mut starts, length) = (Vec::from_iter(first.chain(rest)), settings.subnet_prefix_len);
        let mut lengths = vec![length];
        if self.level >= Level::V0_5 {
            let high = (&DEFAULT_POOL, u64::from(FIRST_OF_DEFAULT_POOL.to_bits()));
            if let Some(at) = starts.iter().position(|it| *it == (&DEFAULT_POOL, 0)) {
                starts.insert(at, high);
            }
            lengths.insert(0, length.min(ROOM_PREFIX_LEN));
            lengths.dedup();
        }
        // A pool that is too small for any room keeps its turn.
        let block_in = |pool: &Ipv4Net, block: u8| if pool.prefix_len() > block { length } else { block };
        let places =
            lengths.iter().flat_map(|block| starts.iter().map(move |(pool, at)| (**pool, block_in(pool, *block), *at)));
        let found = self.first_free(&Vec::from_iter(places), None, self.avoided_surroundings(&settings.address_pools));
        let block = found.ok_or_else(|| self.pools_are_full(&settings.address_pools))?;
        let net = Ipv4Net::new_assert(block.addr(), length);
        self.last_subnet_v4 = Some(net);
        settled(IpNet::V4(net))
    }

    /// Only the default pool avoids the hosts' surroundings. Whoever has chosen a pool knows better what is around them.
    fn avoided_surroundings(&self, pools: &[Ipv4Net]) -> Vec<IpNet> {
        if !pools.contains(&DEFAULT_POOL) || (self.level < Level::V0_5 && pools.len() > 1) {
            return Vec::new();
        }
        Vec::from_iter(self.surroundings(None).into_iter().filter(|range| overlap(*range, DEFAULT_POOL.into())))
    }

    fn pools_are_full(&self, pools: &[Ipv4Net]) -> Rejection {
        let listed = Vec::from_iter(pools.iter().map(Ipv4Net::to_string)).join(", ");
        let subnets = self.networks.values().flat_map(|n| n.subnets()).filter(|s| s.net.addr().is_ipv4());
        if self.level < Level::V0_5 {
            return Rejection::PoolExhausted { pool: listed, used: subnets.count() };
        }
        let networks = subnets.filter(|s| pools.iter().any(|pool| overlap(s.net, (*pool).into()))).count();
        Rejection::PoolsFull { pools: listed, networks }
    }

    /// The first subnet that is free on this host. Local networks of two hosts may have the same subnet, because they
    /// never meet.
    fn next_local_v4(&self, node: NodeId) -> Result<Subnet, Rejection> {
        let places = local_pools().map(|(pool, length)| (pool, length, 0));
        match self.first_free(&places, Some(node), self.surroundings(Some(node))) {
            Some(net) => settled(IpNet::V4(net)),
            None => {
                let pools: Vec<&str> = LOCAL_POOLS.iter().map(|(pool, _)| *pool).collect();
                Err(Rejection::PoolExhausted { pool: pools.join(", "), used: self.networks.local_to(node).count() })
            }
        }
    }

    /// Searches pools, each given with a prefix length and a start address. Containers cannot reach the machines that are
    /// in their own subnet. So a subnet in the hosts' `surroundings` is the second choice, and one that hosts have routes
    /// into is the last. Both are still allowed, so that a wide route does not leave the cluster without subnets.
    fn first_free(
        &self,
        places: &[(Ipv4Net, u8, u64)],
        on: Option<NodeId>,
        surroundings: Vec<IpNet>,
    ) -> Option<Ipv4Net> {
        let (taken, routes) = (self.obstacles(on), self.routed_subnets(on));
        let both = IpNet::aggregate(&surroundings.into_iter().chain(routes.iter().copied()).collect());
        [both, routes, Vec::new()].iter().find_map(|avoided| {
            let in_the_way = |net: IpNet| {
                let next = avoided.partition_point(|other| other.broadcast() < net.network());
                avoided.get(next).copied().filter(|other| overlap(net, *other)).or_else(|| taken(net))
            };
            places.iter().find_map(|(pool, length, at)| first_gap(pool, *length, *at, &in_the_way))
        })
    }

    /// Finds a link or a subnet that a new subnet (local to `on`, if given) would overlap.
    fn obstacles(&self, on: Option<NodeId>) -> impl Fn(IpNet) -> Option<IpNet> {
        let links = self.links_met(on);
        move |net| {
            let link = links.iter().map(|(_, link)| *link).find(|link| overlap(net, *link));
            link.or_else(|| Some(self.networks.overlapping(net, on)?.1))
        }
    }

    fn next_v6(&mut self, settings: &ClusterSettings) -> Result<Subnet, Rejection> {
        let ula = settings.ula_prefix;
        let in_use: Vec<IpNet> = self
            .networks
            .values()
            .flat_map(|n| n.subnets().map(|s| s.net))
            .chain(self.clear_links().into_iter().map(|(_, net)| net))
            .filter(|net| overlap(*net, IpNet::V6(ula)))
            .collect();
        let count: u128 = 1 << (64 - ula.prefix_len());
        let base = u128::from(ula.network());
        let start = match self.last_subnet_v6 {
            Some(last) => ((u128::from(last.network()) - base) >> 64) + 1,
            None => 0,
        };
        // Each subnet in use blocks at least one candidate, but a short prefix (a user's /48) may block all.
        let found = (start..count).chain(0..start.min(count)).find_map(|n| {
            let net = Ipv6Net::new(Ipv6Addr::from(base + (n << 64)), 64).expect("64 is a prefix length of IPv6");
            (!in_use.iter().any(|other| overlap(*other, IpNet::V6(net)))).then_some(net)
        });
        let Some(net) = found else {
            return Err(Rejection::PoolExhausted { pool: ula.to_string(), used: in_use.len() });
        };
        self.last_subnet_v6 = Some(net);
        settled(IpNet::V6(net))
    }
}

/// The first subnet of that length in `pool`, at or after the address `at`, for which `taken` finds nothing.
fn first_gap(pool: &Ipv4Net, prefix_len: u8, at: u64, taken: &impl Fn(IpNet) -> Option<IpNet>) -> Option<Ipv4Net> {
    let size = 1u64 << (32 - prefix_len);
    let (first, last) = (u64::from(u32::from(pool.network())), u64::from(u32::from(pool.broadcast())));
    let mut candidate = at.max(first).next_multiple_of(size);
    while candidate + size - 1 <= last {
        let net = Ipv4Net::new(u32::try_from(candidate).ok()?.into(), prefix_len).ok()?;
        let Some(IpNet::V4(other)) = taken(net.into()) else { return Some(net) };
        candidate = (u64::from(u32::from(other.broadcast())) + 1).next_multiple_of(size);
    }
    None
}

fn settled(net: IpNet) -> Result<Subnet, Rejection> {
    Ok(SubnetSpec { net, gateway: None, ip_range: None, aux: BTreeMap::new() }.settle()?)
}
