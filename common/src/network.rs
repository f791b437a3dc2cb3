//! Networks, as users request them.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use crate::{Alias, Invalid, LinkName, Mtu, Name, NodeId, gateway::Exit, name::Labels, subnet::SubnetSpec};

pub const TRANSIT4: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
/// "shoal" in ASCII, less its first byte.
pub const TRANSIT6: Ipv6Addr = Ipv6Addr::new(0xfd73, 0x686f, 0x616c, 0, 0, 0, 0, 0);
/// The address blocks from which each host numbers the links to its own sandboxes.
pub const TRANSIT_POOLS: [IpNet; 2] =
    [IpNet::V4(Ipv4Net::new_assert(TRANSIT4, 4)), IpNet::V6(Ipv6Net::new_assert(TRANSIT6, 48))];

/// Where clouds serve a host's credentials: IPv4's link-local block, and what AWS, Google, Oracle and Scaleway use in its
/// place for IPv6.
pub const METADATA_BLOCKS: [IpNet; 5] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0), 32)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254), 128)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe), 128)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42), 128)),
];

/// How a network is realised on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Driver {
    /// One layer-2 segment over all hosts, by VXLAN (RFC 7348).
    Overlay,
    /// A bridge on one host.
    Bridge(BridgeOptions),
    /// Each container gets a macvlan link on a link of the host, so it is in the same LAN as the host.
    Macvlan(MacvlanOptions),
}

impl Driver {
    /// The only host of a local network; `None` for a network of the cluster.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Driver::Bridge(bridge) => Some(bridge.node),
            Driver::Overlay | Driver::Macvlan(_) => None,
        }
    }

    /// Whether that host can join the network. For a macvlan network, the host needs a parent link.
    pub fn reaches(&self, node: NodeId) -> bool {
        match self {
            Driver::Overlay => true,
            Driver::Bridge(bridge) => bridge.node == node,
            Driver::Macvlan(macvlan) => macvlan.parent_on(node).is_some(),
        }
    }

    pub fn is_default_bridge(&self) -> bool {
        matches!(self, Driver::Bridge(bridge) if bridge.is_default)
    }

    /// The scope, as Docker shows it.
    pub fn scope(&self) -> &'static str {
        if self.node().is_some() { "local" } else { "cluster" }
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Driver::Overlay => "overlay",
            Driver::Bridge(_) => "bridge",
            Driver::Macvlan(_) => "macvlan",
        })
    }
}

/// Options of bridge networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BridgeOptions {
    pub node: NodeId,
    /// The bridge's name in the host's namespace; by default `shb` and the network's number.
    pub link: Option<LinkName>,
    /// Whether its containers reach one another.
    pub icc: bool,
    /// Whether packets that leave through another link get the host's address.
    pub masquerade: bool,
    /// The host address for published ports that name none.
    pub host_binding: Option<IpAddr>,
    /// The host's default bridge, for containers that name no network.
    pub is_default: bool,
}

impl BridgeOptions {
    /// The name and the link of the network that every host has.
    pub const DEFAULT_NAME: &'static str = "bridge";
    pub const DEFAULT_LINK: &'static str = "shoal0";

    pub fn on(node: NodeId) -> Self {
        Self { node, link: None, icc: true, masquerade: true, host_binding: None, is_default: false }
    }
}

/// Options of macvlan networks. Such a network belongs to the whole cluster, so that two hosts on one LAN never assign
/// the same address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MacvlanOptions {
    /// The host's link on which the links of containers are created. `eth0.50` is VLAN 50 on eth0, created on demand.
    /// `None`: only the hosts in `parents` can be on the network.
    pub parent: Option<LinkName>,
    /// The hosts that use another parent link than `parent`.
    pub parents: BTreeMap<NodeId, LinkName>,
    pub mode: MacvlanMode,
}

impl MacvlanOptions {
    pub fn parent_on(&self, node: NodeId) -> Option<&LinkName> {
        self.parents.get(&node).or(self.parent.as_ref())
    }
}

/// What a macvlan link can reach (`ip-link`(8)).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum MacvlanMode {
    #[default]
    Bridge,
    Private,
    Vepa,
    Passthru,
}

impl FromStr for MacvlanMode {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "bridge" | "" => Ok(Self::Bridge),
            "private" => Ok(Self::Private),
            "vepa" => Ok(Self::Vepa),
            "passthru" => Ok(Self::Passthru),
            _ => Err(Invalid::new("macvlan_mode", s, "bridge, private, vepa or passthru")),
        }
    }
}

/// The parsed arguments of `shoal network create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkSpec {
    pub name: Name,
    pub driver: Driver,
    /// At most one subnet for each address family. If a needed family has none, the cluster's pool provides it.
    pub subnets: Vec<SubnetSpec>,
    /// Dual stack: an IPv6 subnet too, from the ULA pool if none is listed.
    pub ipv6: bool,
    /// The network has no connections to or from the outside.
    pub internal: bool,
    /// Standalone containers may join.
    pub attachable: bool,
    /// The user accepts overlaps with other networks. Overlapping networks are never connected.
    pub allow_overlap: bool,
    /// `--opt mtu=` (or `com.docker.network.driver.mtu`). The default is the underlay's MTU minus VXLAN's overhead.
    pub mtu: Option<Mtu>,
    #[serde(default)]
    pub labels: Labels,
    /// Whether this overlay asks for encryption (`--opt encrypted`). An encrypted cluster encrypts all overlays, and a plain one
    /// has none that asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// Whether each host with containers on this overlay has an address there too (`--opt host-access`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_access: bool,
    /// Whether IPv6 only leads out of the network. Names and published ports then lead to IPv4 addresses, as without IPv6, so
    /// they also reach a program that listens only at 0.0.0.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6_is_outgoing: bool,
    #[serde(default, skip_serializing_if = "StaticNames::is_empty")]
    pub hosts: StaticNames,
    /// The addresses that the network's file fixes, also for services that are not deployed. No workload gets one by chance.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<IpAddr>,
}

/// The names that a network gives to machines outside of the cluster.
pub type StaticNames = BTreeSet<(Alias, IpAddr)>;

impl NetworkSpec {
    /// The most static names, and the most spared addresses, of one network. Each host of the network gets all names.
    pub const MAX_LISTED: usize = 1024;

    pub fn exit(&self) -> Exit {
        Exit::of(self.internal, matches!(self.driver, Driver::Macvlan(_)))
    }

    pub fn asks_for_encryption(&self) -> bool {
        self.encrypted == Some(true)
    }
}
