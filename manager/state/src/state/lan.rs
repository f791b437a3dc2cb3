//! What the managers know of the LANs of macvlan networks, besides their pools.

use serde::{Deserialize, Serialize};
use shoal_common::{MacAddr, NodeId, Timestamp, WorkloadId};
use std::net::IpAddr;

use crate::table::Table;

/// All of it is empty before level 7.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lans {
    /// The addresses of workloads that were given up while their hosts were silent. Nothing fences such a workload on a
    /// LAN, so it holds them until its host reports its end, or is removed.
    pub given_up: Table<(IpAddr, WorkloadId), GivenUp>,
    /// The addresses for which another machine has answered a host's probe, each with the time of that report.
    pub(crate) answered: Table<IpAddr, Timestamp>,
    /// Workloads up to this id got their addresses by the rules of an earlier level.
    pub(crate) unchecked_up_to: u64,
}

impl Lans {
    /// How many answered addresses are remembered. A forgotten one only costs another probe.
    pub(crate) const ANSWERED_MAX: usize = 4096;

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivenUp {
    pub node: NodeId,
    /// Such as `task web.1`.
    pub name: String,
    pub mac: MacAddr,
}
