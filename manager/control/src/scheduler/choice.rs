//! Ranks the nodes for a task.

use shoal_common::NodeId;

/// The rank of a node. It is compared field by field, and less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Choice {
    /// How many tasks of this service could not start here. The host may be the cause.
    pub(super) unstarted: u32,
    pub(super) of_service: u32,
    pub(super) of_all: u32,
    /// The round-robin tie-breaker. It starts at a different node for each service, so that the first tasks of
    /// different services go to different nodes.
    pub(super) turn: u64,
    pub(super) node: NodeId,
    /// How many tasks of this service are here, including those that will soon be replaced. `max_replicas_per_node`
    /// counts them.
    pub(super) present: u32,
}
