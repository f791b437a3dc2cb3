//! What Git says about each file of an upload, in a form that is small enough for the log.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::Invalid;

/// A merge removes a file less readily the later its status comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileStatus {
    /// It equals a commit, or is Git's own.
    Committed,
    /// Git tracks it, and it has changed since.
    Modified,
    /// Git neither tracks nor ignores it, or there is no repository.
    Untracked,
    Ignored,
    /// The upload lacks it although the user has not removed it, as with a submodule that is not checked out.
    Omitted,
}

impl FileStatus {
    pub fn is_tracked(self) -> bool {
        self <= Self::Modified
    }
}

/// A file has the status of the nearest listed path at or above it. The empty path is the upload's own directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statuses(BTreeMap<String, FileStatus>);

impl Statuses {
    /// That is room for about 700 paths.
    pub const MAX_BYTES: usize = 32 << 10;
    /// About what an entry takes besides its path.
    const ENTRY_BYTES: usize = 16;

    pub fn new(listed: BTreeMap<String, FileStatus>) -> Result<Self, Invalid> {
        let bytes = Self::bytes(&listed);
        let fits = bytes <= Self::MAX_BYTES;
        fits.then_some(Self(listed))
            .ok_or_else(|| Invalid::new("statuses", bytes, format!("at most {} bytes", Self::MAX_BYTES)))
    }

    /// Lists only what differs from its directory. If that is too much, deep directories get the most cautious status of their
    /// files.
    pub fn of_files(files: impl IntoIterator<Item = (PathBuf, FileStatus)>) -> Self {
        let (mut root, mut deepest) = (Node::default(), 0);
        for (path, status) in files {
            deepest = deepest.max(path.iter().count());
            let node =
                path.iter().fold(&mut root, |at, name| at.inside.entry(name.to_string_lossy().into()).or_default());
            node.own = node.own.max(Some(status));
        }
        let listed = (0..=deepest).rev().map(|depth| {
            let mut listed = BTreeMap::new();
            root.list("", None, depth, &mut listed);
            listed
        });
        listed.flat_map(Self::new).next().unwrap_or_default()
    }

    pub fn of(&self, path: &Path) -> FileStatus {
        path.ancestors().find_map(|it| self.0.get(&*it.to_string_lossy())).copied().unwrap_or(FileStatus::Untracked)
    }

    pub fn listed(&self) -> &BTreeMap<String, FileStatus> {
        &self.0
    }

    fn bytes(listed: &BTreeMap<String, FileStatus>) -> usize {
        listed.keys().map(|path| path.len() + Self::ENTRY_BYTES).sum()
    }
}

#[derive(Debug, Default)]
struct Node {
    /// It counts only if nothing is inside.
    own: Option<FileStatus>,
    inside: BTreeMap<String, Node>,
}

impl Node {
    fn list(&self, path: &str, above: Option<FileStatus>, depth: usize, listed: &mut BTreeMap<String, FileStatus>) {
        let status = self.status(depth);
        listed.extend((Some(status) != above).then(|| (path.to_owned(), status)));
        for (name, node) in self.inside.iter().filter(|_| depth > 0) {
            let path = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
            node.list(&path, Some(status), depth - 1, listed);
        }
    }

    fn status(&self, depth: usize) -> FileStatus {
        let inside = self.inside.values().map(|it| it.status(depth.saturating_sub(1)));
        if self.inside.is_empty() || depth == 0 {
            return inside.max().or(self.own).unwrap_or(FileStatus::Untracked);
        }
        // A file that the user removes from this directory gets its status, and must not count as omitted.
        let mut counts = BTreeMap::new();
        inside.filter(|it| *it != FileStatus::Omitted).for_each(|it| *counts.entry(it).or_insert(0) += 1);
        counts.into_iter().max_by_key(|(_, count)| *count).map_or(FileStatus::Untracked, |(status, _)| status)
    }
}

#[cfg(test)]
mod tests {
    use super::{FileStatus::*, *};

    #[test]
    fn each_file_keeps_its_status_and_a_removed_one_is_never_omitted() {
        let uploads = (0..5000).map(|n| (format!("media/{n}.jpg").into(), Ignored));
        let others = [
            ("a.py", Committed),
            ("b.py", Committed),
            ("c.py", Modified),
            ("media/.keep", Committed),
            ("lib/x", Omitted),
        ];
        let files = Vec::from_iter(uploads.chain(others.map(|(path, it)| (PathBuf::from(path), it))));
        let statuses = Statuses::of_files(files.clone());
        assert!(files.iter().all(|(path, status)| statuses.of(path) == *status));
        assert!(statuses.listed().len() < 8, "{statuses:?}");
        assert_eq!([statuses.of(Path::new("lib/x/y")), statuses.of(Path::new("lib/gone"))], [Omitted, Untracked]);
    }

    #[test]
    fn too_many_exceptions_make_their_directories_more_cautious() {
        let pairs = (0..3000).flat_map(|n| [(format!("src/{n}.ts"), Committed), (format!("src/{n}.js"), Ignored)]);
        let files = pairs.chain([("a.py".to_owned(), Committed)]).map(|(path, it)| (PathBuf::from(path), it));
        let statuses = Statuses::of_files(files);
        assert_eq!(
            ["src/1.ts", "src/1.js", "a.py"].map(|it| statuses.of(Path::new(it))),
            [Ignored, Ignored, Committed]
        );
        assert!(Statuses::new([("x".repeat(Statuses::MAX_BYTES), Ignored)].into()).is_err());
    }
}
