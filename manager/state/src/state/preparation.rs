//! Where the next task of a slot will run, and whether that node is ready for it.
//!
//! A preparation keeps that node's capacity from other tasks until the task is created.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, Timestamp, WorkloadId, assignment::PreparationAssignment,
    preparation::PreparationStatus, task::Slot,
};
use std::{collections::BTreeSet, sync::Arc};

use super::State;

/// A preparation exists from the decision to replace a task until the slot has its next task, or the cause is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Preparation {
    /// Each attempt has a new id, so that a late report on an earlier one is ignored.
    pub id: WorkloadId,
    /// The task that is replaced.
    pub old: TaskId,
    /// The version of the next task.
    pub spec_version: LogIndex,
    pub node: NodeId,
    pub assigned: PreparationAssignment,
    pub status: PreparationStatus,
    /// When the attempt began, or from level 6 on, when it failed.
    #[serde(rename = "created")]
    pub since: Timestamp,
    /// The nodes on which earlier attempts have failed or stalled.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refused: BTreeSet<NodeId>,
}

impl State {
    pub fn preparations_of_service(&self, service: ServiceId) -> impl Iterator<Item = (Slot, &Preparation)> {
        self.preparations.range(super::slots_of(service)).map(|((_, slot), preparation)| (*slot, &**preparation))
    }

    /// A preparation that is under way on the node.
    pub fn preparation_of_node(&self, node: NodeId, id: WorkloadId) -> Option<&Preparation> {
        self.preparations.get(self.preparations_by_node.get(&(node, id))?).map(Arc::as_ref)
    }

    /// All preparations that are under way on the node.
    pub(crate) fn preparations_of_node(&self, node: NodeId) -> impl Iterator<Item = &Preparation> {
        let slots = self.preparations_by_node.range((node, WorkloadId(0))..=(node, WorkloadId(u64::MAX)));
        slots.filter_map(|(_, slot)| self.preparations.get(slot).map(Arc::as_ref))
    }
}
