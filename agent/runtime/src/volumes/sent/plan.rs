//! Compares an upload with the record and with the volume. It changes no file.

use shoal_common::{
    copy::{FileStatus, Merge, covering},
    database::Kind,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use super::{
    databases,
    record::{Name, Record},
    rule::{Case, Mark, OnConflict, Present, Step, decide},
    tree::{Content, Tree, Upload},
};

/// One merge, before it has changed any file.
pub(super) struct Plan<'a> {
    pub(super) tree: &'a Tree,
    pub(super) record: &'a mut Record,
    pub(super) merge: &'a Merge,
    pub(super) upload: &'a Upload,
    wins: bool,
    /// The paths that the user has removed, and that may go.
    pub(super) gone: BTreeSet<Name>,
    /// The files that the upload lacks from now on, and that stay.
    pub(super) left: Vec<Name>,
    /// The paths that the user has added or edited, each with what the volume has there.
    pub(super) changed: BTreeMap<Name, (&'a Content, Present)>,
    /// Those of `gone` and `changed` that belong to a database.
    pub(super) databases: BTreeSet<Name>,
    /// The changes that cannot arrive.
    pub(super) conflicts: BTreeSet<Name>,
}

impl<'a> Plan<'a> {
    /// The unchanged paths get their new marks in `record`. The caller holds the lock of the tree.
    pub(super) fn new(
        tree: &'a Tree,
        record: &'a mut Record,
        (merge, upload): (&'a Merge, &'a Upload),
        on_conflict: OnConflict,
    ) -> io::Result<Self> {
        recover(tree, record)?;
        let sent = &merge.sent;
        let wins = on_conflict == OnConflict::Replace || sent.overwrites || sent.rules.iter().any(|it| it.wins);
        let (gone, left, changed, databases, conflicts) = Default::default();
        let mut it = Self { tree, record, merge, upload, wins, gone, left, changed, databases, conflicts };
        it.find_changed()?;
        it.find_gone();
        let mut database_at = databases::finder(tree);
        let gone = it.gone.iter().filter(|name| it.record.files[*name] != Content::Directory);
        let all = gone.map(|name| (name.clone(), None));
        for (name, now) in Vec::from_iter(all.chain(it.changed.iter().map(|(name, it)| (name.clone(), Some(it.0))))) {
            let present = it.present(&name, now)?;
            // A file that Git tracks is a database only by its header, unless a task has written to it.
            let status = if now.is_some() { it.status(&name) } else { it.mark(&name).status };
            let is_code = status.is_some_and(FileStatus::is_tracked) && present != Present::Other;
            let inside = if now.is_some_and(|it| *it != Content::Directory) { tree.files_in(&name.0)? } else { vec![] };
            for path in inside.iter().chain([&name.0]) {
                if database_at(path)?.is_some_and(|kind| kind == Kind::Sqlite || !is_code) {
                    it.databases.insert(name.clone());
                }
            }
            it.conflicts.extend((it.step(&name, now.is_none(), present) == Step::Conflict).then(|| name.clone()));
            it.changed.entry(name).and_modify(|it| it.1 = present);
        }
        Ok(it)
    }

    fn find_changed(&mut self) -> io::Result<()> {
        let (tree, merge, upload, mut checked) = (self.tree, self.merge, self.upload, BTreeSet::new());
        let is_first = !self.record.files.keys().any(|name| name.0.starts_with(&merge.subpath));
        for (path, now) in &upload.files {
            let name = Name(merge.subpath.join(path));
            if !self.is_own(&name) {
                continue;
            }
            let was = self.record.files.get(&name);
            // A file that had stayed without an upload, and has been deleted since, is new.
            if was == Some(now) && !(self.mark(&name).is_kept && tree.is_missing(&name.0)?) {
                let mark = self.marked(&name, self.mark(&name), false);
                self.record.marks.insert(name, mark);
                continue;
            }
            if let Some(kept) = self.kept_above(path) {
                let is_new = is_first || tree.is_missing(&merge.subpath.join(kept))?;
                if !(is_new && tree.is_missing(&name.0)?) {
                    continue;
                }
            }
            self.changed.insert(name, (now, Present::Nothing));
            // A task may have put something else in the place of a directory above.
            for above in path.ancestors().skip(1).filter(|it| upload.files.contains_key(*it) && checked.insert(*it)) {
                let name = Name(merge.subpath.join(above));
                if !tree.is_missing(&name.0)? && !tree.is_directory(&name.0)? {
                    self.changed.insert(name, (&Content::Directory, Present::Other));
                }
            }
        }
        Ok(())
    }

    fn find_gone(&mut self) {
        for name in Vec::from_iter(self.dropped().filter(|name| !self.mark(name).is_kept).cloned()) {
            let is_kept = self.relative(&name).is_some_and(|path| self.kept_above(path).is_some());
            let is_directory = self.record.files[&name] == Content::Directory;
            match !is_kept && (is_directory || self.mark(&name).is_removed_by(&self.merge.sent)) {
                true => _ = self.gone.insert(name),
                false => self.left.push(name),
            }
        }
    }

    /// The paths that earlier uploads have brought, and that this one lacks.
    pub(super) fn dropped(&self) -> impl Iterator<Item = &Name> {
        self.record.files.keys().filter(|name| {
            self.relative(name).is_some_and(|path| !self.upload.files.contains_key(path))
                && !self.merge.spared.contains(&name.0)
                && self.status(name) != Some(FileStatus::Omitted)
        })
    }

    /// Looks at the volume. `now` is `None` for a path that the user has removed.
    pub(super) fn present(&self, name: &Name, now: Option<&Content>) -> io::Result<Present> {
        let has = |content: Option<&Content>| content.map_or(Ok(false), |it| self.tree.has(&name.0, it));
        let was = self.record.files.get(name);
        Ok(if self.tree.is_missing(&name.0)? {
            Present::Nothing
        } else if now.is_some_and(|it| *it != Content::Directory) && self.tree.is_directory(&name.0)? {
            // An empty directory may have stood for a file that was forgotten. At a link, it may be a mount point of running tasks.
            let is_known = was == Some(&Content::Directory) || matches!(now, Some(Content::File { .. }));
            let mut files = self.tree.files_in(&name.0)?.into_iter().map(Name);
            let goes = |it: Name| io::Result::Ok(self.gone.contains(&it) && self.present(&it, None)? == Present::Sent);
            if files.try_fold(is_known, |all, it| io::Result::Ok(all && goes(it)?))? {
                Present::Nothing
            } else {
                Present::Other
            }
        } else if has(was)? {
            // This comes first, because the user may have changed only the mode.
            Present::Sent
        } else if has(now)? {
            Present::Wanted
        } else {
            Present::Other
        })
    }

    pub(super) fn step(&self, name: &Name, is_removed: bool, present: Present) -> Step {
        let (mark, is_database) = (self.mark(name), self.databases.contains(name));
        let is_ignored = self.status(name) == Some(FileStatus::Ignored) && !self.merge.sent.overwrites;
        // Git writes its index also when a program only asks for the version.
        let wins = self.wins || name.0.ends_with(".git/index");
        decide(Case { is_removed, present, mark, is_database, is_ignored, wins })
    }

    /// The mark of a changed path once its change has arrived. What a task has written stays the task's, also if it equals the upload.
    pub(super) fn new_mark(&self, name: &Name, present: Present) -> Mark {
        let mut mark = Mark { is_written_by_task: present == Present::Wanted, ..self.mark(name) };
        // The next release has to remove what only a one-off command has brought.
        if self.merge.is_one_off && !self.record.files.contains_key(name) {
            (mark.status, mark.is_unignored) = (Some(FileStatus::Untracked), true);
        }
        self.marked(name, mark, true)
    }

    fn marked(&self, name: &Name, mark: Mark, is_changed: bool) -> Mark {
        let mark = mark.sent(self.status(name), is_changed);
        let is_unignored = mark.is_unignored || self.merge.sent.rules.is_some();
        Mark { is_unignored: is_unignored && mark.status == Some(FileStatus::Untracked), ..mark }
    }

    pub(super) fn mark(&self, name: &Name) -> Mark {
        self.record.marks.get(name).copied().unwrap_or_default()
    }

    /// The path in the upload. `None` if this merge does not decide about it.
    pub(super) fn relative<'n>(&self, name: &'n Name) -> Option<&'n Path> {
        name.0.strip_prefix(&self.merge.subpath).ok().filter(|_| name.0 != self.merge.subpath && self.is_own(name))
    }

    pub(super) fn kept_above<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        covering(&self.merge.sent.rules.as_ref()?.kept, path)
    }

    fn is_own(&self, name: &Name) -> bool {
        self.merge.spared.iter().all(|inner| !name.0.starts_with(inner) || name.0 == *inner)
    }

    fn status(&self, name: &Name) -> Option<FileStatus> {
        Some(self.merge.sent.statuses.as_ref()?.of(name.0.strip_prefix(&self.merge.subpath).ok()?))
    }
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
