//! Which of the hosts' links the networks of the cluster avoid.
//!
//! A host could not tell a container from a neighbour on an overlapping link, so no network overlaps a link of any
//! host. But hosts report their links themselves, and a VPN may have a /8: without a limit, one host could leave no
//! subnet for the whole cluster. So half of each address pool stays available to networks, whatever the hosts report.
//! [`State::overlapped_links`] lists the links that are not avoided.

use ipnet::{IpNet, Ipv4Net};
use shoal_common::{Level, NodeId};
use std::{cmp::Reverse, collections::BTreeSet};

use crate::{
    command::ClusterSettings,
    migration,
    state::{NodeKey, State},
};

/// The shortest prefix of a link that networks avoid, for IPv4 and IPv6. A shorter prefix is really a catch-all route,
/// because no link has that many neighbours.
const SHORTEST: (u8, u8) = (8, 16);

/// The prefix length of a host's surroundings. A cloud's network is usually a /16, and a host reaches its other subnets by
/// the default route, so no route shows them.
const SURROUNDINGS_PREFIX_LEN: u8 = 16;

#[derive(Default)]
struct Links {
    clear: Vec<(NodeId, IpNet)>,
    overlapped: Vec<(NodeId, IpNet)>,
}

impl State {
    /// The links that networks must not overlap, each with a host that has it.
    pub(crate) fn clear_links(&self) -> Vec<(NodeId, IpNet)> {
        self.links().clear
    }

    /// The links of hosts that networks may overlap, because avoiding them would leave less than half of an address
    /// pool.
    pub fn overlapped_links(&self) -> Vec<(NodeId, IpNet)> {
        self.links().overlapped
    }

    /// The subnets that the hosts (or only the host `on`) have routes to. They are disjoint and sorted.
    pub(crate) fn routed_subnets(&self, on: Option<NodeId>) -> Vec<IpNet> {
        let nodes = self.nodes.values().filter(|node| !node.left && on.is_none_or(|on| on == node.id));
        IpNet::aggregate(&nodes.flat_map(|node| &node.description.routes).copied().collect())
    }

    /// Whether this route of a host stands for its name server. A real route is reported with a shorter prefix.
    pub fn is_name_server(&self, route: &IpNet) -> bool {
        self.level >= Level::V0_5 && route.prefix_len() == route.max_prefix_len()
    }

    /// The IPv4 ranges around the links and name servers of the hosts (or only of the host `on`), where other machines are likely to be.
    pub(crate) fn surroundings(&self, on: Option<NodeId>) -> Vec<IpNet> {
        if self.level < migration::AVOIDS_SURROUNDINGS {
            return Vec::new();
        }
        let nodes = self.nodes.values().filter(|node| !node.left && on.is_none_or(|on| on == node.id));
        let links = nodes.flat_map(|node| {
            let name_servers = node.description.routes.iter().filter(|it| self.is_name_server(it));
            node.description.underlay.iter().chain(name_servers)
        });
        let links = links.filter(|link| link.addr().is_ipv4());
        let mut ranges = BTreeSet::new();
        ranges.extend(links.map(|link| IpNet::new_assert(link.addr(), SURROUNDINGS_PREFIX_LEN).trunc()));
        Vec::from_iter(ranges)
    }

    fn links(&self) -> Links {
        let mut found = Links::default();
        let Some(cluster) = &self.cluster else { return found };
        let mut budget = Budget::new(&cluster.settings);
        // Visit each link once, the smallest first, so that ordinary LANs are the last to be overlapped.
        for key in self.nodes.keys_from(NodeKey::Link(Reverse(u8::MAX), IpNet::default())) {
            let NodeKey::Link(_, net) = key else { break };
            let hosts = self.nodes.with(key.clone()).map(|node| (node.id, *net));
            if self.has_first_rules() || budget.take(*net) {
                found.clear.extend(hosts.take(1));
            } else {
                found.overlapped.extend(hosts);
            }
        }
        found
    }
}

/// How many addresses of each pool the links may still block.
struct Budget(Vec<(IpNet, u128)>);

impl Budget {
    fn new(settings: &ClusterSettings) -> Self {
        let v4 = settings.address_pools.iter().map(|pool: &Ipv4Net| IpNet::V4(*pool));
        let pools = v4.chain([IpNet::V6(settings.ula_prefix)]);
        Self(pools.map(|pool| (pool, addresses(pool) / 2)).collect())
    }

    fn take(&mut self, link: IpNet) -> bool {
        let shortest = if link.addr().is_ipv4() { SHORTEST.0 } else { SHORTEST.1 };
        if link.prefix_len() < shortest {
            return false;
        }
        let needed = |pool: &IpNet| {
            if link.contains(pool) { Some(addresses(*pool)) } else { pool.contains(&link).then(|| addresses(link)) }
        };
        if self.0.iter().any(|(pool, left)| needed(pool).is_some_and(|n| n > *left)) {
            return false;
        }
        for (pool, left) in &mut self.0 {
            *left -= needed(pool).unwrap_or(0);
        }
        true
    }
}

fn addresses(net: IpNet) -> u128 {
    let bits = if net.addr().is_ipv4() { 32 } else { 128 };
    1u128.checked_shl(bits - u32::from(net.prefix_len())).unwrap_or(u128::MAX)
}
