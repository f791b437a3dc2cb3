//! Carries out one merge. It may be interrupted at any point: the record first says what is about to change.

use shoal_common::{
    copy::{FileStatus, Merge},
    data::VolumeInstanceId,
};
use std::{
    collections::BTreeSet,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use super::{
    aside::Aside,
    databases::Databases,
    record::{self, Directory, Name, Record},
    rule::{Case, Mark, Present, Step, decide},
    tree::{Content, Tree, Upload},
};

/// Above this many entries, the record forgets the files that no upload has any more. They then count as a task's.
const ENTRIES_MAX: usize = 200_000;

type Changed = Vec<(Name, Content)>;

/// The caller holds the lock of the tree.
pub(super) fn run(
    tree: &Tree,
    record: &mut Record,
    merge: &Merge,
    upload: &Upload,
    instance: Option<VolumeInstanceId>,
) -> io::Result<()> {
    recover(tree, record)?;
    let before = record.directories.get(&merge.subpath).cloned().unwrap_or_default();
    let is_restored = before.instance.is_some() && before.instance != instance;
    // An inner directory that this merge covers no longer has its own upload.
    let is_covered =
        |path: &Path| path.starts_with(&merge.subpath) && merge.spared.iter().all(|it| !path.starts_with(it));
    for (_, inner) in record.directories.iter_mut().filter(|(path, _)| **path != merge.subpath && is_covered(path)) {
        (inner.digest, inner.conflicts, inner.databases) = Default::default();
    }
    let directory = Directory { conflicts: BTreeSet::new(), databases: BTreeSet::new(), ..before };
    let mut it =
        Update { tree, record, merge, directory, is_restored, aside: Aside::new(tree), databases: BTreeSet::new() };
    let (gone, changed) = it.changes(upload)?;
    // The merge may itself bring a database, and its journal after it.
    let mut databases = Databases::of(tree);
    let of_gone = gone.iter().map(|name| (name, it.mark(name).status));
    for (name, status) in Vec::from_iter(of_gone.chain(changed.iter().map(|(name, _)| (name, it.status(name))))) {
        if databases.have(&name.0, status.is_some_and(FileStatus::is_tracked))? {
            it.databases.insert(name.clone());
        }
    }
    if !(gone.is_empty() && changed.is_empty()) {
        let source = |name: &Name| upload.path.join(name.0.strip_prefix(&merge.subpath).unwrap_or(&name.0));
        let staged = tree.stage(&Vec::from_iter(changed.iter().map(|(name, now)| (source(name), now))))?;
        it.announce(&gone, &changed)?;
        let mut emptied = BTreeSet::new();
        gone.iter().rev().try_for_each(|name| it.remove(name, &mut emptied, upload))?;
        changed.iter().enumerate().try_for_each(|(number, (name, now))| it.bring(name, now, (&staged, number)))?;
        it.aside.thin_out()?;
        tree.remove_staging()?;
    }
    let Update { record, mut directory, .. } = it;
    directory.kept.retain(|name| record.marks.get(name).is_some_and(|it| it.is_kept));
    let (upload, digest) = (merge.sent.upload.clone(), Some(record::digest(merge)));
    record.directories.insert(merge.subpath.clone(), Directory { upload, digest, instance, ..directory });
    record.pending.clear();
    record.replaced.retain(|name, _| record.marks.get(name).is_some_and(|it| !it.is_kept));
    if record.files.len() > ENTRIES_MAX {
        record.files.retain(|name, _| !record.marks.get(name).is_some_and(|it| it.is_kept));
    }
    record.marks.retain(|name, mark| record.files.contains_key(name) && *mark != Mark::default());
    tree.write_record(record)
}

/// Finds out how far an interrupted merge has come. Its files would otherwise count as a task's.
fn recover(tree: &Tree, record: &mut Record) -> io::Result<()> {
    for (name, announced) in std::mem::take(&mut record.pending) {
        match announced {
            Some((content, mark)) if tree.has(&name.0, &content)? => {
                record.files.insert(name.clone(), content);
                record.marks.insert(name, mark);
            }
            // A replacement may have been interrupted after the old version had gone.
            Some(_) | None if tree.is_missing(&name.0)? => {
                drop((record.files.remove(&name), record.marks.remove(&name)))
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

struct Update<'a> {
    tree: &'a Tree,
    record: &'a mut Record,
    merge: &'a Merge,
    directory: Directory,
    is_restored: bool,
    aside: Aside<'a>,
    /// Those of the changed paths that belong to a database.
    databases: BTreeSet<Name>,
}

impl Update<'_> {
    /// The paths that the user has removed, and those that the user has added or edited. The others only get their new marks.
    fn changes(&mut self, upload: &Upload) -> io::Result<(Vec<Name>, Changed)> {
        let (subpath, mut changed) = (&self.merge.subpath, Vec::new());
        let is_own = |name: &Name| self.merge.spared.iter().all(|inner| !name.0.starts_with(inner) || name.0 == *inner);
        // The next release could not undo that a one-off command has replaced what no release has, or has removed what one omits,
        // such as a submodule.
        let is_one_off = self.merge.is_one_off;
        let has_files = |directory: &Path| {
            let mut after = upload.files.range(directory.to_owned()..).filter(|(path, _)| *path != directory);
            after.next().is_some_and(|(path, _)| path.starts_with(directory))
        };
        for (name, now) in upload.files.iter().map(|(path, now)| (Name(subpath.join(path)), now)) {
            if !is_own(&name) || (is_one_off && self.mark(&name).is_kept) {
                continue;
            }
            // A file that had stayed without an upload, and has been changed or deleted since, is new.
            if self.record.files.get(&name) == Some(now)
                && (!self.mark(&name).is_kept || self.tree.has(&name.0, now)?)
            {
                let mark = self.mark(&name).sent(self.status(&name), false);
                self.record.marks.insert(name, mark);
            } else {
                changed.push((name, now.clone()));
            }
        }
        let was_withheld =
            |name: &Name| self.record.directories.get(subpath).is_some_and(|it| it.conflicts.contains(name));
        let is_gone = |(name, was): &(&Name, &Content)| {
            let Some(path) = name.0.strip_prefix(subpath).ok().filter(|_| name.0 != *subpath) else { return false };
            let now = upload.files.get(path);
            now.is_none_or(|now| **was == Content::Directory && *now != Content::Directory)
                && is_own(name)
                && (!is_one_off || has_files(path.parent().unwrap_or(path)))
                && !self.merge.spared.contains(&name.0)
                && (!self.mark(name).is_kept || was_withheld(name))
                && self.status(name) != Some(FileStatus::Omitted)
        };
        Ok((self.record.files.iter().filter(is_gone).map(|(name, _)| name.clone()).collect(), changed))
    }

    fn announce(&mut self, gone: &[Name], changed: &[(Name, Content)]) -> io::Result<()> {
        self.record.pending.extend(gone.iter().map(|name| (name.clone(), None)));
        for (name, now) in changed {
            let mark = self.new_mark(name, self.case(name, Some(now))?.present);
            self.record.pending.insert(name.clone(), Some((now.clone(), mark)));
        }
        let directory = self.record.directories.entry(self.merge.subpath.clone()).or_default();
        (directory.upload, directory.digest) = Default::default();
        self.tree.write_record(self.record)
    }

    /// `emptied` are the directories from which this merge has removed something.
    fn remove(&mut self, name: &Name, emptied: &mut BTreeSet<PathBuf>, upload: &Upload) -> io::Result<()> {
        let Some(was) = self.record.files.get(name).cloned() else { return Ok(()) };
        if was == Content::Directory {
            // Only one checkout may have an empty directory, which another container has mounted.
            let is_needed = name.0.strip_prefix(&self.merge.subpath).is_ok_and(|path| upload.files.contains_key(path));
            if (is_needed || emptied.contains(&name.0)) && self.tree.remove_directory(&name.0)? {
                emptied.extend(name.0.parent().map(Path::to_owned));
            }
            self.forget(name);
            return Ok(());
        }
        let case = self.case(name, None)?;
        match decide(case) {
            Step::Nothing => self.forget(name),
            Step::Apply(origin) => {
                if let Some(origin) = origin {
                    self.aside.keep(&name.0, origin)?;
                    self.directory.set_aside.add(&self.merge.subpath, name);
                }
                self.tree.remove_file(&name.0)?;
                emptied.extend(name.0.parent().map(Path::to_owned));
                self.forget(name);
            }
            Step::Keep => {
                let earlier = self.record.replaced.get(name).filter(|(content, _)| *content != was).cloned();
                if earlier.is_some() {
                    self.directory.set_aside.add(&self.merge.subpath, name);
                }
                if let Some((content, number)) =
                    earlier.filter(|_| self.merge.is_rollback && case.present == Present::Sent)
                    && self.aside.exchange(&name.0, &content, number)?
                {
                    self.record.files.insert(name.clone(), content);
                } else {
                    self.directory.kept.insert(name.clone());
                }
                // A file of which nothing is known counts as ignored until Git tracks it.
                let mark = self.mark(name);
                let status = mark.status.or(Some(FileStatus::Ignored));
                self.record.marks.insert(name.clone(), Mark { status, is_kept: true, ..mark });
            }
            Step::Withhold => self.withhold(name),
        }
        Ok(())
    }

    /// A path whose change is withheld keeps its entry, so the next merge looks at it again.
    fn bring(&mut self, name: &Name, now: &Content, staged: (&OwnedFd, usize)) -> io::Result<()> {
        // An empty directory may have stood for a file that was forgotten. At a link, it may be a mount point of running tasks.
        if matches!(now, Content::File { .. }) && !self.databases.contains(name) {
            self.tree.remove_directory(&name.0)?;
        }
        let (case, was) = (self.case(name, Some(now))?, self.record.files.get(name).cloned());
        let is_done = match decide(case) {
            Step::Nothing => true,
            // Only files and links can be set aside.
            Step::Apply(_) if case.present != Present::Nothing && !self.tree.is_file_or_link(&name.0)? => false,
            Step::Apply(origin) => {
                if let Some(origin) = origin {
                    let number = self.aside.keep(&name.0, origin)?;
                    self.directory.set_aside.add(&self.merge.subpath, name);
                    self.record
                        .replaced
                        .extend(was.clone().filter(|_| case.mark.is_kept).map(|it| (name.clone(), (it, number))));
                }
                if *now == Content::Directory && case.present != Present::Nothing {
                    self.tree.remove_file(&name.0)?;
                }
                self.tree.put(&name.0, now, was.as_ref(), staged)?
            }
            Step::Keep | Step::Withhold => false,
        };
        if !is_done {
            self.withhold(name);
            return Ok(());
        }
        let mark = self.new_mark(name, case.present);
        self.record.marks.insert(name.clone(), mark);
        self.record.files.insert(name.clone(), now.clone());
        Ok(())
    }

    /// Looks at the volume. `now` is `None` for a path that the user has removed.
    fn case(&self, name: &Name, now: Option<&Content>) -> io::Result<Case> {
        let has = |content: Option<&Content>| content.map_or(Ok(false), |it| self.tree.has(&name.0, it));
        let (was, is_database) = (self.record.files.get(name), self.databases.contains(name));
        let present = if self.tree.is_missing(&name.0)? {
            Present::Nothing
        } else if has(was.filter(|_| !is_database))? {
            // This comes first, because the user may have changed only the mode.
            Present::Sent
        } else if has(now)? {
            Present::Wanted
        } else {
            Present::Other
        };
        Ok(Case {
            is_removed: now.is_none(),
            present,
            mark: self.mark(name),
            is_database,
            overwrites: self.merge.sent.overwrites,
            is_restored: self.is_restored,
            is_of_earlier_client: self.merge.sent.statuses.is_none() && !self.merge.is_one_off,
        })
    }

    fn withhold(&mut self, name: &Name) {
        self.directory.conflicts.insert(name.clone());
        self.directory.databases.extend(self.databases.get(name).cloned());
    }

    fn forget(&mut self, name: &Name) {
        self.record.files.remove(name);
        self.record.marks.remove(name);
    }

    fn mark(&self, name: &Name) -> Mark {
        self.record.marks.get(name).copied().unwrap_or_default()
    }

    /// What a task has written stays the task's, also if it equals the upload.
    fn new_mark(&self, name: &Name, present: Present) -> Mark {
        let (old, is_written_by_task) = (self.mark(name), present == Present::Wanted);
        let is_of_task = old.is_of_task || (is_written_by_task && !self.record.files.contains_key(name));
        // The next release has to remove what only a one-off command has brought.
        let is_only_of_one_off = self.merge.is_one_off && !self.record.files.contains_key(name);
        let status = self.status(name).or(is_only_of_one_off.then_some(FileStatus::Untracked));
        Mark { is_of_task, is_written_by_task, ..old }.sent(status, true)
    }

    fn status(&self, name: &Name) -> Option<FileStatus> {
        Some(self.merge.sent.statuses.as_ref()?.of(name.0.strip_prefix(&self.merge.subpath).ok()?))
    }
}
