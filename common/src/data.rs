//! The identity of data. Several hosts may have a volume called `data`; each is a *volume instance* with its own id.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use crate::{Invalid, Name, service::VolumeName, task::Slot};

/// The id of a volume instance. The host that creates the volume picks it at random and stores it beside the volume, so
/// it outlives the host's membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeInstanceId(pub u64);

impl fmt::Display for VolumeInstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Where a host keeps data of a slot. It is stored as text: only a directory begins with a slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Storage {
    Volume(VolumeName),
    Directory(String),
}

impl Storage {
    pub fn volume(&self) -> Option<&VolumeName> {
        match self {
            Self::Volume(name) => Some(name),
            Self::Directory(_) => None,
        }
    }

    /// The name of the volume, or the path of the directory.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Volume(name) => name.as_str(),
            Self::Directory(path) => path,
        }
    }

    /// The name for messages: `volume data`, or `directory /srv/db`.
    pub fn described(&self) -> String {
        match self {
            Self::Volume(name) => format!("volume {name}"),
            Self::Directory(path) => format!("directory {path}"),
        }
    }
}

impl FromStr for Storage {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        if s.starts_with('/') { Ok(Self::Directory(s.to_owned())) } else { s.parse().map(Self::Volume) }
    }
}

impl TryFrom<String> for Storage {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Storage> for String {
    fn from(storage: Storage) -> Self {
        storage.as_str().to_owned()
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

pub type VolumeInstances = BTreeMap<VolumeName, VolumeInstanceId>;

/// The volumes of a host that hold the data of services, each with the slots that use it.
pub type Claimed = BTreeMap<VolumeName, BTreeSet<SlotName>>;

/// A slot, identified by the name of its service, such as `db.1`. It stays the same if the service is removed and
/// created again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlotName {
    pub service: Name,
    pub slot: Slot,
}

impl SlotName {
    /// Whether the slot belongs to a global service, which has one slot for each host.
    pub fn is_global(&self) -> bool {
        matches!(self.slot, Slot::Node(_))
    }
}

impl fmt::Display for SlotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.service, self.slot)
    }
}

impl FromStr for SlotName {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let parsed = s.rsplit_once('.').and_then(|(service, slot)| {
            let replica = slot.parse().ok().filter(|n| *n > 0).map(Slot::Replica);
            Some(Self { service: service.parse().ok()?, slot: replica.or_else(|| slot.parse().ok().map(Slot::Node))? })
        });
        parsed.ok_or_else(|| Invalid::new("task", s, "a name as 'shoal service ps' shows it, such as db.1"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_slot_reads_back_what_it_prints() {
        for text in ["db.1", "shop_db.12", "agent.node-3"] {
            assert_eq!(text.parse::<SlotName>().unwrap().to_string(), text);
        }
        for text in ["db", "db.", ".1", "db.0", "db.x", "db.1.task-9"] {
            assert!(text.parse::<SlotName>().is_err(), "{text}");
        }
    }
}
