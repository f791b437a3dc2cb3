//! Finds the databases in a volume, at any depth: by their names, or by SQLite's header.

use shoal_common::database::{
    DIRECTORY_MARKS, JOURNAL_SUFFIXES, SQLITE_HEADER, has_known_name, is_in_redis_log, of_journal,
};
use std::{
    collections::BTreeMap,
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::tree::{ASIDE, Tree};

/// The size of SQLite's smallest page. Each of its databases has whole pages.
const PAGE_BYTES: u64 = 512;
/// A failed release waits this long at most to learn that a volume has no database.
const SEARCH_TIME: Duration = Duration::from_secs(10);

pub(super) struct Databases<'a> {
    tree: &'a Tree,
    /// Whether each directory that has been looked at has a database's mark.
    marked: BTreeMap<PathBuf, bool>,
}

impl<'a> Databases<'a> {
    pub(super) fn of(tree: &'a Tree) -> Self {
        Self { tree, marked: BTreeMap::new() }
    }

    /// Whether a change at this path would touch a database, or pair it with a journal of another one. A file that Git tracks is
    /// no part of a database only because it lies in the directory of one.
    pub(super) fn have(&mut self, path: &Path, is_tracked: bool) -> io::Result<bool> {
        let tree = self.tree;
        if is_database(tree, path)? || of_journal(path).map_or(Ok(false), |main| is_database(tree, main))? {
            return Ok(true);
        }
        for suffix in JOURNAL_SUFFIXES.iter().filter(|_| has_known_name(path)) {
            let mut journal = path.as_os_str().to_owned();
            journal.push(suffix);
            if !tree.is_missing(Path::new(&journal))? {
                return Ok(true);
            }
        }
        if is_in_redis_log(path) && !tree.is_missing(path.parent().unwrap_or(path))? {
            return Ok(true);
        }
        for directory in path.ancestors().skip(1).filter(|_| !is_tracked) {
            if !self.marked.contains_key(directory) {
                let has = |has, mark: &&str| io::Result::Ok(has || !tree.is_missing(&directory.join(mark))?);
                self.marked.insert(directory.to_owned(), DIRECTORY_MARKS.iter().try_fold(false, has)?);
            }
            if self.marked[directory] {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_database(tree: &Tree, path: &Path) -> io::Result<bool> {
    Ok(tree.is_file_or_link(path)? && (has_known_name(path) || tree.begins_with(path, SQLITE_HEADER)?))
}

/// Whether the volume has a database. `None` if it has too many files to tell.
pub(crate) fn search(volume: &Path, is_copy: bool) -> io::Result<Option<bool>> {
    let (tree, end) = (Tree::open(volume)?, Instant::now() + SEARCH_TIME);
    let mut is_late = false;
    let stopped = tree.walk(Path::new(""), &mut |path, bytes| {
        is_late = Instant::now() > end;
        let is_known = path.ancestors().any(has_known_name)
            || (bytes > 0 && bytes % PAGE_BYTES == 0 && tree.begins_with(path, SQLITE_HEADER)?);
        let stops = is_late || (is_known && !(is_copy && path.starts_with(ASIDE)));
        Ok(if stops { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok((!is_late).then_some(stopped.is_break()))
}
