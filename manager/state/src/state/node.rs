//! A host of the cluster.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, Timestamp,
    machine::{Introduction, Machine},
    mesh::NodeIndex,
    name::Labels,
    node::{Availability, Liveness, NodeDescription, Role, Transport},
};
use std::{cmp::Reverse, collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use super::machine::{Machines, Recognition};
use crate::rows::Row;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub id: NodeId,
    /// The desired role. The leader adapts Raft's membership to it.
    pub role: Role,
    pub availability: Availability,
    pub liveness: Liveness,
    pub liveness_since: Timestamp,
    /// Whether the node has left the cluster. It then stays down until it is removed.
    pub left: bool,
    pub description: NodeDescription,
    pub public_key_sha256: String,
    pub labels: Labels,
    pub joined: Timestamp,
    /// The node's index in the routing mesh. `None`: it is not in the mesh.
    #[serde(rename = "seat", default, skip_serializing_if = "Option::is_none")]
    pub index: Option<NodeIndex>,
    /// How long the node has at least been down, by a leader's steady clock. It is only logged when that matters:
    /// when a lease runs out, or the time of `--recover-after`.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub silent_for: Duration,
    /// When the node's daemon said that it restarts, if it has not returned since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Timestamp>,
    /// When the host last connected after a boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booted: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "DataPath::is_whole")]
    pub data_path: DataPath,
    #[serde(default, skip_serializing_if = "Machines::is_unused")]
    pub machines: Machines,
}

/// What the probes of all hosts say about the overlays of one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DataPath {
    #[default]
    Whole,
    /// A path is broken, and this end is at least as likely to be the cause as the other.
    Suspect,
    /// The host reports broken paths, and two others that have fewer of them do not reach it. Or its firewall refuses the
    /// routing mesh.
    Broken,
    /// Like `Broken`, but all reports from and about the host name only this transport.
    BrokenFor(Transport),
}

impl DataPath {
    pub fn is_whole(&self) -> bool {
        *self == Self::Whole
    }

    pub fn is_broken(&self) -> bool {
        self.breaks(Transport::Vxlan) || self.breaks(Transport::WireGuard)
    }

    pub fn breaks(&self, transport: Transport) -> bool {
        match self {
            Self::Whole | Self::Suspect => false,
            Self::Broken => true,
            Self::BrokenFor(broken) => *broken == transport,
        }
    }
}

impl Node {
    /// Whether the host gets only those tasks that fit nowhere else.
    pub fn is_avoided(&self) -> bool {
        self.description.is_avoided() || !self.data_path.is_whole()
    }

    /// Whether the address is in the subnet of one of the node's links.
    pub fn is_on_link_of(&self, address: IpAddr) -> bool {
        let is_inside = |net: &IpNet| net.contains(&address) && ![net.network(), net.broadcast()].contains(&address);
        self.description.underlay.iter().any(is_inside)
    }

    /// The addresses that the node is known to have.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        let NodeDescription { vtep, control_addr, addresses, own, .. } = &self.description;
        [*vtep, control_addr.ip()].into_iter().chain(addresses.iter().chain(own).copied()).collect()
    }

    pub fn machine(&self) -> Option<Machine> {
        Machine::of(&self.description)
    }

    pub fn recognise(&self, caller: &Introduction, now: Timestamp) -> Recognition {
        self.machines.recognise(self.machine(), caller, now)
    }

    /// Whether this node has joined at the address that `old` had then and still has. A node that has moved replaces no other.
    pub fn has_joined_in_place_of(&self, old: &Node) -> bool {
        self.description.control_addr == old.description.control_addr
            && self.machines.moved_after_id.is_none()
            && self.id.0 > old.machines.moved_after_id.unwrap_or(old.id.0)
    }

    /// Whether the node has left, or another has its address. It counts in no majority.
    pub fn is_gone(&self) -> bool {
        self.left || self.machines.replaced_by.is_some()
    }

    /// Whether the node may get new tasks.
    pub fn is_schedulable(&self) -> bool {
        self.availability == Availability::Active
            && self.liveness == Liveness::Ready
            && self.machines.lost_generation.is_none()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeKey {
    Manager,
    PublicKey(Arc<str>),
    Hostname(Arc<str>),
    /// The subnet of one of the node's links. The prefix length sorts the smallest subnets first.
    Link(Reverse<u8>, IpNet),
    Index(NodeIndex),
    Address(IpAddr),
}

impl Row for Node {
    type Id = NodeId;
    type Key = NodeKey;

    fn keys(&self) -> Vec<NodeKey> {
        let manager = (self.role == Role::Manager).then_some(NodeKey::Manager);
        let key = NodeKey::PublicKey(self.public_key_sha256.as_str().into());
        let name = NodeKey::Hostname(self.description.hostname.as_str().into());
        let links = self.description.underlay.iter().map(|net| NodeKey::Link(Reverse(net.prefix_len()), net.trunc()));
        let others =
            self.index.map(NodeKey::Index).into_iter().chain(self.addresses().into_iter().map(NodeKey::Address));
        manager.into_iter().chain([key, name]).chain(links).chain(others).collect()
    }
}
