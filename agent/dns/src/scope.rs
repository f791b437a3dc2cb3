//! What one container may resolve.

use serde::{Deserialize, Serialize};
use shoal_common::{NetworkId, WorkloadId, task::Endpoint};
use std::net::IpAddr;

/// What a container may resolve, and which servers it uses for external names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The container's task. The container can resolve its own name even before it serves.
    pub task: Option<WorkloadId>,
    /// The container's networks, in the order that the user gave. If two have the same name, the first one answers.
    pub networks: Vec<NetworkId>,
    /// The container's own name servers, queried from its network namespace. If empty, the host's servers are used,
    /// from the host's namespace.
    pub servers: Vec<IpAddr>,
    /// Whether external names are refused. That is needed if anybody on the host's network may ask.
    #[serde(default)]
    pub only_ours: bool,
}

impl Scope {
    /// The scope for a DNS server that listens at an address of the host. It refuses external names.
    pub fn of_host(networks: impl Iterator<Item = NetworkId>) -> Self {
        Self { networks: networks.collect(), only_ours: true, ..Self::default() }
    }

    pub fn of(task: WorkloadId, endpoints: &[Endpoint], servers: &[IpAddr]) -> Self {
        let networks = endpoints.iter().map(|e| e.network).collect();
        Self { task: Some(task), networks, servers: servers.to_vec(), only_ours: false }
    }
}
