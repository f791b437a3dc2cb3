//! Merges sent files into a volume, for mounts with the label [`shoal_common::setting::SENT_FILES`].
//!
//! [`rule`] decides about each path, and [`update`] carries that out. A record in the volume has what was last sent to each path, and
//! [`aside`] what has been displaced. Both lie beside the mounted directory, so they travel with snapshots and moves.

pub(crate) mod aside;
pub(crate) mod databases;
mod legacy;
mod record;
mod rule;
mod tree;
mod update;

use shoal_common::{copy::Merge, data::VolumeInstanceId};
use std::{io, ops::ControlFlow, path::Path};

use crate::SentFiles;
pub use record::Listed;
use record::{Directory, Name, Record, Summary};
use tree::{Tree, Upload};

/// Whether a merge would do anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    No,
    /// It has been done, but has withheld changes. Their causes may have gone since.
    Retry,
    Yes,
}

/// Where a directory differs from what its user has sent. The paths are relative to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeReport {
    /// The change is withheld, because a task has written there.
    pub edited: Listed,
    /// The change is withheld, because the volume has a database there.
    pub databases: Listed,
    /// The upload no longer has them, and they stay.
    pub kept: Listed,
    pub set_aside: Listed,
}

/// A volume with a writable copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Copied<'a> {
    pub(crate) path: &'a Path,
    pub(crate) instance: Option<VolumeInstanceId>,
}

impl Copied<'_> {
    pub(crate) fn due(self, merge: &Merge) -> io::Result<Due> {
        let Summary { directories } = Tree::open(self.path)?.read_record()?;
        Ok(directories.get(&merge.subpath).map_or(Due::Yes, |it| it.due(merge, self.instance)))
    }

    /// Merges the upload at `from`. Does nothing and returns false unless that `is_current` once no other merge runs.
    pub(crate) fn merge(self, merge: &Merge, from: &Path, is_current: &dyn Fn() -> bool) -> io::Result<bool> {
        let (upload, tree) = (Upload::list(from)?, Tree::open(self.path)?);
        tree.lock()?;
        if !is_current() {
            return Ok(false);
        }
        let mut record: Record = tree.read_record()?;
        if record.directories.get(&merge.subpath).is_none_or(|it| it.due(merge, self.instance) != Due::No) {
            update::run(&tree, &mut record, merge, &upload, self.instance)?;
        }
        Ok(true)
    }

    /// Prepares the directory `subpath` for a container. If the log names its files, the daemon has merged them, unless the volume
    /// is new.
    pub(crate) fn prepare(self, subpath: &Path, sent: &SentFiles) -> io::Result<()> {
        let tree = Tree::open(self.path)?;
        tree.lock()?;
        let mut record: Record = tree.read_record()?;
        let is_filled = record.directories.iter().any(|(path, it)| subpath.starts_with(path) && !it.upload.is_empty());
        match &sent.merge {
            Some(_) if is_filled => {}
            Some(merge) => update::run(&tree, &mut record, merge, &Upload::list(&sent.path)?, self.instance)?,
            None => legacy::merge(&tree, &mut record, subpath, sent, self.instance)?,
        }
        let paths = record.files.keys().map(|name| name.0.as_path()).filter(|path| path.starts_with(subpath));
        if !record.directories.get(subpath).is_some_and(|it| it.is_handed_over) && tree.hand_over(subpath, paths)? {
            record.directories.entry(subpath.to_owned()).or_default().is_handed_over = true;
            tree.write_record(&record)?;
        }
        Ok(())
    }

    /// What was kept or set aside is reported once.
    pub(crate) fn report(self, subpath: &Path) -> io::Result<MergeReport> {
        let tree = Tree::open(self.path)?;
        tree.lock()?;
        let Summary { mut directories } = tree.read_record()?;
        let Directory { conflicts, databases, kept, set_aside, .. } = directories.remove(subpath).unwrap_or_default();
        let kept = Listed::of(subpath, kept.iter());
        if kept.count + set_aside.count > 0 {
            let mut record: Record = tree.read_record()?;
            let directory = record.directories.entry(subpath.to_owned()).or_default();
            (directory.kept, directory.set_aside) = Default::default();
            // On a full disk, they are reported again.
            let _ = tree.write_record(&record);
        }
        let edited = Listed::of(subpath, conflicts.difference(&databases));
        Ok(MergeReport { edited, databases: Listed::of(subpath, databases.iter()), kept, set_aside })
    }

    /// Whether the volume has the files of its uploads, and no others. Directories do not count.
    pub(crate) fn is_as_sent(self) -> io::Result<bool> {
        let tree = Tree::open(self.path)?;
        tree.lock()?;
        let record: Record = tree.read_record()?;
        let is_settled = |it: &Directory| it.conflicts.is_empty();
        if record.files.is_empty() || !record.pending.is_empty() || !record.directories.values().all(is_settled) {
            return Ok(false);
        }
        let has_others = tree.walk(Path::new(shoal_common::upload::SENT_ENTRY), &mut |path, _| {
            let name = Name(path.to_owned());
            let is_sent = record.files.contains_key(&name) && !record.marks.get(&name).is_some_and(|it| it.is_kept);
            Ok(if is_sent { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        if has_others.is_break() {
            return Ok(false);
        }
        record.files.iter().try_fold(true, |is_same, (name, content)| Ok(is_same && tree.has(&name.0, content)?))
    }

    /// Says where the directory that a container has at `target` differs from its upload, for clients that do not ask for a
    /// [`MergeReport`].
    pub(crate) fn warning(self, subpath: &Path, sent: &SentFiles, target: &Path) -> Option<String> {
        let Summary { directories } = Tree::open(self.path).and_then(|tree| tree.read_record()).ok()?;
        let directory = directories.get(subpath)?;
        if let Some(warning) = legacy::warning(directory, sent, target) {
            return Some(warning);
        }
        let Listed { first, count } = Listed::of(subpath, directory.conflicts.iter());
        let named = Vec::from_iter(first.iter().map(|path| format!("{:?}", target.join(path))));
        let more = match count - named.len() as u64 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        (count > 0).then(|| {
            format!(
                "a task has written {}{more}, so your version has not arrived; to get it, remove the task's and restart",
                named.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests;
