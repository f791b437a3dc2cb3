//! Where the next task of a slot will run, and whether that node has its images yet.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, Timestamp, WorkloadId, assignment::PullAssignment, pull::PullStatus,
    task::Slot,
};
use std::sync::Arc;

use super::State;

/// A pull exists from an update's decision to replace a task until the slot has its next task, or the update stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pull {
    /// Each attempt has a new id, so that a late report on an earlier one is ignored.
    pub id: WorkloadId,
    /// The task that is replaced.
    pub old: TaskId,
    /// The version of the next task.
    pub spec_version: LogIndex,
    pub node: NodeId,
    pub assigned: PullAssignment,
    pub status: PullStatus,
    pub created: Timestamp,
}

impl State {
    pub fn pulls_of_service(&self, service: ServiceId) -> impl Iterator<Item = (Slot, &Pull)> {
        let all = (service, Slot::Replica(0))..=(service, Slot::Node(NodeId(u64::MAX)));
        self.pulls.range(all).map(|((_, slot), pull)| (*slot, &**pull))
    }

    /// A pull that is under way on the node.
    pub fn pull_of_node(&self, node: NodeId, id: WorkloadId) -> Option<&Pull> {
        self.pulls.get(self.pulls_by_node.get(&(node, id))?).map(Arc::as_ref)
    }

    /// All pulls that are under way on the node.
    pub(crate) fn pulls_of_node(&self, node: NodeId) -> impl Iterator<Item = &Pull> {
        let slots = self.pulls_by_node.range((node, WorkloadId(0))..=(node, WorkloadId(u64::MAX)));
        slots.filter_map(|(_, slot)| self.pulls.get(slot).map(Arc::as_ref))
    }
}
