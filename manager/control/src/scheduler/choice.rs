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
}

impl Choice {
    /// The rank of the same node with more or fewer tasks of the service.
    pub(super) fn with_more(self, tasks: i32) -> Self {
        let [of_service, of_all] = [self.of_service, self.of_all].map(|count| count.saturating_add_signed(tasks));
        Self { of_service, of_all, ..self }
    }
}
