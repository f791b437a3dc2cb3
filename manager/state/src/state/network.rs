//! A network, and how to find one among thousands: each host has a bridge.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::{Name, NetworkId, NodeId, Subnet, Timestamp, Vni, network::NetworkSpec};
use std::{collections::BTreeSet, iter::successors, sync::Arc};

use crate::{
    pool::{Pool, overlap},
    rows::{Row, Rows},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    pub id: NetworkId,
    pub spec: NetworkSpec,
    /// Only an overlay has a VNI.
    pub vni: Option<Vni>,
    /// The subnets, IPv4 first, with the addresses that are in use.
    pub pools: Vec<Pool>,
    pub created: Timestamp,
    /// Whether hosts keep its subnets off their default routes. That could hide a real machine, so no upgrade sets it: it
    /// begins when host access is switched on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_barrier: bool,
    /// The MTU that an overlay with guests had when its transport changed. Their runtimes' links cannot follow, so it stays
    /// until the last guest has gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_mtu: Option<shoal_common::Mtu>,
    /// While a subnet grows: the hosts that have confirmed its prefix.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub confirmed_by: BTreeSet<NodeId>,
    /// The team that has changed the network's static names. `None`: only root has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_by: Option<shoal_common::owner::Owner>,
}

impl Network {
    pub fn name(&self) -> &Name {
        &self.spec.name
    }

    pub fn subnets(&self) -> impl Iterator<Item = &Subnet> {
        self.pools.iter().map(|p| p.subnet())
    }

    pub fn is_growing(&self) -> bool {
        self.pools.iter().any(Pool::is_growing)
    }

    /// The first subnets of the two networks that overlap.
    pub(crate) fn overlap(&self, other: &Network) -> Option<(IpNet, IpNet)> {
        let pairs = self.subnets().flat_map(|a| other.subnets().map(move |b| (a.net, b.net)));
        pairs.into_iter().find(|(a, b)| overlap(*a, *b))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkKey {
    Name(Arc<str>),
    /// The host that the network is local to. `None`: it belongs to the whole cluster.
    Host(Option<NodeId>),
    Vni(Vni),
    Subnet(IpNet),
    HostAccess,
    Growing,
}

impl Row for Network {
    type Id = NetworkId;
    type Key = NetworkKey;

    fn keys(&self) -> Vec<NetworkKey> {
        let mut keys = vec![NetworkKey::Name(self.name().as_str().into()), NetworkKey::Host(self.spec.driver.node())];
        keys.extend(self.vni.map(NetworkKey::Vni));
        keys.extend(self.spec.host_access.then_some(NetworkKey::HostAccess));
        keys.extend(self.is_growing().then_some(NetworkKey::Growing));
        keys.extend(self.subnets().map(|subnet| NetworkKey::Subnet(subnet.net.trunc())));
        keys
    }
}

impl Rows<Network> {
    pub fn local_to(&self, node: NodeId) -> impl Iterator<Item = &Network> {
        self.with(NetworkKey::Host(Some(node)))
    }

    /// The oldest network of this name. Only networks that are local to different hosts share a name.
    pub(crate) fn first_named(&self, name: &str) -> Option<&Network> {
        self.with(NetworkKey::Name(name.into())).next()
    }

    /// The network of this name that belongs to the cluster or to that host.
    pub(crate) fn named(&self, name: &str, on: Option<NodeId>) -> Option<&Network> {
        let of_cluster = self.first_named(name).filter(|network| network.spec.driver.node().is_none());
        of_cluster.or_else(|| self.local_to(on?).find(|network| network.name().as_str() == name))
    }

    /// Finds a network that overlaps `net`, and returns it with its subnet. With `on`, the local networks of other
    /// hosts are ignored.
    pub(crate) fn overlapping(&self, net: IpNet, on: Option<NodeId>) -> Option<(&Network, IpNet)> {
        let clash = |network| Some((network, Network::subnets(network).find(|own| overlap(net, own.net))?.net));
        if let Some(node) = on {
            return self.with(NetworkKey::Host(None)).chain(self.local_to(node)).find_map(clash);
        }
        // Two subnets are disjoint or nested.
        let inside = self.within(NetworkKey::Subnet(net.trunc())..=NetworkKey::Subnet(net.broadcast().into()));
        let around = successors(net.supernet(), IpNet::supernet).flat_map(|net| self.with(NetworkKey::Subnet(net)));
        inside.chain(around).find_map(clash)
    }
}
