//! The writable mounts that a host has made for a task, what is behind each, and what becomes of the data.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    TaskId,
    directory::DataKind,
    service::{Backing, ContainerSpec, Mount, VolumeName},
    unnamed::{Holds, SwarmSlot, TaskPath, is_kept_by_default},
};

/// A host's report on the writable mounts of its tasks.
pub type HostMounts = BTreeMap<TaskId, Vec<WritableMount>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WritableMount {
    pub at: TaskPath,
    pub behind: MountKind,
    /// The volume that is mounted. A volume without a name has none until it has become the slot's.
    pub volume: Option<VolumeName>,
    /// The path of the host, or the device of a volume that has a file system of its own.
    pub source: Option<String>,
    /// Where the host has mounted the file system of a directory, unless that is its root file system.
    pub disk: Option<String>,
    /// `None` if the mount keeps no data, for a volume that still has no name, and below level 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<Holds>,
}

impl WritableMount {
    /// How many bytes of a host's report its mounts may take. That is room for about 2,000 short ones.
    pub const REPORT_MAX_BYTES: usize = 256 << 10;

    /// About what the mount takes in a report.
    pub fn bytes(&self) -> usize {
        let texts = [Some(self.at.path()), self.volume.as_ref().map(VolumeName::as_str)];
        let texts = texts.into_iter().chain([self.source.as_deref(), self.disk.as_deref()]);
        64 + texts.flatten().map(str::len).sum::<usize>()
    }
}

/// What is behind a writable mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MountKind {
    /// A named volume that is a plain directory of its host.
    Volume,
    /// A volume without a name.
    Unnamed,
    /// A volume that mounts a device of its host.
    Device,
    /// A directory on a file system that only this host has.
    Directory,
    /// A file system that other hosts reach too.
    Network,
    /// A single file of the host, or a directory of its operating system.
    System,
    Memory,
}

/// What becomes of the data in a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// It is kept, and snapshots include it.
    InSnapshots,
    /// The slot's next task gets it, or waits for it. It is lost with its host.
    Kept,
    /// It outlives the host, and Shoal takes no snapshots of it.
    Shared,
    /// The slot's next task may start without it.
    ThrownAway,
}

impl MountKind {
    pub const ALL: [Self; 7] =
        [Self::Volume, Self::Unnamed, Self::Device, Self::Directory, Self::Network, Self::System, Self::Memory];

    /// What is behind a volume with this file system. `None` if the volume stands for a path, which its host has to examine.
    pub fn of_volume(backing: Option<&Backing>) -> Option<Self> {
        match backing {
            None => Some(Self::Volume),
            Some(backing) if backing.is_path() => None,
            Some(backing) if backing.is_of_one_host() => Some(Self::Device),
            Some(backing) if backing.may_be_shared() => Some(Self::Network),
            Some(_) => Some(Self::Memory),
        }
    }

    pub fn of_path(kind: DataKind) -> Self {
        match kind {
            DataKind::Local => Self::Directory,
            DataKind::Shared => Self::Network,
            DataKind::None => Self::System,
        }
    }

    /// Sorts a mount. `asked` is the mount in the spec, which an image's `VOLUME` lacks. `keeps_unnamed` says whether a
    /// volume without a name belongs to the slot at this path.
    pub fn durability(self, asked: Option<&Mount>, keeps_unnamed: bool) -> Fate {
        let is_anywhere = asked.is_some_and(|mount| mount.volume.anywhere);
        match asked.and_then(|mount| mount.bind.data).map_or(self, Self::of_path) {
            Self::Network => Fate::Shared,
            Self::Volume | Self::Unnamed | Self::Device | Self::Directory if is_anywhere => Fate::ThrownAway,
            Self::Volume => Fate::InSnapshots,
            Self::Unnamed if keeps_unnamed => Fate::InSnapshots,
            Self::Device | Self::Directory => Fate::Kept,
            Self::Unnamed | Self::System | Self::Memory => Fate::ThrownAway,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Volume => "volume",
            Self::Unnamed => "unnamed",
            Self::Device => "device",
            Self::Directory => "directory",
            Self::Network => "network",
            Self::System => "system",
            Self::Memory => "memory",
        }
    }
}

impl Fate {
    /// Whether the data ties its slot to its host.
    pub fn ties(self) -> bool {
        match self {
            Self::InSnapshots | Self::Kept => true,
            Self::Shared | Self::ThrownAway => false,
        }
    }
}

impl fmt::Display for Fate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::InSnapshots => "in snapshots",
            Self::Kept => "kept",
            Self::Shared => "shared",
            Self::ThrownAway => "thrown away",
        })
    }
}

/// What a path of the host must lie on. The empty directory below a missing mount has the same path, and lacks this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disk {
    /// A file system that is mounted at this path of the host.
    MountedAt(String),
    /// Any file system that other hosts reach too.
    Network,
}

/// What a host must know of the data of a task's slot, besides its volume instances and directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlotData {
    /// Whether volumes without a name end with the task, although it belongs to a stack.
    pub discards_unnamed: bool,
    /// The volumes that the slot has claimed for paths without a named one.
    pub unnamed: BTreeMap<TaskPath, VolumeName>,
    /// By the sources of mounts in the spec. The task waits while one of these is missing.
    pub disks: BTreeMap<String, Disk>,
    /// The paths whose volumes become the slot's although they are unchanged, because a restore will replace them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub to_restore: BTreeSet<TaskPath>,
    /// `None` under `up`, for a one-off command, and below level 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swarm: Option<SwarmSlot>,
    /// The paths to which the exceptions of a [`SwarmSlot`] do not apply.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub keep: BTreeSet<TaskPath>,
    /// The paths whose volumes a release gives to a new image, each with the last image that had it. The host checks that
    /// they hide nothing of the new one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_images: BTreeMap<TaskPath, String>,
}

impl SlotData {
    /// Whether the slot may get volumes without a name from a task with this container.
    pub fn keeps_unnamed(&self, container: &ContainerSpec) -> bool {
        self.swarm.is_some() || (!self.discards_unnamed && is_kept_by_default(container))
    }

    /// The exceptions that apply to the volume without a name at this path. None does to data that the slot has already.
    pub fn swarm_at(&self, at: &TaskPath) -> Option<SwarmSlot> {
        self.swarm
            .filter(|_| !(self.keep.contains(at) || self.unnamed.contains_key(at) || self.to_restore.contains(at)))
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
