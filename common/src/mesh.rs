//! The routing mesh. It carries a connection from the host at whose published port it arrived (the *ingress node*) to a
//! host with a task.

use serde::{Deserialize, Serialize};

use crate::{Invalid, Mtu, Vtep};

/// A host's number in the routing mesh, fixed while it is in the cluster. Two such indexes fit into one IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct NodeIndex(u16);

impl NodeIndex {
    pub const BITS: u32 = 13;
    /// The highest index. Three numbers are reserved, for the subnet itself, its gateway and its broadcast address.
    pub const MAX: u32 = (1 << Self::BITS) - 3;

    /// All indexes, beginning with one that is derived from this number.
    pub fn all_from(number: u64) -> impl Iterator<Item = Self> {
        let most = u64::from(Self::MAX);
        (0..most).map(move |nth| Self(((number % most + most - 1 + nth) % most + 1) as u16))
    }
}

impl TryFrom<u32> for NodeIndex {
    type Error = Invalid;

    fn try_from(n: u32) -> Result<Self, Invalid> {
        let index = u16::try_from(n).ok().filter(|_| (1..=Self::MAX).contains(&n));
        index.map(Self).ok_or_else(|| Invalid::new("node index", n, format!("a number from 1 to {}", Self::MAX)))
    }
}

impl From<NodeIndex> for u32 {
    fn from(index: NodeIndex) -> u32 {
        index.0.into()
    }
}

/// A host's own settings for the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MeshConfig {
    #[serde(rename = "seat")]
    pub index: NodeIndex,
    /// The smallest underlay MTU of all hosts in the mesh.
    pub underlay: Mtu,
    /// Whether connections may go on in the half of the mesh that had the links of a [`crate::tunnel::Turn`]. The cluster's
    /// transport then carries both halves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins_halves: bool,
}

/// Another host in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MeshPeer {
    #[serde(rename = "seat")]
    pub index: NodeIndex,
    pub vtep: Vtep,
    /// `None` unless the cluster is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<crate::tunnel::TunnelPeer>,
}

/// A host with tasks of a service, as the ingress nodes see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MeshBackend {
    pub to: MeshPeer,
    /// Whether the host's published ports reach serving tasks over IPv4.
    pub has_v4: bool,
    pub has_v6: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_search_meets_every_index_once() {
        for number in [0, 1, 7, u64::from(NodeIndex::MAX), u64::MAX] {
            let all: BTreeSet<NodeIndex> = NodeIndex::all_from(number).collect();
            assert_eq!(all.len(), NodeIndex::MAX as usize);
            assert!(all.into_iter().all(|index| NodeIndex::try_from(u32::from(index)) == Ok(index)));
        }
        assert_eq!(NodeIndex::all_from(7).next(), Some(NodeIndex(7)));
    }
}
