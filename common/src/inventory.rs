//! What a host tells the managers about its data.

use std::collections::BTreeSet;

use crate::{
    data::{VolumeInstanceId, VolumeInstances},
    service::HostVolumes,
    writable::HostMounts,
};

/// All that a host reports about its volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    pub volumes: HostVolumes,
    pub instances: VolumeInstances,
    /// The instances that users removed recently. An instance that is missing and not listed here was lost.
    pub removed: BTreeSet<VolumeInstanceId>,
    /// The writable mounts of the tasks that have started, and have any.
    pub mounts: HostMounts,
}

impl Inventory {
    /// How many volumes of one host the managers track. A report must fit into one log entry.
    pub const VOLUMES_MAX: usize = 1_000;
    /// How many removals a host remembers. Managers usually learn of each within a second.
    pub const REMOVED_MAX: usize = 1_000;
}
