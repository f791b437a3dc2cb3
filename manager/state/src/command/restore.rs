//! What the managers have chosen for a restore. They choose from the repositories' lists, which are not in the log.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name,
    data::{VolumeInstanceId, VolumeInstances},
    service::VolumeName,
    snapshot::{HistoryId, Part},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestorePlan {
    pub parts: Vec<Part>,
    /// The slot's other volumes stay as they are.
    pub volumes: BTreeMap<VolumeName, PlannedVolume>,
    /// The owners of those snapshots that have other data than the slot's own. A user needs `deploy` on each.
    pub owners: BTreeSet<SnapshotOwner>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedVolume {
    pub replaces: VolumeInstanceId,
    /// `None`: a new history begins.
    pub continues: Option<HistoryId>,
    pub has_untagged: bool,
    /// The index of its snapshot.
    pub index: LogIndex,
}

impl RestorePlan {
    pub fn replaced(&self) -> VolumeInstances {
        self.volumes.iter().map(|(name, it)| (name.clone(), it.replaces)).collect()
    }
}

/// Who may list and restore a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SnapshotOwner {
    Stack(Name),
    /// Whoever has this service now.
    Service(Name),
    /// Only those who have the right for all stacks.
    Cluster,
}
