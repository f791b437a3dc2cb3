//! Creates and removes networks, and each host's default bridge.

mod change;
mod data_path;
mod difference;
mod floating;
mod growth;
mod guest;
pub(crate) mod host_access;
mod lan;
mod lease;
mod policy;
pub(super) mod ports;

use shoal_common::{
    Invalid, Level, LinkName, NetworkId, NodeId, ServiceId, WorkloadId,
    container::Wanted,
    name::Labels,
    net::is_public,
    network::{BridgeOptions, Driver, NetworkSpec},
    node::{DefaultBridge, Transport},
    subnet::SubnetSpec,
    tunnel::Turn,
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, not_found};
use crate::{
    ipam::addresses::{guest_holder, lease_holder},
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{KeyTurn, Network, State},
};

/// The networks that every host has.
const PREDEFINED: [&str; 3] = [BridgeOptions::DEFAULT_NAME, "host", "none"];
/// How many users of a network a rejection names; the others are counted.
const USERS_NAMED: usize = 5;

impl State {
    pub(super) fn create_network(&mut self, entry: Entry, spec: &NetworkSpec) -> Outcome {
        let node = spec.driver.node();
        if let Some(node) = node.filter(|node| !self.nodes.contains_key(node)) {
            return Err(not_found("node", node));
        }
        let predefined = match &spec.driver {
            Driver::Bridge(bridge) => bridge.is_default,
            Driver::Overlay | Driver::Macvlan(_) => false,
        };
        if PREDEFINED.contains(&spec.name.as_str()) && !predefined {
            let reason = "this name is reserved: every host has networks called bridge, host and none";
            return Err(Invalid::because("name", &spec.name, reason).into());
        }
        // Two networks may have the same name only if they are local to different hosts.
        let holder = match node {
            Some(_) => self.networks.named(spec.name.as_str(), node),
            None => self.networks.first_named(spec.name.as_str()),
        };
        if let Some(holder) = holder {
            return Err(Rejection::NameTaken {
                kind: "network".to_owned(),
                name: spec.name.clone(),
                holder: format!("another {} network", holder.spec.driver),
            });
        }
        let pools = self.take_subnets(spec)?;
        self.refuse_bridge_link(spec)?;
        let vni = match spec.driver {
            Driver::Overlay => Some(self.take_vni()?),
            Driver::Bridge(_) | Driver::Macvlan(_) => None,
        };
        let spec = NetworkSpec { encrypted: self.option_encrypted(spec, None)?, ..spec.clone() };
        self.begin_turns(entry, &spec)?;
        let id = NetworkId(self.next_id());
        let has_barrier = spec.host_access && self.level >= migration::HAS_BARRIERS;
        let network = Network {
            id,
            spec,
            vni,
            pools,
            created: entry.at,
            has_barrier,
            kept_mtu: None,
            confirmed_by: BTreeSet::new(),
            named_by: None,
        };
        self.check_host_access(&network)?;
        self.networks.insert(id, network);
        Ok(Reply::Network(id))
    }

    fn begin_turns(&mut self, entry: Entry, spec: &NetworkSpec) -> Result<(), Rejection> {
        let has_none = self.cluster.as_ref().is_some_and(|it| it.transport.is_none() && it.keys.turn == Turn(0));
        if spec.asks_for_encryption() && has_none {
            self.cluster_mut()?.keys = KeyTurn { turn: Turn(1), since: entry.at };
        }
        Ok(())
    }

    /// The option `encrypted` that a network gets. `old` is its present spec, if it exists.
    pub(super) fn option_encrypted(
        &self,
        spec: &NetworkSpec,
        old: Option<&NetworkSpec>,
    ) -> Result<Option<bool>, Invalid> {
        let by_default = self.cluster.as_ref().is_some_and(|cluster| cluster.settings.encryption.by_default);
        match spec.driver {
            Driver::Overlay if self.level < Level::V0_5 => Ok(spec.encrypted.or(by_default.then_some(true))),
            Driver::Overlay if self.transport() == Some(Transport::Vxlan) && spec.asks_for_encryption() => {
                let why = "the cluster is plain: run 'shoal cluster update --encrypted', or leave out this option";
                Err(Invalid::because(
                    "encrypted",
                    true,
                    format!("network {} asks for encryption, but {why}", spec.name),
                ))
            }
            Driver::Overlay => {
                // A cluster that waits to be encrypted must not begin to send a new network over the internet in clear.
                let has_public_host = || self.nodes.values().any(|node| is_public(node.description.vtep));
                let is_due = self.transport().is_none() && !self.is_meant_to_be_plain();
                let of_new = || (is_due && (by_default || has_public_host())).then_some(true);
                // Earlier releases have set the option by themselves, so no file ends it by its silence.
                Ok(spec.encrypted.or_else(|| old.map_or_else(of_new, |old| old.encrypted)))
            }
            Driver::Bridge(_) | Driver::Macvlan(_) if spec.asks_for_encryption() => {
                Err(Invalid::because("encrypted", true, "only overlay networks have this option"))
            }
            Driver::Bridge(_) | Driver::Macvlan(_) => Ok(None),
        }
    }

    pub(super) fn remove_network(&mut self, id: NetworkId) -> Outcome {
        let network = self.networks.get(&id).ok_or_else(|| not_found("network", id))?;
        if matches!(&network.spec.driver, Driver::Bridge(bridge) if bridge.is_default) {
            return Err(Rejection::PredefinedNetwork { network: network.name().to_string() });
        }
        if let Some(users) = listed_users(self.users_of_network(id)) {
            return Err(Rejection::NetworkInUse { network: network.name().clone(), users });
        }
        let hosts = Vec::from_iter(self.hosts_of_network(id).map(|(node, _)| node));
        hosts.into_iter().for_each(|node| self.release_host(id, node));
        self.networks.remove(&id);
        self.policies.remove(&id);
        self.reservations.forget_network(id);
        Ok(Reply::Done)
    }

    /// Names what keeps a network from being removed.
    pub(super) fn users_of_network(&self, id: NetworkId) -> impl Iterator<Item = String> {
        let services = self.services_of_network(id).map(|s| format!("service {}", s.spec.name));
        // Tasks of a service that still names the network are covered by the service.
        let leaving = self
            .tasks_of_network(id)
            .filter(move |t| !self.services_by_network.contains(&(id, t.service)))
            .map(|t| format!("task {} (still ending)", t.name()));
        let others = self.containers_named(id).chain(self.guests_named(id)).chain(self.leases_named(id));
        services.chain(leaving).chain(others)
    }

    fn containers_named(&self, id: NetworkId) -> impl Iterator<Item = String> {
        self.containers_of_network(id).map(|c| format!("container {} of {}", c.spec.name, self.node_name(c.node)))
    }

    fn guests_named(&self, id: NetworkId) -> impl Iterator<Item = String> {
        self.guests_of_network(id).map(|g| format!("{} of {}", guest_holder(&g.assigned.spec), self.node_name(g.node)))
    }

    fn leases_named(&self, id: NetworkId) -> impl Iterator<Item = String> {
        self.leases_of(id).map(|(key, _)| lease_holder(key))
    }

    /// Whether the network is in use, but only by tasks and containers that are being removed.
    pub fn is_only_ended_on(&self, network: NetworkId) -> bool {
        let mut tasks = self.tasks_of_network(network).peekable();
        let mut containers = self.containers_of_network(network).peekable();
        (tasks.peek().is_some() || containers.peek().is_some())
            && self.services_of_network(network).next().is_none()
            && self.guests_of_network(network).next().is_none()
            && self.leases_of(network).next().is_none()
            && tasks.all(|task| !self.services.contains_key(&task.service))
            && containers.all(|container| container.wanted == Wanted::Removed)
    }

    /// Refuses a macvlan network on a host that has no parent link for it.
    pub(super) fn refuse_without_parent(&self, id: NetworkId, node: NodeId) -> Result<(), Rejection> {
        let network = self.network(id)?;
        if network.spec.driver.reaches(node) {
            return Ok(());
        }
        Err(Rejection::NoParent { network: network.name().clone(), node: self.node_name(node) })
    }

    /// Refuses a bridge link name that another bridge of the host already has.
    fn refuse_bridge_link(&self, spec: &NetworkSpec) -> Result<(), Rejection> {
        let Driver::Bridge(new) = &spec.driver else { return Ok(()) };
        let clash = |n: &&Network| match &n.spec.driver {
            Driver::Bridge(other) => new.link.is_some() && other.link == new.link,
            Driver::Overlay | Driver::Macvlan(_) => false,
        };
        match (self.networks.local_to(new.node).find(clash), &new.link) {
            (Some(holder), Some(link)) => {
                let reason = format!("this link is the bridge of network {}", holder.name());
                Err(Invalid::because("com.docker.network.bridge.name", link, reason).into())
            }
            (Some(_) | None, _) => Ok(()),
        }
    }

    /// Creates, replaces or removes a host's default bridge, as its daemon asks. A bridge in use stays as it is.
    pub(super) fn ensure_default_bridge(&mut self, entry: Entry, node: NodeId) -> Result<(), Rejection> {
        let wanted = self.nodes.get(&node).and_then(|n| n.description.default_bridge.clone());
        let wanted = wanted.map(|wanted| default_bridge_spec(node, wanted)).transpose()?;
        let there = self.default_bridge(node).and_then(|id| self.networks.get(&id));
        if let Some((id, spec)) = there.map(|n| (n.id, &n.spec)) {
            let is_used =
                self.tasks_by_network.range((id, WorkloadId(0))..=(id, WorkloadId(u64::MAX))).next().is_some()
                    || self.leases_of(id).next().is_some();
            if is_used || wanted.as_ref() == Some(spec) {
                return Ok(());
            }
            self.networks.remove(&id);
        }
        wanted.map_or(Ok(()), |spec| self.create_network(entry, &spec).map(drop))
    }

    /// Removes the networks that are local to this host, and its own endpoints on the others.
    pub(super) fn forget_networks_of(&mut self, node: NodeId) {
        let joined = Vec::from_iter(self.endpoints_of_host(node).map(|it| it.network));
        joined.into_iter().for_each(|network| self.release_host(network, node));
        let gone: Vec<NetworkId> = self.networks.local_to(node).map(|n| n.id).collect();
        for id in gone {
            let leases: Vec<String> = self.leases_of(id).map(|(key, _)| key.to_owned()).collect();
            leases.iter().for_each(|key| self.end_lease(id, key));
            self.networks.remove(&id);
        }
    }

    pub fn services_of_network(&self, id: NetworkId) -> impl Iterator<Item = &crate::state::Service> {
        self.services_by_network
            .range((id, ServiceId(0))..=(id, ServiceId(u64::MAX)))
            .filter_map(|(_, service)| self.services.get(service))
    }
}

/// The users of a network, for a rejection. `None` if it has none.
fn listed_users(users: impl Iterator<Item = String>) -> Option<String> {
    let users = BTreeSet::from_iter(users);
    let mut named: Vec<String> = users.iter().take(USERS_NAMED).cloned().collect();
    if users.len() > USERS_NAMED {
        named.push(format!("{} more", users.len() - USERS_NAMED));
    }
    (!named.is_empty()).then(|| named.join(", "))
}

fn default_bridge_spec(node: NodeId, wanted: DefaultBridge) -> Result<NetworkSpec, Invalid> {
    let v4 = wanted.bip.map(|bip| SubnetSpec {
        net: bip.trunc(),
        gateway: Some(bip.addr()),
        ip_range: wanted.fixed_cidr,
        aux: BTreeMap::new(),
    });
    let v6 = wanted.fixed_cidr_v6.filter(|_| wanted.ipv6);
    let v6 = v6.map(|net| SubnetSpec { net, gateway: None, ip_range: None, aux: BTreeMap::new() });
    let link: LinkName = BridgeOptions::DEFAULT_LINK.parse()?;
    Ok(NetworkSpec {
        encrypted: None,
        host_access: false,
        ipv6_is_outgoing: false,
        hosts: Default::default(),
        spared: Default::default(),
        name: BridgeOptions::DEFAULT_NAME.parse()?,
        driver: Driver::Bridge(BridgeOptions { link: Some(link), is_default: true, ..BridgeOptions::on(node) }),
        subnets: v4.into_iter().chain(v6).collect(),
        ipv6: wanted.ipv6,
        internal: false,
        attachable: true,
        allow_overlap: false,
        mtu: wanted.mtu,
        labels: Labels::new(),
    })
}
