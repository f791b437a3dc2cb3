//! Merges sent files into a volume, for mounts with the label [`shoal_common::setting::SENT_FILES`].
//!
//! [`plan`] finds the changes, [`rule`] decides about each, and [`update`] carries that out.
//! A record in the volume has what was last sent to each path, and
//! [`aside`] what has been displaced. Both lie beside the mounted directory, so they travel with snapshots and moves.

pub(crate) mod aside;
mod databases;
mod legacy;
mod plan;
mod record;
mod rule;
mod tree;
mod update;

use shoal_common::{
    copy::{FileStatus, Merge, Rules},
    data::VolumeInstanceId,
};
use std::{
    collections::BTreeSet,
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use crate::SentFiles;
use plan::Plan;
pub use record::Listed;
use record::{Directory, Name, Record, Summary};
use rule::{Mark, OnConflict};
pub(crate) use tree::is_private;
use tree::{Content, Readers, Tree, Upload};

/// The changes that cannot arrive in a directory. The paths are relative to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conflicts {
    /// A task has written there.
    pub edited: Listed,
    /// The volume has a database there.
    pub databases: Listed,
}

impl Conflicts {
    fn of(subpath: &Path, all: &BTreeSet<Name>, databases: &BTreeSet<Name>) -> Self {
        let edited = Listed::of(subpath, all.difference(databases), Rules::PATHS_MAX);
        Self { edited, databases: Listed::of(subpath, all.intersection(databases), Rules::PATHS_MAX) }
    }

    /// Fails if there is any, and names the first.
    pub fn check(&self) -> Result<(), String> {
        let keep = "x-shoal-keep: [PATH] keeps the cluster's";
        match (self.databases.first.first(), self.edited.first.first()) {
            (Some(path), _) => Err(format!("{path:?} is a database; {keep}, and a read-only mount sends yours")),
            (_, Some(path)) => {
                Err(format!("a task has written {path:?}; {keep}, and x-shoal-send: tracked sends yours"))
            }
            (None, None) => Ok(()),
        }
    }
}

/// What merges have done to a directory. The paths are relative to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeReport {
    pub conflicts: Conflicts,
    /// The upload no longer has them, and they stay.
    pub kept: Listed,
    pub set_aside: Listed,
}

/// What a merge would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trial {
    pub conflicts: Conflicts,
    /// Whether a conflict makes it fail.
    pub may_fail: bool,
    pub dropped: Vec<Dropped>,
}

/// A file of the volume that an earlier upload has brought, and that this one lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// Relative to the directory.
    pub path: PathBuf,
    /// Of the version that was sent.
    pub sha256: String,
    /// The merge would remove it, unless a task has changed it.
    pub is_removed: bool,
    pub was_tracked: bool,
    pub is_private: bool,
}

/// A volume with a writable copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Copied<'a> {
    pub(crate) path: &'a Path,
    pub(crate) instance: Option<VolumeInstanceId>,
}

impl Copied<'_> {
    /// With `wholly`, a merge that has left a change out does not count.
    pub(crate) fn has_had(self, merge: &Merge, wholly: bool) -> io::Result<bool> {
        let Summary { directories } = Tree::open(self.path)?.read_record()?;
        Ok(directories.get(&merge.subpath).is_some_and(|it| it.has_had(merge, self.instance, wholly)))
    }

    /// Merges the upload at `from`. Does nothing and returns false unless that `is_current` once no other merge runs.
    pub(crate) fn merge(self, merge: &Merge, from: &Path, is_current: &dyn Fn() -> bool) -> io::Result<bool> {
        let (upload, tree) = (Upload::list(from)?, Tree::open(self.path)?);
        tree.lock()?;
        if !is_current() {
            return Ok(false);
        }
        let mut record: Record = tree.read_record()?;
        if !record.directories.get(&merge.subpath).is_some_and(|it| it.has_had(merge, self.instance, true)) {
            let on_conflict = record.on_conflict(merge, self.instance);
            update::run(&tree, &mut record, merge, &upload, self.instance, on_conflict)?;
        }
        Ok(true)
    }

    /// `from` is the upload. It may be missing if the volume [has had](Self::has_had) the whole merge.
    pub(crate) fn try_merge(self, merge: &Merge, from: Option<&Path>) -> io::Result<Trial> {
        let (upload, tree) = (from.map(Upload::list).transpose()?, Tree::open(self.path)?);
        tree.lock()?;
        let mut record: Record = tree.read_record()?;
        let may_fail = record.on_conflict(merge, self.instance) == OnConflict::Fail;
        let (conflicts, names, gone) = match &upload {
            Some(upload) => {
                let plan = Plan::new(&tree, &mut record, (merge, upload), OnConflict::Fail)?;
                let conflicts = Conflicts::of(&merge.subpath, &plan.conflicts, &plan.databases);
                (conflicts, plan.dropped().cloned().collect(), plan.gone)
            }
            None => {
                let is_own = |name: &Name| merge.spared.iter().all(|inner| !name.0.starts_with(inner));
                let kept = record.marks.iter().filter(|(name, mark)| mark.is_kept && is_own(name));
                (Conflicts::default(), Vec::from_iter(kept.map(|(name, _)| name.clone())), BTreeSet::new())
            }
        };
        let dropped = names.iter().filter_map(|name| {
            let Content::File { sha256, .. } = record.files.get(name)? else { return None };
            let path = name.0.strip_prefix(&merge.subpath).ok()?.to_owned();
            let Mark { status, is_private, .. } = record.marks.get(name).copied().unwrap_or_default();
            let (is_removed, was_tracked) = (gone.contains(name), status.is_some_and(FileStatus::is_tracked));
            let dropped = Dropped { path, sha256: sha256.clone(), is_removed, was_tracked, is_private };
            tree.is_missing(&name.0).map(|is_missing| (!is_missing).then_some(dropped)).transpose()
        });
        Ok(Trial { conflicts, may_fail, dropped: dropped.collect::<Result<_, _>>()? })
    }

    /// Prepares the directory `subpath` for a container. If the log names its files, the daemon has merged them, unless the volume
    /// is new. `user` is the container's uid and gid.
    pub(crate) fn prepare(self, subpath: &Path, sent: &SentFiles, user: (u32, u32), writes: bool) -> io::Result<()> {
        let tree = Tree::open(self.path)?;
        tree.lock()?;
        let mut record: Record = tree.read_record()?;
        let is_filled = record.directories.iter().any(|(path, it)| subpath.starts_with(path) && !it.upload.is_empty());
        match &sent.merge {
            Some(_) if is_filled => {}
            Some(merge) => {
                update::run(&tree, &mut record, merge, &Upload::list(&sent.path)?, self.instance, OnConflict::Skip)?;
            }
            None => legacy::merge(&tree, &mut record, subpath, sent, self.instance)?,
        }
        let is_private = |name: &&Name| record.marks.get(*name).is_some_and(|it| it.is_private);
        // Root reads the private files of any other user. A one-off command or a reader takes them from no other.
        let is_roots = |name: &Name| tree.is_roots(&name.0).unwrap_or(false);
        let is_free =
            || record.reader.is_none_or(|it| it.0 == 0) && record.files.keys().filter(is_private).all(is_roots);
        let takes = user.0 != 0 && sent.service.is_some() && (writes || is_free());
        let reader = record.reader.filter(|_| !takes).or(Some(user));
        let mut is_changed = std::mem::replace(&mut record.reader, reader) != reader;
        for name in record.files.keys().filter(|_| is_changed).filter(is_private) {
            tree.set_readers(&name.0, Readers::Only(reader))?;
        }
        let public = record.files.keys().filter(|name| !is_private(name) && name.0.starts_with(subpath));
        if !record.directories.get(subpath).is_some_and(|it| it.is_handed_over)
            && tree.hand_over(subpath, public.map(|name| name.0.as_path()))?
        {
            record.directories.entry(subpath.to_owned()).or_default().is_handed_over = true;
            is_changed = true;
        }
        // On a full disk, the next start does the same again.
        if is_changed && let Err(error) = tree.write_record(&record) {
            return if error.kind() == io::ErrorKind::StorageFull { Ok(()) } else { Err(error) };
        }
        Ok(())
    }

    /// What was kept or set aside is reported once.
    pub(crate) fn report(self, subpath: &Path) -> io::Result<MergeReport> {
        let tree = Tree::open(self.path)?;
        tree.lock()?;
        let Summary { mut directories } = tree.read_record()?;
        let Directory { conflicts, databases, kept, set_aside, .. } = directories.remove(subpath).unwrap_or_default();
        let kept = Listed::of(subpath, kept.iter(), Listed::NAMED_MAX);
        if kept.count + set_aside.count > 0 {
            let mut record: Record = tree.read_record()?;
            let directory = record.directories.entry(subpath.to_owned()).or_default();
            (directory.kept, directory.set_aside) = Default::default();
            // On a full disk, they are reported again.
            let _ = tree.write_record(&record);
        }
        Ok(MergeReport { conflicts: Conflicts::of(subpath, &conflicts, &databases), kept, set_aside })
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
}

#[cfg(test)]
mod tests;
