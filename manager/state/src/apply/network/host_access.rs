//! Host access: a host has an endpoint of its own on such an overlay, for as long as it has another one there.

use ipnet::IpNet;
use shoal_common::{
    Invalid, NetworkId, NodeId, WorkloadId,
    assignment::EndpointAssignment,
    container::Attachment,
    network::{Driver, TRANSIT_POOLS},
    task::Endpoint,
};
use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    migration,
    pool::overlap,
    reply::{Outcome, Rejection, Reply},
    state::{Network, NetworkKey, Node, State},
    table::key,
};

/// The name under which `State::holders` counts the addresses of hosts.
pub(crate) const HOLDER: &str = "hosts";
pub(crate) const FULL: &str = "no address is free";

impl State {
    pub(in crate::apply) fn set_host_access(&mut self, id: NetworkId, is_on: bool) -> Outcome {
        let mut network = self.network(id)?.clone();
        if network.spec.host_access != is_on {
            network.spec.host_access = is_on;
            network.has_barrier = is_on && self.level >= migration::HAS_BARRIERS;
            self.check_host_access(&network)?;
            self.networks.insert(id, network);
        }
        Ok(Reply::Done)
    }

    /// Refuses a network that would give a host two ways to one address.
    pub(in crate::apply) fn check_host_access(&self, network: &Network) -> Result<(), Invalid> {
        let is_in_hosts = network.spec.host_access || network.spec.driver.node().is_some();
        let mut others = self.networks.with(NetworkKey::HostAccess).filter(|it| is_in_hosts && it.id != network.id);
        if let Some((other, (own, theirs))) = others.find_map(|it| Some((it, network.overlap(it)?))) {
            let why = format!("it overlaps {theirs} of network {}, which has host access", other.name());
            return Err(Invalid::because("subnet", own, why));
        }
        let why = match network.spec.driver {
            _ if !network.spec.host_access => None,
            Driver::Bridge(_) | Driver::Macvlan(_) => Some("only overlay networks have this option".to_owned()),
            Driver::Overlay if network.spec.internal => Some("an internal network is closed to hosts".to_owned()),
            Driver::Overlay if network.subnets().any(|own| TRANSIT_POOLS.iter().any(|it| overlap(own.net, *it))) => {
                Some(format!("hosts use {} and {} for their own links", TRANSIT_POOLS[0], TRANSIT_POOLS[1]))
            }
            Driver::Overlay => self.nodes.values().filter(|it| !it.left).find_map(|it| self.other_way(network, it)),
        };
        why.map_or(Ok(()), |why| Err(Invalid::because("host-access", network.name(), why)))
    }

    /// Describes a link, route or bridge with which the host already reaches addresses of the network.
    fn other_way(&self, network: &Network, node: &Node) -> Option<String> {
        let links = node.description.underlay.iter().map(|net| (*net, "a link"));
        let routes = node.description.routes.iter().filter(|it| !self.is_name_server(it)).map(|net| (*net, "a route"));
        let bridges = self.networks.local_to(node.id).flat_map(Network::subnets).map(|it| (it.net, "a bridge"));
        links.chain(routes).chain(bridges).find_map(|(net, what): (IpNet, &str)| {
            let own = network.subnets().find(|own| overlap(own.net, net))?.net;
            Some(format!("{own} overlaps {net}, {what} of host {}", node.description.hostname))
        })
    }

    /// Gives hosts their endpoints, and takes them away, after any change of the state.
    pub(in crate::apply) fn settle_host_access(&mut self, before: &State) {
        let networks = [before, self].map(|it| it.networks.with(NetworkKey::HostAccess).map(|it| it.id));
        let networks: BTreeSet<NetworkId> = networks.into_iter().flatten().collect();
        if networks.is_empty() {
            return;
        }
        let mut doubtful = BTreeSet::new();
        for (network, id) in before.tasks_by_network.diff(&self.tasks_by_network).map(|row| *changed(&row)) {
            let nodes = [before, self].map(|state| state.node_of(id)).into_iter().flatten();
            doubtful.extend(nodes.filter(|_| networks.contains(&network)).map(|node| (network, node)));
        }
        let mut described = BTreeSet::from_iter(before.nodes.diff(&self.nodes).map(|row| key(&row)));
        let redone = BTreeSet::from_iter(before.networks.diff(&self.networks).map(|row| key(&row)));
        let bridges = redone.iter().flat_map(|id| [before, self].map(|it| it.networks.get(id)?.spec.driver.node()));
        described.extend(bridges.flatten());
        for id in networks {
            doubtful.extend(described.iter().map(|node| (id, *node)));
            let is_on = |state: &State| state.networks.get(&id).is_some_and(|it| it.spec.host_access);
            // An address may have become free for a host that has none.
            let is_redone = redone.contains(&id) || !described.is_empty();
            let hosts = is_redone.then(|| before.visible().hosts(id)).into_iter().flatten();
            let is_doubtful = |node: &NodeId| !is_on(self) || !self.host_endpoints.contains_key(&(id, *node));
            doubtful.extend(hosts.filter(is_doubtful).map(|node| (id, node)));
        }
        // Releases come first. A host that finds no free address stays without one, and is a finding.
        let (have, lack): (Vec<_>, Vec<_>) = doubtful.into_iter().partition(|it| self.host_endpoints.contains_key(it));
        for (network, node) in have.into_iter().chain(lack) {
            _ = self.settle_host(network, node);
        }
    }

    /// Fails, and changes nothing, if the host needs an address and none is free.
    pub(in crate::apply) fn settle_host(&mut self, network: NetworkId, node: NodeId) -> Result<(), Rejection> {
        let open = self.networks.get(&network).filter(|it| it.spec.host_access).zip(self.nodes.get(&node));
        let is_open = open.is_some_and(|(network, node)| self.other_way(network, node).is_none());
        if !(is_open && self.has_workload_on(network, node)) {
            self.release_host(network, node);
        } else if !self.host_endpoints.contains_key(&(network, node)) {
            let id = EndpointAssignment::key_of_host(node);
            // Users name low addresses for their containers.
            let mut wish = Attachment::to(network);
            for ip in self.networks.get(&network).iter().flat_map(|it| &it.pools).filter_map(|pool| pool.highest_free())
            {
                match ip {
                    IpAddr::V4(ip) => wish.v4 = Some(ip),
                    IpAddr::V6(ip) => wish.v6 = Some(ip),
                }
            }
            let endpoint = self.take_endpoint(id, HOLDER, 0, &wish)?;
            self.host_endpoints.insert((network, node), endpoint);
        }
        Ok(())
    }

    pub(in crate::apply) fn release_host(&mut self, network: NetworkId, node: NodeId) {
        if let Some(endpoint) = self.host_endpoints.remove(&(network, node)) {
            self.release_endpoint(EndpointAssignment::key_of_host(node), HOLDER, &endpoint);
        }
    }

    fn node_of(&self, id: WorkloadId) -> Option<NodeId> {
        let of_task = self.tasks.get(&id).and_then(|it| it.node);
        of_task.or_else(|| Some(self.containers.get(&id)?.node)).or_else(|| Some(self.guests.get(&id)?.node))
    }

    pub(super) fn has_workload_on(&self, network: NetworkId, node: NodeId) -> bool {
        let tasks = self.tasks_of_node(node).flat_map(|it| &it.endpoints);
        let containers = self.containers_of_node(node).flat_map(|it| &it.endpoints);
        let guests = self.guests_of_node(node).map(|it| &it.assigned.endpoint);
        tasks.chain(containers).chain(guests).any(|it| it.network == network)
    }

    /// The hosts that have an endpoint of their own on the network.
    pub fn hosts_of_network(&self, id: NetworkId) -> impl Iterator<Item = (NodeId, &Endpoint)> {
        self.host_endpoints.range((id, NodeId(0))..=(id, NodeId(u64::MAX))).map(|((_, node), it)| (*node, it))
    }

    /// The host's own endpoints.
    pub fn endpoints_of_host(&self, node: NodeId) -> impl Iterator<Item = &Endpoint> {
        self.networks.with(NetworkKey::HostAccess).filter_map(move |it| self.host_endpoints.get(&(it.id, node)))
    }

    /// The subnets for which another program of the host may translate packets that would then take its default route.
    pub(crate) fn out_of_reach(&self, node: NodeId) -> BTreeSet<IpNet> {
        let lacks = |network: &&Network| {
            !self.host_endpoints.contains_key(&(network.id, node))
                && self.nodes.get(&node).is_some_and(|node| self.other_way(network, node).is_none())
        };
        self.networks.with(NetworkKey::HostAccess).filter(lacks).flat_map(Network::subnets).map(|it| it.net).collect()
    }

    /// The subnets that must not take the host's default route, whether or not it has an address there.
    pub(crate) fn barriers(&self, node: NodeId) -> BTreeSet<IpNet> {
        let is_barred = |network: &&Network| {
            network.has_barrier && self.nodes.get(&node).is_some_and(|node| self.other_way(network, node).is_none())
        };
        self.networks
            .with(NetworkKey::HostAccess)
            .filter(is_barred)
            .flat_map(Network::subnets)
            .map(|it| it.net)
            .collect()
    }

    /// The hosts that should have an endpoint on the network and have none, each with the reason.
    pub fn hosts_without_access(&self, network: &Network) -> Vec<(NodeId, String)> {
        let hosts = network.spec.host_access.then(|| self.visible().hosts(network.id)).into_iter().flatten();
        let hosts = hosts.filter(|node| !self.host_endpoints.contains_key(&(network.id, *node)));
        let why = |node: &Node| self.other_way(network, node).unwrap_or_else(|| FULL.to_owned());
        hosts.filter_map(|node| Some((node, why(self.nodes.get(&node)?)))).collect()
    }
}

fn changed<'a, T>(row: &imbl::ordset::DiffItem<'a, 'a, T>) -> &'a T {
    match row {
        imbl::ordset::DiffItem::Add(it) | imbl::ordset::DiffItem::Remove(it) => it,
    }
}
