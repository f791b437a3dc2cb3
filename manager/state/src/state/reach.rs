//! Floating addresses, and the policies of networks.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Level, NetworkId, NodeId, Timestamp,
    floating::{Duty, FloatingSpec},
    node::Liveness,
    policy::{ObservedFlow, PolicyMode, Rule},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{Node, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Floating {
    pub spec: FloatingSpec,
    pub created: Timestamp,
    /// The host that should hold the address, followed by the standby. Their descriptions say which of them really has
    /// it.
    pub hosts: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Takeover::is_unused")]
    pub takeover: Takeover,
}

/// When the holder takes the address although a machine answers for it. A host that gets no assignments cannot learn that it has
/// to release an address, and takes it back whenever it is free.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Takeover {
    /// Whether the holder has to take over now.
    pub is_due: bool,
    /// Whether a host has had the address. Until then, whoever answers for it is outside the cluster.
    was_held: bool,
    /// The holder that has taken over, and its boot. It does so only once, because it may have met such a machine.
    done_by: Option<(NodeId, Option<u64>)>,
}

impl Takeover {
    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    pub mode: PolicyMode,
    /// When the network last began to learn, and when it stopped.
    pub learned_since: Option<Timestamp>,
    pub learned_until: Option<Timestamp>,
    #[serde(rename = "talks")]
    pub flows: BTreeSet<ObservedFlow>,
    /// Whether flows were dropped because a limit of [`ObservedFlow`] was reached.
    pub is_incomplete: bool,
}

impl Policy {
    /// Whether a report of this flow would change anything.
    pub fn lacks(&self, flow: &ObservedFlow) -> bool {
        self.mode == PolicyMode::Learn
            && !self.flows.contains(flow)
            && (self.has_space_for(flow) || !self.is_incomplete)
    }

    pub(crate) fn has_space_for(&self, flow: &ObservedFlow) -> bool {
        let is_outside = |flow: &ObservedFlow| matches!(flow.rule, Rule::To(_));
        let outside = || self.flows.iter().filter(|other| other.service == flow.service && is_outside(other)).count();
        self.flows.len() < ObservedFlow::MAX && !(is_outside(flow) && outside() >= ObservedFlow::MAX_OUTSIDE)
    }
}

impl State {
    /// The address's row after `PlaceAddress` with these hosts.
    pub fn placed(&self, address: IpAddr, floating: &Floating, hosts: &[NodeId]) -> Floating {
        let (has_it, before) = (|node: &Node| node.description.floating.contains(&address), floating.takeover);
        let holder = hosts.first().and_then(|id| self.nodes.get(id));
        let boot = holder.map(|node| (node.id, node.description.boot_id));
        let is_out_of_date =
            |node: &Node| node.is_on_link_of(address) && (node.liveness == Liveness::Down || self.is_stalled(node));
        let was_held = before.was_held || (self.level >= Level::JUDGES_HOSTS && self.nodes.values().any(has_it));
        let is_due = was_held
            && holder.is_some_and(|node| !has_it(node) && !is_out_of_date(node))
            && (before.is_due || before.done_by != boot)
            && self.nodes.values().any(|node| !node.left && is_out_of_date(node));
        let done_by = boot.filter(|_| is_due || before.done_by == boot);
        Floating { hosts: hosts.to_vec(), takeover: Takeover { is_due, was_held, done_by }, ..floating.clone() }
    }

    pub fn policy_of(&self, network: NetworkId) -> PolicyMode {
        self.policies.get(&network).map(|policy| policy.mode).unwrap_or_default()
    }

    /// Those of the address's two chosen hosts that last reported having it.
    pub fn holders(&self, address: IpAddr) -> impl Iterator<Item = &Node> {
        let hosts = self.floating.get(&address).into_iter().flat_map(|floating| &floating.hosts);
        hosts.filter_map(|id| self.nodes.get(id)).filter(move |node| node.description.floating.contains(&address))
    }

    pub(crate) fn duties_of(&self, node: NodeId) -> BTreeMap<IpAddr, Duty> {
        let duty = |floating: &Floating| {
            let first = if floating.takeover.is_due { Duty::TakeOver } else { Duty::Hold };
            floating.hosts.iter().zip([first, Duty::StandBy]).find(|(id, _)| **id == node).map(|(_, duty)| duty)
        };
        self.floating.iter().filter_map(|(address, floating)| Some((*address, duty(floating)?))).collect()
    }
}
