//! A container that belongs to no service.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, Timestamp, WorkloadId,
    container::{Phase, PublishedPort, RunSpec, RunStatus, Wanted},
    task::Endpoint,
};

/// A standalone container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Container {
    pub id: WorkloadId,
    pub node: NodeId,
    /// Contains the networks that it is on now.
    pub spec: RunSpec,
    pub wanted: Wanted,
    /// How many times its user started it.
    pub start: u64,
    /// The grace period of the last `stop`, if that had one.
    pub stop_grace: Option<std::time::Duration>,
    pub status: RunStatus,
    /// One for each of its networks, in the same order, for as long as it is on them.
    pub endpoints: Vec<Endpoint>,
    /// Held while the container is to run.
    pub ports: Vec<PublishedPort>,
    pub created: Timestamp,
}

impl Container {
    /// Whether it runs, or is to run.
    pub(crate) fn is_up(&self) -> bool {
        self.wanted == Wanted::Running || matches!(self.status.phase, Phase::Running | Phase::Restarting)
    }

    /// Whether names lead to it.
    pub fn is_serving(&self) -> bool {
        self.wanted == Wanted::Running && self.status.phase == Phase::Running && self.status.start == self.start
    }
}
