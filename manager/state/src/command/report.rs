//! What hosts report.

use serde::{Deserialize, Serialize};
use shoal_common::{
    NodeId, TaskId, WorkloadId,
    container::Phase,
    data::{VolumeInstanceId, VolumeInstances},
    directory::HostPaths,
    health::Health,
    preparation::PreparationStatus,
    service::HostVolumes,
    task::TaskState,
    writable::HostMounts,
};
use std::collections::BTreeSet;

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
    /// See [`shoal_common::task::Start::number`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub start: u64,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// An agent's report on one of its preparations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparationReport {
    pub node: NodeId,
    pub pull: WorkloadId,
    pub status: PreparationStatus,
}

/// What a host has at all paths that services mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PathsReport {
    pub node: NodeId,
    pub paths: HostPaths,
}

/// All volumes that a host has now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumesReport {
    pub node: NodeId,
    pub volumes: HostVolumes,
    #[serde(rename = "copies", default, skip_serializing_if = "VolumeInstances::is_empty")]
    pub instances: VolumeInstances,
    /// The claimed volume instances that a user has removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<VolumeInstanceId>,
    /// The writable mounts of those tasks for which the state has others, or none.
    #[serde(default, skip_serializing_if = "HostMounts::is_empty")]
    pub mounts: HostMounts,
}

/// A host's report on one of its containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerReport {
    pub node: NodeId,
    pub container: WorkloadId,
    /// Which of the user's starts this report is about.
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
