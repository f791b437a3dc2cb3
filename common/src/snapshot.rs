//! Snapshots: copies of the volumes of one slot at one instant, in a repository of restic.

mod access;
mod tags;

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
    time::Duration,
};

use crate::{
    Invalid, LogIndex, Name, Timestamp,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    name::Labels,
    service::VolumeName,
    text,
};

pub use access::{Access, PASSWORD, RepositoryName};
pub use tags::{HistoryId, TaggedVolume, Tags};

/// How a host begins the error of the command before a snapshot. The command's output follows.
pub const COMMAND_FAILED: &str = "the command before the snapshot has failed";

/// The longest error or progress of a snapshot that the log keeps.
pub const TEXT_MAX_BYTES: usize = 1024;
const REPLACED_MARK: &str = ".replaced-";

/// The first digits of restic's id of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SnapshotId(String);

impl SnapshotId {
    /// restic shows this many digits, and 0.14 reports no more after a backup.
    const DIGITS: usize = 8;

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for SnapshotId {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        if (Self::DIGITS..=64).contains(&s.len()) && s.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Ok(Self(s[..Self::DIGITS].to_ascii_lowercase()));
        }
        Err(Invalid::new("snapshot", text::cut(s.to_owned(), 100), "an ID as 'shoal snapshot ls' shows it"))
    }
}

impl TryFrom<String> for SnapshotId {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<SnapshotId> for String {
    fn from(id: SnapshotId) -> Self {
        id.0
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Snapshot {
    pub id: SnapshotId,
    /// The instant that it shows, by the clock of the host that took it.
    pub time: Timestamp,
    /// How long its containers were frozen. It is zero for a snapshot that was read from a repository.
    pub pause: Duration,
}

/// A snapshot in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// restic's host, which Shoal uses for the name of the slot.
    pub host: String,
    pub snapshot: Snapshot,
    /// All digits of its id.
    pub long_id: String,
    pub tags: Option<Tags>,
}

impl Listed {
    /// Zero for a snapshot without tags, which is older than all that have some.
    pub fn index(&self) -> LogIndex {
        self.tags.as_ref().map_or(LogIndex(0), |tags| tags.index)
    }

    /// Sorts snapshots from old to new. The time decides only where the index cannot.
    pub fn rank(&self) -> (LogIndex, Timestamp) {
        (self.index(), self.snapshot.time)
    }
}

/// What a repository has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// By their [rank](Listed::rank).
    pub snapshots: Vec<Listed>,
    /// The snapshots whose own file is damaged. Nothing else is known of them.
    pub unreadable: Vec<SnapshotId>,
}

/// The part of a host's assignment that concerns snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotAssignment {
    pub orders: Vec<SnapshotOrder>,
    /// The slots with a schedule. The host keeps their mirrors between snapshots.
    pub mirrored: BTreeSet<SlotName>,
    /// The names that volume instances must get: a fetched one that of its claim, and a replaced one a name of its own.
    pub names: BTreeMap<VolumeInstanceId, VolumeName>,
}

impl SnapshotAssignment {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotOrder {
    /// The entry of the log that gave the order.
    pub number: LogIndex,
    pub slot: SlotName,
    /// The instances to copy, or the ids that the fetched ones get.
    pub volumes: VolumeInstances,
    pub work: Work,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Work {
    /// Takes a snapshot, after this command has succeeded in the slot's task.
    Take {
        before: Option<String>,
        /// Encoded [`Tags`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
    },
    /// Gets the images of the slot's task, and copies snapshots into new instances.
    Fetch {
        /// Counts only if there are no `parts`. `None` stands for the slot's newest.
        snapshot: Option<SnapshotId>,
        images: BTreeSet<String>,
        labels: BTreeMap<VolumeName, Labels>,
        /// What the managers have chosen. Below level 7 they choose nothing.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        parts: Vec<Part>,
    },
}

/// The volumes that a restore takes from one snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The service whose repository has the snapshot.
    pub service: Name,
    pub snapshot: Snapshot,
    /// For each volume that is restored, its top directory in the snapshot.
    pub directories: BTreeMap<VolumeName, VolumeName>,
}

impl SnapshotOrder {
    pub fn is_fetch(&self) -> bool {
        matches!(self.work, Work::Fetch { .. })
    }

    /// Whether the order needs the repository of this service.
    pub fn uses(&self, service: &Name) -> bool {
        self.slot.service == *service
            || matches!(&self.work, Work::Fetch { parts, .. } if parts.iter().any(|part| part.service == *service))
    }
}

/// What a host reports about an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum OrderStatus {
    UnderWay(String),
    Done(Snapshot),
    Failed(String),
}

/// The name that a volume instance gets once a restore has replaced it.
pub fn replaced_name(volume: &VolumeName, instance: VolumeInstanceId) -> VolumeName {
    let suffix = format!("{REPLACED_MARK}{instance}");
    let kept = volume.as_str().len().min(VolumeName::MAX_BYTES - suffix.len());
    format!("{}{suffix}", &volume.as_str()[..kept]).parse().expect("the suffix has only letters that a name may have")
}

/// Whether a volume with this name and instance is one that a restore has replaced.
pub fn is_replaced(volume: &str, instance: VolumeInstanceId) -> bool {
    volume.ends_with(&format!("{REPLACED_MARK}{instance}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_volume_has_a_valid_name_that_tells_what_it_is() {
        for name in ["data".to_owned(), "x".repeat(200)] {
            let replaced = replaced_name(&name.parse().unwrap(), VolumeInstanceId(10));
            assert!(replaced.as_str().ends_with(".replaced-000000000000000a"));
            assert!(is_replaced(replaced.as_str(), VolumeInstanceId(10)));
            assert!(!is_replaced(replaced.as_str(), VolumeInstanceId(11)) && !is_replaced(&name, VolumeInstanceId(10)));
        }
    }

    #[test]
    fn an_id_is_never_taken_for_an_option_of_restic() {
        assert_eq!("0123ABCDef".parse::<SnapshotId>().unwrap().as_str(), "0123abcd");
        for wrong in ["", "0123", "latest", "--target", "0123abcä"] {
            assert!(wrong.parse::<SnapshotId>().is_err(), "{wrong}");
        }
    }
}
