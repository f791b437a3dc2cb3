//! What a host reports about the addresses of its workloads.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::IpAddr};

use crate::{NetworkId, WorkloadId};

/// Addresses, each with the workload that has it.
pub type LanAddresses = BTreeSet<(WorkloadId, IpAddr)>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LanReport {
    /// The addresses of ended or given-up workloads, also on overlays, that no link of the host has any more. The stored
    /// assignment no longer has those workloads, so the host cannot start them again.
    pub released: LanAddresses,
    /// The addresses that no link has got, because another machine answers for them.
    pub answered: LanAddresses,
    /// The growing subnets whose prefix all links of the host have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub grown: BTreeSet<(NetworkId, IpNet)>,
}

impl LanReport {
    /// How many addresses of each kind one report has. The others follow once the managers have acted on it.
    pub const MAX: usize = 256;

    pub fn is_empty(&self) -> bool {
        self.released.is_empty() && self.answered.is_empty() && self.grown.is_empty()
    }
}
