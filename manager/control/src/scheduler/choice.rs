//! How good a node is for a task.

use shoal_common::NodeId;

/// Compared field by field: less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Choice {
    /// Tasks of this service that could not start here. The host may be the cause.
    pub(super) unstarted: u32,
    pub(super) of_service: u32,
    pub(super) of_all: u32,
    /// Distance from this service's first node, so that the first tasks of different services go to different nodes.
    pub(super) turn: u64,
    pub(super) node: NodeId,
    /// Tasks of this service, including those that will soon be replaced. `max_replicas_per_node` counts them.
    pub(super) present: u32,
}
