//! Carries out one merge. It may be interrupted at any point: the record first says what is about to change.

use shoal_common::{
    copy::{FileStatus, Merge, covering},
    data::VolumeInstanceId,
};
use std::{
    collections::BTreeSet,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use super::{
    Conflicts,
    aside::Aside,
    plan::Plan,
    record::{self, Directory, Name, Record},
    rule::{Mark, OnConflict, Origin, Step},
    tree::{Content, Readers, Tree, Upload},
};

/// Above this many entries, the record forgets the files that no upload has any more. They then count as a task's.
const ENTRIES_MAX: usize = 200_000;

/// The caller holds the lock of the tree.
pub(super) fn run(
    tree: &Tree,
    record: &mut Record,
    merge: &Merge,
    upload: &Upload,
    instance: Option<VolumeInstanceId>,
    on_conflict: OnConflict,
) -> io::Result<()> {
    let before = record.directories.get(&merge.subpath).cloned().unwrap_or_default();
    let plan = Plan::new(tree, record, (merge, upload), on_conflict)?;
    if on_conflict == OnConflict::Fail {
        Conflicts::of(&merge.subpath, &plan.conflicts, &plan.databases).check().map_err(io::Error::other)?;
    }
    let directory = Directory { conflicts: BTreeSet::new(), databases: BTreeSet::new(), ..before };
    let mut it = Update { plan, directory, aside: Aside::new(tree) };
    it.change_files()?;
    it.settle_readers()?;
    let Update { mut directory, .. } = it;
    // An inner directory that this merge covers no longer has its own upload.
    let is_covered =
        |path: &Path| path.starts_with(&merge.subpath) && merge.spared.iter().all(|it| !path.starts_with(it));
    for (_, inner) in record.directories.iter_mut().filter(|(path, _)| is_covered(path)) {
        (inner.digest, inner.conflicts, inner.databases) = Default::default();
    }
    directory.kept.retain(|name| record.marks.get(name).is_some_and(|it| it.is_kept));
    let (upload, digest) = (merge.sent.upload.clone(), Some(record::digest(merge)));
    record.directories.insert(merge.subpath.clone(), Directory { upload, digest, instance, ..directory });
    record.pending.clear();
    if record.files.len() > ENTRIES_MAX {
        record.files.retain(|name, _| !record.marks.get(name).is_some_and(|it| it.is_kept));
    }
    record.marks.retain(|name, mark| record.files.contains_key(name) && *mark != Mark::default());
    tree.write_record(record)
}

/// Tasks may write meanwhile, so it looks at each path again before it changes that.
struct Update<'a> {
    plan: Plan<'a>,
    directory: Directory,
    aside: Aside<'a>,
}

impl Update<'_> {
    fn change_files(&mut self) -> io::Result<()> {
        let Plan { tree, merge, upload, .. } = self.plan;
        for name in std::mem::take(&mut self.plan.left) {
            self.leave(&name)?;
        }
        let (gone, changed) = (self.plan.gone.clone(), std::mem::take(&mut self.plan.changed));
        if gone.is_empty() && changed.is_empty() {
            return Ok(());
        }
        let source = |name: &Name| upload.path.join(name.0.strip_prefix(&merge.subpath).unwrap_or(&name.0));
        let staged = tree.stage(&Vec::from_iter(changed.iter().map(|(name, it)| (source(name), it.0))))?;
        let announced = changed.iter().map(|(name, it)| (name, Some((it.0.clone(), self.plan.new_mark(name, it.1)))));
        let announced = gone.iter().map(|name| (name, None)).chain(announced);
        self.plan.record.pending = announced.map(|(name, it)| (name.clone(), it)).collect();
        // Only a merge of another upload is incomplete meanwhile, so the repetition of one never fails for a conflict.
        for (path, it) in self.plan.record.directories.iter_mut().filter(|it| it.0.starts_with(&merge.subpath)) {
            it.digest.take_if(|_| merge.spared.iter().all(|it| !path.starts_with(it)));
            if *path == merge.subpath && it.upload != merge.sent.upload {
                it.upload.clear();
            }
        }
        tree.write_record(self.plan.record)?;
        let mut emptied = BTreeSet::new();
        gone.iter().rev().try_for_each(|name| self.remove(name, &mut emptied))?;
        changed.iter().enumerate().try_for_each(|(number, (name, it))| self.bring(name, it.0, (&staged, number)))?;
        self.aside.thin_out()?;
        tree.remove_staging()
    }

    /// `emptied` are the directories from which this merge has removed something.
    fn remove(&mut self, name: &Name, emptied: &mut BTreeSet<PathBuf>) -> io::Result<()> {
        let tree = self.plan.tree;
        if self.plan.record.files.get(name) == Some(&Content::Directory) {
            // Only one checkout may have an empty directory, which another container has mounted.
            if emptied.contains(&name.0) && tree.remove_directory(&name.0)? {
                emptied.extend(name.0.parent().map(Path::to_owned));
            }
            self.forget(name);
            return Ok(());
        }
        match self.plan.step(name, true, self.plan.present(name, None)?) {
            Step::Nothing => self.forget(name),
            // A task has put a directory there.
            Step::Apply(_) if tree.is_directory(&name.0)? => self.forget(name),
            Step::Apply(origin) => {
                self.set_aside(name, origin)?;
                tree.remove_file(&name.0)?;
                emptied.extend(name.0.parent().map(Path::to_owned));
                self.forget(name);
            }
            Step::Keep => self.leave(name)?,
            Step::Conflict => self.skip(name),
        }
        Ok(())
    }

    /// A path whose change is left out keeps its entry, so the next merge looks at it again.
    fn bring(&mut self, name: &Name, now: &Content, staged: (&OwnedFd, usize)) -> io::Result<()> {
        let (tree, present) = (self.plan.tree, self.plan.present(name, Some(now))?);
        let mut mark = self.plan.new_mark(name, present);
        match self.plan.step(name, false, present) {
            Step::Nothing => {}
            Step::Apply(origin) => {
                self.make_way(name, now, origin)?;
                let is_private = self.is_private(name).unwrap_or_default();
                let readers = (is_private || mark.is_private).then(|| self.readers(is_private));
                mark.is_private = is_private;
                if !tree.put(&name.0, now, self.plan.record.files.get(name), readers, staged)? {
                    self.skip(name);
                    return Ok(());
                }
            }
            Step::Keep => return Ok(()),
            Step::Conflict => {
                self.skip(name);
                return Ok(());
            }
        }
        self.plan.record.marks.insert(name.clone(), mark);
        self.plan.record.files.insert(name.clone(), now.clone());
        Ok(())
    }

    /// Sets aside what is at the path, and removes it unless a rename can replace it.
    fn make_way(&mut self, name: &Name, now: &Content, origin: Option<Origin>) -> io::Result<()> {
        let tree = self.plan.tree;
        match (tree.is_directory(&name.0)?, *now == Content::Directory) {
            (true, true) => Ok(()),
            (true, false) => {
                for inner in tree.files_in(&name.0)?.into_iter().map(Name).filter(|_| origin.is_some()) {
                    self.set_aside(&inner, origin)?;
                    tree.remove_file(&inner.0)?;
                }
                tree.remove_directories(&name.0)
            }
            (false, true) => self.set_aside(name, origin).and_then(|()| tree.remove_file(&name.0)),
            (false, false) => self.set_aside(name, origin),
        }
    }

    /// Follows the files whose content has not changed, and which have become private or public.
    fn settle_readers(&mut self) -> io::Result<()> {
        let tree = self.plan.tree;
        let other = |name: &Name| {
            let (is_private, was_private) = (self.is_private(name)?, self.plan.mark(name).is_private);
            (is_private != was_private).then(|| (name.clone(), is_private))
        };
        let files = self.plan.record.files.iter().filter(|(_, it)| matches!(it, Content::File { .. }));
        for (name, is_private) in Vec::from_iter(files.filter_map(|(name, _)| other(name))) {
            tree.set_readers(&name.0, self.readers(is_private))?;
            self.plan.record.marks.entry(name).or_default().is_private = is_private;
        }
        Ok(())
    }

    /// `None` if this merge does not decide about the path.
    fn is_private(&self, name: &Name) -> Option<bool> {
        let (Plan { merge, upload, .. }, path) = (&self.plan, self.plan.relative(name)?);
        let (was_private, is_listed) = (self.plan.mark(name).is_private, |paths| covering(paths, path).is_some());
        Some(match &merge.sent.rules {
            Some(rules) if !upload.files.contains_key(path) => {
                is_listed(&rules.private) || (was_private && !is_listed(&rules.public))
            }
            // The client of release 0.4 sends each file as public. A rollback brings back what its release could read.
            None if !merge.is_rollback => was_private || upload.private.contains(path),
            Some(_) | None => upload.private.contains(path),
        })
    }

    fn readers(&self, is_private: bool) -> Readers {
        if is_private { Readers::Only(self.plan.record.reader) } else { Readers::All }
    }

    fn set_aside(&mut self, name: &Name, origin: Option<Origin>) -> io::Result<()> {
        let Some(origin) = origin else { return Ok(()) };
        self.directory.set_aside.add(&self.plan.merge.subpath, name);
        self.aside.keep(&name.0, origin)
    }

    /// The file stays although the upload lacks it. The next report names it, unless its user expects that.
    fn leave(&mut self, name: &Name) -> io::Result<()> {
        if self.plan.record.files[name] == Content::Directory || self.plan.tree.is_missing(&name.0)? {
            self.forget(name);
            return Ok(());
        }
        let mark = self.plan.mark(name);
        let is_listed = self.plan.relative(name).is_some_and(|path| self.plan.kept_above(path).is_some());
        self.directory.kept.extend((!is_listed && mark.status != Some(FileStatus::Ignored)).then(|| name.clone()));
        // A file of which nothing is known counts as ignored until Git tracks it.
        let status = mark.status.or(Some(FileStatus::Ignored));
        self.plan.record.marks.insert(name.clone(), Mark { status, is_kept: true, ..mark });
        Ok(())
    }

    fn skip(&mut self, name: &Name) {
        self.directory.conflicts.insert(name.clone());
        self.directory.databases.extend(self.plan.databases.get(name).cloned());
    }

    fn forget(&mut self, name: &Name) {
        self.plan.record.files.remove(name);
        self.plan.record.marks.remove(name);
    }
}
