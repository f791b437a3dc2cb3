//! What `network update` changes.

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use shoal_common::{Alias, Mtu, name::Labels, network::NetworkSpec, network::StaticNames, subnet::SubnetSpec};
use std::collections::BTreeSet;

/// What it does not name stays, so two changes at the same time do not undo each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkChange {
    pub labels_add: Labels,
    pub labels_remove: Vec<String>,
    pub attachable: Option<bool>,
    pub mtu: Option<MtuChoice>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet: Option<Ipv4Net>,
    /// Each replaces the name's address of its family.
    #[serde(default, skip_serializing_if = "StaticNames::is_empty")]
    pub hosts_add: StaticNames,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts_remove: Vec<Alias>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MtuChoice {
    /// The MTU follows from the links of the hosts.
    Automatic,
    Bytes(Mtu),
}

impl NetworkChange {
    pub fn applied_to(&self, spec: &NetworkSpec) -> NetworkSpec {
        let Self { labels_add, labels_remove, attachable, mtu, encrypted, subnet, hosts_add, hosts_remove } = self;
        let mut labels = spec.labels.clone();
        labels_remove.iter().for_each(|key| drop(labels.remove(key)));
        labels.extend(labels_add.clone());
        let mtu = match mtu {
            None => spec.mtu,
            Some(MtuChoice::Automatic) => None,
            Some(MtuChoice::Bytes(mtu)) => Some(*mtu),
        };
        let (attachable, encrypted) = (attachable.unwrap_or(spec.attachable), encrypted.or(spec.encrypted));
        let mut hosts = spec.hosts.clone();
        let replaced = BTreeSet::from_iter(hosts_add.iter().map(|(name, ip)| (name, ip.is_ipv4())));
        hosts.retain(|(name, ip)| !hosts_remove.contains(name) && !replaced.contains(&(name, ip.is_ipv4())));
        hosts.extend(hosts_add.iter().cloned());
        let mut subnets = spec.subnets.clone();
        if let Some(net) = subnet.map(IpNet::V4) {
            match subnets.iter_mut().find(|it| it.net.addr().is_ipv4()) {
                Some(named) => named.net = net,
                None => subnets.push(SubnetSpec { net, gateway: None, ip_range: None, aux: Default::default() }),
            }
        }
        NetworkSpec { labels, attachable, mtu, encrypted, hosts, subnets, ..spec.clone() }
    }
}
