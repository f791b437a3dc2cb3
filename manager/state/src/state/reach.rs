//! Floating addresses, and the policies of networks.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NetworkId, NodeId, Timestamp,
    floating::{Duty, FloatingSpec},
    node::Liveness,
    policy::{ObservedFlow, PolicyMode, Rule},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::{Node, State};
use crate::migration;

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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Takeover {
    /// Whether the holder has to take over now.
    pub is_due: bool,
    /// The hosts that have been holder or standby. No other host can have the address.
    named: BTreeSet<NodeId>,
    /// Whether a host has had the address. Until then, whoever answers for it is outside the cluster.
    was_held: bool,
    /// Since when the holder has had the address.
    held_since: Option<Timestamp>,
    /// The holder that has taken over, and its boot. It may have met a machine outside the cluster, so it does so again only
    /// after it has kept the address for [`Self::KEPT`].
    done_by: Option<(NodeId, Option<u64>)>,
}

impl Takeover {
    /// Longer than a holder insists on an address for which another machine goes on answering.
    const KEPT: Duration = Duration::from_secs(20);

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
    pub fn placed(&self, address: IpAddr, floating: &Floating, hosts: &[NodeId], now: Timestamp) -> Floating {
        let placed = Floating { hosts: hosts.to_vec(), ..floating.clone() };
        if self.level < migration::JUDGES_HOSTS {
            return placed;
        }
        let (has_it, before) = (|node: &Node| node.description.floating.contains(&address), &floating.takeover);
        let is_out_of_date = |node: &Node| node.liveness == Liveness::Down || self.is_stalled(node);
        let named = before.named.iter().chain(&floating.hosts).chain(hosts).filter_map(|id| self.nodes.get(id));
        let named = Vec::from_iter(named.filter(|node| !node.left));
        let holder = hosts.first().and_then(|id| self.nodes.get(id));
        let boot = holder.map(|node| (node.id, node.description.boot_id));

        let was_held = before.was_held || named.iter().any(|node| has_it(node));
        let held_before = before.held_since.filter(|_| floating.hosts.first() == hosts.first());
        let held_since = holder.is_some_and(has_it).then(|| held_before.unwrap_or(now));
        let was_kept = held_since.is_none() && held_before.is_some_and(|since| now.since(since) >= Takeover::KEPT);
        let has_tried = before.done_by == boot && !was_kept;
        // A host that shuts down would boot with the order, and take the address from one that has held it since.
        let boots = |node: &Node| self.level >= migration::KEEPS_DUTIES && node.description.shuts_down();
        let is_due = was_held
            && holder.is_some_and(|node| !has_it(node) && !is_out_of_date(node) && !boots(node))
            && (before.is_due || !has_tried)
            && named.iter().any(|node| is_out_of_date(node));
        let (named, done_by) = (named.iter().map(|node| node.id).collect(), boot.filter(|_| is_due || has_tried));
        Floating { takeover: Takeover { is_due, named, was_held, held_since, done_by }, ..placed }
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
