//! The cluster's one transport: VXLAN inside WireGuard, or plain VXLAN.
//!
//! A cluster has none below level 9, and while it waits to be encrypted. Only the networks that ask are encrypted then, through
//! the links of a [`Turn`](shoal_common::tunnel::Turn).

use shoal_common::{
    Level, NodeId,
    node::{Liveness, Transport},
    tunnel::{ENCRYPTED_LABEL, TunnelDuty, TunnelPeer},
};
use std::collections::BTreeMap;

use super::{Network, Node, State};
use crate::command::Command;

/// How many hosts on each side of a host, in the order of their ids, take part in its trial. So the others show which one is closed.
const TRIAL_REACH: usize = 2;
/// How many hosts or networks a message names for one cause.
const NAMED: usize = 8;

/// Why the switch to the tunnels waits for a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Absent,
    WithoutTunnel,
    OutsideMesh,
    Unreached,
    /// It reaches only some hosts of its trial.
    AtBorder,
    /// All others are behind NAT, so nobody can try its port.
    Untried,
}

impl State {
    /// `None` until the cluster is either encrypted or plain.
    pub fn transport(&self) -> Option<Transport> {
        self.cluster.as_ref()?.transport
    }

    pub fn is_encrypted(&self) -> bool {
        self.transport() == Some(Transport::WireGuard)
    }

    /// Whether the hosts encrypt the packets of this network.
    pub fn encrypts(&self, network: &Network) -> bool {
        network.vni.is_some() && (self.is_encrypted() || network.spec.asks_for_encryption())
    }

    /// Whether the network has the links of a turn.
    pub(crate) fn has_turns(&self, network: &Network) -> bool {
        self.transport().is_none() && network.spec.asks_for_encryption()
    }

    /// The host's tunnel in the rows that lead other hosts to it.
    pub(crate) fn tunnel_peer(&self, node: &Node) -> Option<TunnelPeer> {
        node.description.tunnel.filter(|_| self.is_encrypted() && !node.left).map(|tunnel| tunnel.peer)
    }

    pub(crate) fn tunnel_duty(&self, node: &Node) -> TunnelDuty {
        let (vtep, is_behind_nat) = (node.description.vtep, node.description.is_behind_nat());
        if self.is_encrypted() {
            return TunnelDuty::Carry { vtep, is_behind_nat };
        } else if !self.awaits_transport() || self.is_meant_to_be_plain() {
            return TunnelDuty::None;
        } else if !node.takes_part_in_trials() {
            return TunnelDuty::Trial([].into());
        }
        let after = || self.nodes.range(NodeId(node.id.0.saturating_add(1))..);
        let before = || self.nodes.range(..node.id);
        let takes_part = |other: &&Node| other.takes_part_in_trials() && other.description.vtep != vtep;
        let next = after().chain(before()).filter(takes_part).take(TRIAL_REACH);
        let previous = before().rev().chain(after().rev()).filter(takes_part).take(TRIAL_REACH);
        TunnelDuty::Trial(next.chain(previous).map(|other| other.description.vtep).collect())
    }

    /// Whether the cluster could have a transport, and has none.
    pub(crate) fn awaits_transport(&self) -> bool {
        self.level >= Level::V0_5 && self.transport().is_none()
    }

    /// Whether a user has chosen the plain transport before the level could log that.
    pub(crate) fn is_meant_to_be_plain(&self) -> bool {
        self.managers().any(|node| node.labels.get(ENCRYPTED_LABEL).is_some_and(|value| value == "false"))
    }

    /// What the leader proposes to give the cluster its transport.
    pub fn next_transport_step(&self) -> Option<Command> {
        if !self.awaits_transport() {
            None
        } else if self.is_meant_to_be_plain() {
            self.why_not_plain().is_none().then_some(Command::SetEncrypted { is_on: false })
        } else {
            self.awaited_hosts().next().is_none().then_some(Command::SwitchToTunnels)
        }
    }

    /// What keeps a cluster of level 9 from having a transport, for users. `None` if it has one.
    pub fn transport_awaits(&self) -> Option<String> {
        let port = self.cluster.as_ref().filter(|_| self.awaits_transport())?.settings.data_path_port;
        if let Some(why) = self.is_meant_to_be_plain().then(|| self.why_not_plain()).flatten() {
            return Some(format!("the cluster is meant to be plain, but {why}"));
        }
        let mut hosts: BTreeMap<Awaited, Vec<String>> = BTreeMap::new();
        self.awaited_hosts().for_each(|(node, why)| hosts.entry(why).or_default().push(self.node_name(node.id)));
        // The neighbours of such a host miss it too.
        if hosts.contains_key(&Awaited::Absent) || hosts.contains_key(&Awaited::Unreached) {
            hosts.remove(&Awaited::AtBorder);
        }
        let cause = |(why, names): (Awaited, Vec<String>)| {
            let names = listed(names);
            match why {
                Awaited::Absent => format!("{names} must be ready, or be removed with 'shoal node rm'"),
                Awaited::WithoutTunnel => {
                    format!("{names} must get the kernel module wireguard or /dev/net/tun, and a restart of the daemon")
                }
                Awaited::OutsideMesh => {
                    format!(
                        "the kernel of {names} does not allow the routing mesh in a user namespace: get one that does, or, if published \
                         ports need not lead from or to those hosts, run 'shoal cluster update --encrypted'"
                    )
                }
                Awaited::AtBorder => format!(
                    "UDP port {port} is closed between some of {names}: open it, or, if those hosts never talk, run 'shoal \
                     cluster update --encrypted'"
                ),
                Awaited::Untried => format!(
                    "no host can try UDP port {port} of {names}, because the others are behind NAT: open it, and run 'shoal \
                     cluster update --encrypted'"
                ),
                Awaited::Unreached => format!(
                    "UDP port {port} must be open between {names} and the other hosts, and no VXLAN link of another program \
                     may have it there ('ip -d link show type vxlan')"
                ),
            }
        };
        let causes = Vec::from_iter(hosts.into_iter().map(cause));
        Some(if causes.is_empty() { "the leader has not logged the switch yet".to_owned() } else { causes.join("; ") })
    }

    fn awaited_hosts(&self) -> impl Iterator<Item = (&Node, Awaited)> {
        let hosts = || self.nodes.values().filter(|node| !node.is_gone());
        let is_asked = self.cluster.as_ref().is_some_and(|cluster| cluster.is_switch_asked);
        let has_several = hosts().nth(1).is_some();
        let is_untried = has_several && hosts().filter(|node| node.takes_part_in_trials()).nth(1).is_none();
        let awaited = move |node: &Node| {
            if node.liveness != Liveness::Ready || node.restarts.is_some() || node.description.stall().is_some() {
                return Some(Awaited::Absent);
            }
            let Some(tunnel) = node.description.tunnel else { return Some(Awaited::WithoutTunnel) };
            let causes = [
                (!is_asked && has_several && !node.description.supports_mesh, Awaited::OutsideMesh),
                (!tunnel.passes_trial, Awaited::Unreached),
                (!is_asked && tunnel.misses_some, Awaited::AtBorder),
                (!is_asked && is_untried && node.takes_part_in_trials(), Awaited::Untried),
            ];
            causes.into_iter().find_map(|(holds, cause)| holds.then_some(cause))
        };
        hosts().filter_map(move |node| Some((node, awaited(node)?)))
    }

    /// What plain VXLAN would expose or cut off, with the remedy.
    pub(crate) fn why_not_plain(&self) -> Option<String> {
        let asking = self.networks.values().filter(|network| network.spec.asks_for_encryption());
        let asking = Vec::from_iter(asking.map(|network| network.name().to_string()));
        if let Some(first) = asking.first().cloned() {
            return Some(format!(
                "these networks ask for encryption: {}; for each one that needs none, run a command such as 'shoal network \
                 update --encrypted=false {first}'",
                listed(asking)
            ));
        }
        let hidden = self.nodes.values().filter(|node| !node.is_gone() && node.description.is_behind_nat());
        let hidden = Vec::from_iter(hidden.map(|node| self.node_name(node.id)));
        (!hidden.is_empty()).then(|| {
            format!("only the tunnel reaches these hosts behind NAT: {}; run 'shoal leave' there first", listed(hidden))
        })
    }
}

impl Node {
    /// The trial uses plain VXLAN, which passes no NAT. A host behind NAT needs no open port.
    pub(crate) fn takes_part_in_trials(&self) -> bool {
        !self.is_gone() && !self.description.is_behind_nat()
    }
}

fn listed(mut names: Vec<String>) -> String {
    names.sort();
    let more = names.len().saturating_sub(NAMED);
    names.truncate(NAMED);
    if more == 0 { names.join(", ") } else { format!("{} and {more} more", names.join(", ")) }
}
