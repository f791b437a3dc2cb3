//! A container that belongs to no service.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, Timestamp, WorkloadId,
    container::{Phase, PublishedPort, RunSpec, RunStatus, Wanted},
    owner::Owner,
    task::Endpoint,
};

/// A standalone container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Container {
    pub id: WorkloadId,
    pub node: NodeId,
    /// The spec, with the networks that the container is on now.
    pub spec: RunSpec,
    pub wanted: Wanted,
    /// How many times its user started it.
    pub start: u64,
    /// The grace period of the last `stop`, if that had one.
    pub stop_grace: Option<std::time::Duration>,
    pub status: RunStatus,
    /// One endpoint for each of the container's networks, in the same order.
    pub endpoints: Vec<Endpoint>,
    /// The published ports, which the container holds while it should run.
    pub ports: Vec<PublishedPort>,
    pub created: Timestamp,
    /// `None` before level 6, and for a container of root's that is in no stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// See [`super::Service::blocks_link_local`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// The networks that it has joined since its user started it. Its program has not started with those addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connected_late: Vec<shoal_common::NetworkId>,
}

impl Container {
    /// Whether the container runs, or should run.
    pub(crate) fn is_up(&self) -> bool {
        self.wanted == Wanted::Running || matches!(self.status.phase, Phase::Running | Phase::Restarting)
    }

    /// Whether DNS names resolve to the container.
    pub fn is_serving(&self) -> bool {
        self.wanted == Wanted::Running && self.status.phase == Phase::Running && self.status.start == self.start
    }
}
