//! Floating addresses.

use shoal_common::{
    Invalid, NodeId, Timestamp,
    floating::{self, FloatingSpec},
};
use std::net::IpAddr;

use crate::{
    apply::{Entry, not_found},
    reply::{Outcome, Reply},
    state::{Floating, Network, NetworkKey, Node, State, Takeover},
};

impl State {
    pub(in crate::apply) fn create_address(&mut self, entry: Entry, address: IpAddr, spec: &FloatingSpec) -> Outcome {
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

    pub(in crate::apply) fn place_address(&mut self, address: IpAddr, hosts: &[NodeId], at: Timestamp) -> Outcome {
        if let Some(placed) = self.floating.get(&address).map(|floating| self.placed(address, floating, hosts, at)) {
            self.floating.insert(address, placed.into());
        }
        Ok(Reply::Done)
    }

    pub(in crate::apply) fn remove_address(&mut self, address: IpAddr) -> Outcome {
        self.floating.remove(&address).map(|_| Reply::Done).ok_or_else(|| not_found("address", address))
    }
}
