//! What hosts report.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, TaskId, WorkloadId, container::Phase, health::Health, pull::PullStatus, service::HostVolumes,
    task::TaskState,
};

/// An agent's report on one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskReport {
    /// The node that reports. Its reports on tasks of other nodes are ignored.
    pub node: NodeId,
    pub task: TaskId,
    pub state: TaskState,
    pub message: String,
    pub exit_code: Option<i32>,
}

/// An agent's report on one of its pulls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PullReport {
    pub node: NodeId,
    pub pull: WorkloadId,
    pub status: PullStatus,
}

/// All volumes that a host has now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumesReport {
    pub node: NodeId,
    pub volumes: HostVolumes,
}

/// A host's report on one of its containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerReport {
    pub node: NodeId,
    pub container: WorkloadId,
    /// The number of the user's start that this report is about.
    pub start: u64,
    pub phase: Phase,
    pub message: String,
    pub exit_code: Option<i32>,
    pub restarts: u32,
    #[serde(default)]
    pub health: Option<Health>,
    #[serde(default)]
    pub unstarted: bool,
}
