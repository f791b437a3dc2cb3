//! Floating addresses, and the policies of networks.

use shoal_common::{
    Invalid, NetworkId, NodeId, Timestamp,
    floating::{self, FloatingSpec},
    network::Driver,
    policy::{ObservedFlow, PolicyMode},
};
use std::{net::IpAddr, sync::Arc};

use super::{Entry, not_found};
use crate::{
    reply::{Outcome, Reply},
    state::{Floating, Network, NetworkKey, Node, Policy, State, Takeover},
};

impl State {
    /// Sets a network's policy mode. Learned flows are kept until the network learns again, or becomes open.
    pub(super) fn set_policy(&mut self, entry: Entry, id: NetworkId, mode: PolicyMode) -> Outcome {
        let network = self.network(id)?;
        if network.spec.driver != Driver::Overlay {
            let expected = format!("an overlay, because a {} network has no policy", network.spec.driver);
            return Err(Invalid::new("network", network.name(), expected).into());
        }
        let before = self.policies.get(&id).map(|policy| Policy::clone(policy)).unwrap_or_default();
        let policy = match mode {
            _ if mode == before.mode => return Ok(Reply::Done),
            PolicyMode::Open => None,
            PolicyMode::Learn => Some(Policy { mode, learned_since: Some(entry.at), ..Policy::default() }),
            PolicyMode::Enforce => Some(Policy { mode, learned_until: Some(entry.at), ..before }),
        };
        match policy {
            Some(policy) => drop(self.policies.insert(id, policy.into())),
            None => drop(self.policies.remove(&id)),
        }
        Ok(Reply::Done)
    }

    pub(super) fn learn_flows(&mut self, id: NetworkId, flows: &[ObservedFlow]) -> Outcome {
        if let Some(policy) = self.policies.get_mut(&id).map(Arc::make_mut) {
            for flow in flows {
                match (policy.lacks(flow), policy.has_space_for(flow)) {
                    (true, true) => drop(policy.flows.insert(flow.clone())),
                    (true, false) => policy.is_incomplete = true,
                    (false, _) => {}
                }
            }
        }
        Ok(Reply::Done)
    }

    pub(super) fn create_address(&mut self, entry: Entry, address: IpAddr, spec: &FloatingSpec) -> Outcome {
        let refuse = |reason: String| Err(Invalid::because("address", address, reason).into());
        if self.floating.contains_key(&address) {
            return refuse("it is a floating address already".to_owned());
        }
        if self.floating.len() >= floating::MAX {
            return refuse(format!("a cluster has at most {} floating addresses", floating::MAX));
        }
        let present = || self.nodes.values().filter(|node| !node.left);
        let has_it = |node: &&Node| node.description.vtep == address || node.description.own.contains(&address);
        if let Some(node) = present().find(has_it) {
            return refuse(format!("it belongs to {}", node.description.hostname));
        }
        if !present().any(|node| node.is_on_link_of(address)) {
            return refuse("it is not a usable address in any host's subnet".to_owned());
        }
        let has_it = |it: &&Network| self.lan_of(it).is_some() && it.pools.iter().any(|pool| pool.is_used(address));
        if let Some(network) = self.networks.with(NetworkKey::Host(None)).find(has_it) {
            return refuse(format!("it belongs to {}", self.holder_of(network.id, address)));
        }
        if let Some((network, _)) = self.networks.overlapping(address.into(), None)
            && network.subnets().any(|subnet| subnet.ip_range.unwrap_or(subnet.net).contains(&address))
        {
            return refuse(format!("network {} could assign it to a container", network.name()));
        }
        self.floating.insert(
            address,
            Floating { spec: spec.clone(), created: entry.at, hosts: Vec::new(), takeover: Takeover::default() }.into(),
        );
        Ok(Reply::Done)
    }

    pub(super) fn place_address(&mut self, address: IpAddr, hosts: &[NodeId], at: Timestamp) -> Outcome {
        if let Some(placed) = self.floating.get(&address).map(|floating| self.placed(address, floating, hosts, at)) {
            self.floating.insert(address, placed.into());
        }
        Ok(Reply::Done)
    }

    pub(super) fn remove_address(&mut self, address: IpAddr) -> Outcome {
        self.floating.remove(&address).map(|_| Reply::Done).ok_or_else(|| not_found("address", address))
    }
}
