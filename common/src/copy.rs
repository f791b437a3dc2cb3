//! Writable copies of a project's directories: which files the log wants in a volume, and what Git says about them.

mod statuses;

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use crate::{
    Invalid, LogIndex,
    service::{Mount, MountSource, VolumeName},
};
pub use statuses::{FileStatus, Statuses};

/// A directory of a volume into which hosts merge an upload.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CopyPath {
    pub volume: VolumeName,
    pub subpath: String,
}

/// The files that a deploy has sent for one path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sent {
    /// The reference of the upload.
    pub upload: String,
    /// They are no part of the upload, because its digest decides whether a service changes. `None`: the client has sent none.
    pub statuses: Option<Statuses>,
    /// Whether these files take the place of what tasks have written: `x-shoal-send: all`.
    pub overwrites: bool,
    /// From feature level 9 on. The upload then has no file that Git ignores, unless it `overwrites`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Rules>,
}

/// How a host merges one upload. The paths are relative to the upload, and each stands for all below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rules {
    /// Whether a change replaces a task's edit: `x-shoal-send: tracked`.
    pub wins: bool,
    /// The volume's files stay as they are. The upload's arrive only if the volume has nothing at the path.
    pub kept: BTreeSet<String>,
    /// What earlier uploads have left here is only for the container's user.
    pub private: BTreeSet<String>,
    /// It is for all again, unless it is `private`.
    pub public: BTreeSet<String>,
}

impl Rules {
    /// How many paths each list may have, and how long each may be.
    pub const PATHS_MAX: usize = 256;
    pub const PATH_MAX_BYTES: usize = 512;

    pub fn check(&self) -> Result<(), Invalid> {
        let fits = |paths: &BTreeSet<String>| {
            paths.len() <= Self::PATHS_MAX && paths.iter().all(|it| it.len() <= Self::PATH_MAX_BYTES)
        };
        let why = format!("a copy may have {} such paths of {} bytes each", Self::PATHS_MAX, Self::PATH_MAX_BYTES);
        [&self.kept, &self.private, &self.public]
            .into_iter()
            .all(fits)
            .then_some(())
            .ok_or_else(|| Invalid::because("copy", "kept", why))
    }
}

/// The outermost of `paths` at or above `path`.
pub fn covering<'p>(paths: &BTreeSet<String>, path: &'p Path) -> Option<&'p Path> {
    path.ancestors().filter(|it| paths.contains(&*it.to_string_lossy())).last()
}

/// What a host has to make of one path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyAssignment {
    pub sent: Sent,
    /// Whether the files are those of a one-off command, and no release.
    pub is_one_off: bool,
    /// Whether the files have come by a rollback.
    pub is_rollback: bool,
    /// The entry that has last changed the fields above.
    pub since: LogIndex,
    /// Whether a task with these files is about to start. The present tasks keep theirs until then.
    pub awaits_start: bool,
}

pub type Copies = BTreeMap<CopyPath, CopyAssignment>;

/// One merge of an upload into a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    pub subpath: PathBuf,
    pub sent: Sent,
    pub is_one_off: bool,
    pub is_rollback: bool,
    /// The directories inside that follow uploads of their own.
    pub spared: Vec<PathBuf>,
}

/// The merges that make a volume what it should be, outer directories first. Where paths lie inside each other, the one that was
/// sent last has its way. So the result does not depend on the order in which tasks start.
pub fn merges(copies: &Copies, volume: &str) -> Vec<Merge> {
    let own =
        || copies.iter().filter(|(at, _)| at.volume.as_str() == volume).map(|(at, it)| (Path::new(&at.subpath), it));
    let is_covered = |path: &Path, since| own().any(|(outer, it)| path.starts_with(outer) && it.since > since);
    let decisive = || own().filter(|(path, it)| !is_covered(path, it.since));
    let merge = |(path, it): (&Path, &CopyAssignment)| Merge {
        subpath: path.to_owned(),
        sent: it.sent.clone(),
        is_one_off: it.is_one_off,
        is_rollback: it.is_rollback,
        spared: decisive().map(|(inner, _)| inner.to_owned()).filter(|it| it != path && it.starts_with(path)).collect(),
    };
    decisive().map(merge).collect()
}

impl CopyPath {
    /// Whether one of the two lies inside the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        let (own, others) = (Path::new(&self.subpath), Path::new(&other.subpath));
        self.volume == other.volume && (own.starts_with(others) || others.starts_with(own))
    }
}

impl Mount {
    /// Where the [`Self::merged_upload`] goes, and that upload.
    pub fn copy(&self) -> Option<(CopyPath, &String)> {
        let (MountSource::Volume(volume), Some(upload)) = (&self.source, self.merged_upload()) else { return None };
        Some((CopyPath { volume: volume.clone(), subpath: self.volume.subpath.clone() }, upload))
    }
}

impl fmt::Display for CopyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.volume, self.subpath)
    }
}

impl FromStr for CopyPath {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let (volume, subpath) = s.split_once('/').ok_or_else(|| Invalid::new("path", s, "VOLUME/SUBPATH"))?;
        Ok(Self { volume: volume.parse()?, subpath: subpath.to_owned() })
    }
}

impl TryFrom<String> for CopyPath {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<CopyPath> for String {
    fn from(path: CopyPath) -> Self {
        path.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_nested_paths_the_one_that_was_sent_last_decides() {
        let planned = |outer, inner| {
            let row = |since| CopyAssignment {
                sent: Sent { upload: String::new(), statuses: None, overwrites: false, rules: None },
                is_one_off: false,
                is_rollback: false,
                since: LogIndex(since),
                awaits_start: false,
            };
            let rows = [("v/content", outer), ("v/content/css", inner), ("v/content2", 1), ("w/content", 9)];
            let all = merges(&rows.map(|(at, since)| (at.parse().unwrap(), row(since))).into(), "v");
            Vec::from_iter(all.iter().map(|it| format!("{}-{}", it.subpath.display(), it.spared.len()))).join(" ")
        };
        assert_eq!(planned(5, 5), "content-1 content/css-0 content2-0");
        assert_eq!(planned(5, 6), planned(5, 5));
        assert_eq!(planned(6, 5), "content-0 content2-0");
    }
}
