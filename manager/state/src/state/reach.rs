//! Floating addresses, and the policies of networks.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NetworkId, NodeId, Timestamp,
    floating::{Duty, FloatingSpec},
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
    /// Whether the first host has to take the address from the second, which is down and may still answer for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_over: bool,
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
            let first = if floating.takes_over { Duty::TakeOver } else { Duty::Hold };
            floating.hosts.iter().zip([first, Duty::StandBy]).find(|(id, _)| **id == node).map(|(_, duty)| duty)
        };
        self.floating.iter().filter_map(|(address, floating)| Some((*address, duty(floating)?))).collect()
    }
}
