//! The record of a copy: what was last sent to each path. Release 0.3 reads it too, and ignores the fields that it lacks.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shoal_common::{copy::Merge, data::VolumeInstanceId};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
};

use super::{
    rule::{Mark, OnConflict},
    tree::{Content, Owner},
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) files: BTreeMap<Name, Content>,
    /// By the subpaths of mounts.
    pub(super) directories: BTreeMap<PathBuf, Directory>,
    /// By the names in `files`. Release 0.3 has left none.
    #[serde(default)]
    pub(super) marks: BTreeMap<Name, Mark>,
    /// The user of a container, who owns the private files.
    #[serde(default)]
    pub(super) reader: Option<Owner>,
    /// What a merge that is under way, or was interrupted, may have made of these paths. `None` is a removal.
    #[serde(default)]
    pub(super) pending: BTreeMap<Name, Option<(Content, Mark)>>,
}

impl Record {
    pub(super) fn on_conflict(&self, merge: &Merge, instance: Option<VolumeInstanceId>) -> OnConflict {
        let last = self.directories.get(&merge.subpath);
        let is_restored = last.is_some_and(|it| it.instance.is_some() && it.instance != instance);
        match merge.is_rollback || is_restored {
            _ if self.files.is_empty() || last.is_some_and(|it| it.upload == merge.sent.upload) => OnConflict::Skip,
            true => OnConflict::Replace,
            false => OnConflict::Fail,
        }
    }
}

/// The small part of a [`Record`].
#[derive(Debug, Default, Deserialize)]
pub(super) struct Summary {
    pub(super) directories: BTreeMap<PathBuf, Directory>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Directory {
    /// The upload that was merged last. It is empty while a merge is incomplete.
    pub(super) upload: String,
    /// Only for [`super::legacy`]: the upload that each service has merged.
    pub(super) services: BTreeMap<String, String>,
    /// The paths whose changes the last merge has left out, because it could not fail.
    pub(super) conflicts: BTreeSet<Name>,
    /// Whether the files have gone to the user who owns the directory.
    pub(super) is_handed_over: bool,
    /// Of the last complete merge.
    pub(super) digest: Option<String>,
    /// The instance of the volume at that merge. A restore creates another one.
    pub(super) instance: Option<VolumeInstanceId>,
    /// Those of the conflicts that are due to a database.
    pub(super) databases: BTreeSet<Name>,
    /// What merges have done since their user was last told.
    pub(super) kept: BTreeSet<Name>,
    pub(super) set_aside: Listed,
}

impl Directory {
    /// With `wholly`, a merge that has left a change out does not count.
    pub(super) fn has_had(&self, merge: &Merge, instance: Option<VolumeInstanceId>, wholly: bool) -> bool {
        self.digest == Some(digest(merge)) && self.instance == instance && (!wholly || self.conflicts.is_empty())
    }
}

pub(super) fn digest(merge: &Merge) -> String {
    HEXLOWER.encode(&Sha256::digest(serde_json::to_vec(merge).unwrap_or_default()))
}

/// Some paths, and how many there are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub first: Vec<String>,
    pub count: u64,
}

impl Listed {
    pub(super) const NAMED_MAX: usize = 5;

    pub(super) fn of<'n>(subpath: &Path, mut names: impl Iterator<Item = &'n Name>, named_max: usize) -> Self {
        let first = Vec::from_iter(names.by_ref().take(named_max).map(|name| name.below(subpath)));
        Self { count: (first.len() + names.count()) as u64, first }
    }

    pub(super) fn add(&mut self, subpath: &Path, name: &Name) {
        let path = name.below(subpath);
        if !self.first.contains(&path) {
            self.count += 1;
            self.first.extend((self.count <= Self::NAMED_MAX as u64).then_some(path));
        }
    }
}

/// A path in the volume. It need not be UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Name(pub(super) PathBuf);

impl Name {
    fn below(&self, subpath: &Path) -> String {
        self.0.strip_prefix(subpath).unwrap_or(&self.0).to_string_lossy().into_owned()
    }
}

impl TryFrom<String> for Name {
    type Error = data_encoding::DecodeError;

    fn try_from(hex: String) -> Result<Self, Self::Error> {
        HEXLOWER.decode(hex.as_bytes()).map(|bytes| Self(OsString::from_vec(bytes).into()))
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        HEXLOWER.encode(name.0.as_os_str().as_bytes())
    }
}
