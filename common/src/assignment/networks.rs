//! The rows that describe a host's networks: their endpoints, services and tunnels.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use crate::{
    Alias, LinkName, Mtu, Name, NodeId, ServiceId, Subnet, Vni, Vtep, WorkloadId,
    network::{BridgeOptions, MacvlanMode, StaticNames},
    node::Transport,
    owner::Owner,
    policy::{Allowed, PolicyMode},
    port::NamedPort,
    service::EndpointMode,
    task::Endpoint,
    tunnel::{PublicKey, TunnelPeer, Turn},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkAssignment {
    pub name: Name,
    /// The driver, with only those options that apply to this host.
    pub kind: NetworkKind,
    pub subnets: Vec<Subnet>,
    pub internal: bool,
    /// The MTU of the network's links. `None`: the underlay's MTU, minus VXLAN's overhead in an overlay.
    pub mtu: Option<Mtu>,
    /// The smallest underlay MTU of the hosts on an overlay; `None` for other networks. A host that sends larger
    /// packets than the link of another host carries loses them, and gets no error.
    #[serde(default)]
    pub underlay: Option<Mtu>,
    #[serde(default, skip_serializing_if = "PolicyMode::is_open")]
    pub policy: PolicyMode,
    /// See [`crate::network::NetworkSpec::ipv6_is_outgoing`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6_is_outgoing: bool,
    #[serde(default, skip_serializing_if = "StaticNames::is_empty")]
    pub hosts: StaticNames,
    /// The team whose names those are. `None`: they are root's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_by: Option<Owner>,
    /// Whether the managers wait for this host to confirm the prefix of the IPv4 subnet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_growing: bool,
}

/// How a network is realised on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum NetworkKind {
    Overlay {
        vni: Vni,
        /// Whether hosts encrypt what they send one another.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        encrypted: bool,
    },
    Bridge(BridgeOptions),
    Macvlan {
        parent: LinkName,
        mode: MacvlanMode,
    },
}

impl NetworkKind {
    /// `None` for a network that does not span hosts by itself.
    pub fn transport(&self) -> Option<Transport> {
        match self {
            Self::Overlay { encrypted, .. } => Some(Transport::of(*encrypted)),
            Self::Bridge(_) | Self::Macvlan { .. } => None,
        }
    }
}

/// Where a host's links of each [`Turn`] are, and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TunnelAssignment {
    pub vtep: Vtep,
    pub keys: BTreeMap<Turn, PublicKey>,
}

/// One endpoint of a network. Forwarding, neighbours, VIPs and names are derived from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndpointAssignment {
    pub endpoint: Endpoint,
    pub node: NodeId,
    pub vtep: Vtep,
    /// `None` unless the cluster is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelPeer>,
    /// `None` for a standalone container.
    pub service: Option<ServiceId>,
    /// The name by which the container is found, such as `web.1`. Unique among live tasks of the network.
    pub task_name: String,
    /// Additional names of the endpoint: the hostname, if the user gave one, and the aliases on this network.
    pub aliases: Vec<String>,
    /// Whether DNS names and VIPs lead to the endpoint: its container runs, and is meant to. Other endpoints still get
    /// packets, so that existing connections can finish.
    pub serving: bool,
    /// The container may have its own firewall, so a missing answer does not prove that the path to its host is broken.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_filter: bool,
    /// DNS names resolve to this endpoint although it does not serve yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub early: bool,
    /// The endpoint's own names resolve to it, and not those of its service. Its host is silent, and it has its slot's data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_name: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Whether this is the endpoint of the host itself, on a network with host access. It has no names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_host: bool,
}

impl EndpointAssignment {
    /// The key of a host's own endpoint. No workload has it, because ids are unique over all kinds.
    pub fn key_of_host(node: NodeId) -> WorkloadId {
        WorkloadId(node.0)
    }

    pub fn is_named(&self) -> bool {
        self.serving || self.early
    }

    pub fn has_own_names(&self) -> bool {
        self.is_named() || self.keeps_name
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceAssignment {
    pub name: Name,
    pub aliases: Vec<Alias>,
    pub mode: EndpointMode,
    /// In mode `vip`, a service has one virtual IP for each address family of the network.
    pub vip4: Option<Ipv4Addr>,
    pub vip6: Option<Ipv6Addr>,
    pub ports: Vec<NamedPort>,
    /// The service's policy rules. Empty unless the network enforces them.
    #[serde(default, skip_serializing_if = "Allowed::is_empty")]
    pub allowed: Allowed,
    /// Whether the service was removed. It has no names any more, but its ending tasks keep their rights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed: bool,
    /// See [`crate::setting::RESOLVE_SELF`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolves_to_self: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}
