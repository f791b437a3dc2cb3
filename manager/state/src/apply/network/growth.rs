//! Lets the IPv4 subnet of an overlay grow while it is in use.
//!
//! A host with the old prefix sends packets for the new addresses out of the cluster. So tasks get those only when each host of
//! the network has confirmed the prefix. A VIP need not wait, because a host learns of it together with the prefix.

use ipnet::IpNet;
use shoal_common::{
    Invalid, Level, NetworkId, NodeId, Subnet,
    network::{Driver, NetworkSpec},
    service::ContainerSpec,
};
use std::collections::BTreeSet;

use crate::{
    pool::overlap,
    reply::Rejection,
    state::{Network, NetworkKey, State},
};

impl State {
    /// Names what keeps its prefix: guests, and containers that configure their own network.
    pub(super) fn keeping_their_prefix(&self, id: NetworkId) -> impl Iterator<Item = String> {
        let administers = |spec: &ContainerSpec| spec.privileges.administers_network();
        let tasks = self.tasks_of_network(id).filter(move |task| task.spec.containers().any(administers));
        let containers = self.containers_of_network(id).filter(move |container| {
            self.sharing(container).chain([*container]).any(|it| administers(&it.spec.container))
        });
        let tasks = tasks.map(|task| format!("task {}", task.name()));
        tasks.chain(containers.map(|it| format!("container {}", it.spec.name))).chain(self.guests_named(id))
    }

    /// Gives `network`, which is not stored yet, the larger subnet.
    pub(super) fn grow(&self, network: &mut Network, subnet: Subnet) -> Result<(), Rejection> {
        let net = subnet.net;
        self.refuse_overlap(net, &network.spec.driver, true)?;
        let others = self.networks.values().filter(|it| it.id != network.id && network.overlap(it).is_none());
        let mut subnets = others.flat_map(|it| it.subnets().map(move |subnet| (it, subnet.net)));
        if let Some((other, theirs)) = subnets.find(|(_, theirs)| overlap(net, *theirs)) {
            let why = format!("it overlaps {theirs} of network {}; choose a smaller one", other.name());
            return Err(Invalid::because("subnet", net, why).into());
        }
        for named in network.spec.subnets.iter_mut().filter(|it| it.net.addr().is_ipv4()) {
            (named.net, named.ip_range) = (net, subnet.ip_range);
        }
        network.pools[0].grow(subnet);
        network.confirmed_by.clear();
        Ok(self.check_host_access(network)?)
    }

    /// The spec of an earlier release, with the subnet to which its network has grown since.
    pub(in crate::apply) fn with_grown_subnet(&self, earlier: &NetworkSpec) -> NetworkSpec {
        let mut spec = earlier.clone();
        let network = self.networks.named(spec.name.as_str(), None).filter(|_| self.level >= Level::V0_5);
        if let Some(now) = network.filter(|it| it.spec.driver == Driver::Overlay).and_then(|it| it.subnets().next()) {
            for named in spec.subnets.iter_mut().filter(|it| now.net.contains(&it.net)) {
                (named.net, named.ip_range) = (now.net, now.ip_range);
            }
        }
        spec
    }

    /// Whether this confirmation of a host is new.
    pub(super) fn confirms(&self, node: NodeId, id: NetworkId, net: IpNet) -> bool {
        let network = self.networks.get(&id).filter(|it| it.is_growing() && !it.confirmed_by.contains(&node));
        network.is_some_and(|it| it.subnets().any(|subnet| subnet.net == net))
    }

    /// The hosts for which the growth of this network waits.
    pub fn unconfirmed_hosts<'a>(&'a self, network: &'a Network) -> impl Iterator<Item = NodeId> {
        let hosts = network.is_growing().then(|| self.visible().hosts(network.id)).into_iter().flatten();
        hosts.filter(|node| !network.confirmed_by.contains(node) && self.has_workload_on(network.id, *node))
    }

    /// Opens the new addresses of each subnet that waits for no host, after any change of the state.
    pub(in crate::apply) fn settle_growth(&mut self) {
        let due = self.networks.with(NetworkKey::Growing).filter(|it| self.unconfirmed_hosts(it).next().is_none());
        for mut network in Vec::from_iter(due.cloned()) {
            (network.pools[0], network.confirmed_by) = (network.pools[0].grown(), BTreeSet::new());
            self.networks.insert(network.id, network);
        }
    }
}
