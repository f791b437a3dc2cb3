//! The versions of files that merges have replaced or removed.
//!
//! Each lies at `aside/NUMBER-SECONDS-ORIGIN/PATH`, where `PATH` is its path in the volume, and all versions of one merge have one
//! number. So there is no index that a crash could leave behind.

use shoal_common::upload::SENT_ENTRY;
use std::{
    collections::BTreeMap,
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use super::{
    databases,
    record::{Name, Record},
    rule::Origin,
    tree::{ASIDE, Tree},
};

/// Of the versions that were sent to a path, the first stays, and this many of the last. Those of tasks all stay.
const LAST_KEPT: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AsideVersion {
    /// Relative to the copy.
    pub path: PathBuf,
    pub number: u64,
    /// When it was set aside.
    pub time_ms: u64,
    pub bytes: u64,
    pub is_of_task: bool,
    /// Where it lies in the volume.
    at: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionsAction {
    List,
    /// Puts the newest chosen version of each path back, and sets aside what is there.
    Restore,
    Delete,
}

/// What one merge sets aside.
pub(super) struct Aside<'a> {
    tree: &'a Tree,
    /// Its number and its time, once it has any version.
    batch: Option<(u64, u64)>,
}

impl<'a> Aside<'a> {
    pub(super) fn new(tree: &'a Tree) -> Self {
        Self { tree, batch: None }
    }

    /// Keeps the file or link at this path. The caller then replaces or removes it.
    pub(super) fn keep(&mut self, path: &Path, origin: Origin) -> io::Result<()> {
        let (number, seconds) = match self.batch {
            Some(batch) => batch,
            None => {
                let names = self.tree.names_in(Path::new(ASIDE))?;
                let last = names.iter().filter_map(|name| Some(parse(name.to_str()?)?.0)).max().unwrap_or(0);
                *self.batch.insert((last.saturating_add(1), shoal_rt::clock::now().0 / 1000))
            }
        };
        let origin = if origin == Origin::Task { "task" } else { "sent" };
        self.tree.link(path, &Path::new(ASIDE).join(format!("{number}-{seconds}-{origin}")).join(path))
    }

    pub(super) fn thin_out(&self) -> io::Result<()> {
        let sent = if self.batch.is_some() { list(self.tree)? } else { Vec::new() };
        let sent = Vec::from_iter(sent.into_iter().filter(|it| !it.is_of_task));
        for versions in sent.chunk_by(|a, b| a.path == b.path) {
            let surplus = versions.iter().take(versions.len().saturating_sub(LAST_KEPT)).skip(1);
            surplus.into_iter().try_for_each(|version| delete(self.tree, &version.at))?;
        }
        Ok(())
    }
}

/// Returns the versions at or below `path`, with this number if one is given, after it has acted on them.
pub(crate) fn act(
    volume: &Path,
    path: &Path,
    number: Option<u64>,
    action: VersionsAction,
) -> io::Result<Vec<AsideVersion>> {
    let tree = &Tree::open(volume)?;
    tree.lock()?;
    let mut chosen = list(tree)?;
    chosen.retain(|it| it.path.starts_with(path) && number.is_none_or(|number| number == it.number));
    match action {
        VersionsAction::List => return Ok(chosen),
        VersionsAction::Delete => chosen.iter().try_for_each(|version| delete(tree, &version.at))?,
        VersionsAction::Restore => {
            chosen = BTreeMap::from_iter(chosen.into_iter().map(|it| (it.path.clone(), it))).into_values().collect();
            let (mut aside, record) = (Aside::new(tree), tree.read_record()?);
            chosen.iter().try_for_each(|version| restore(&mut aside, &record, version))?;
        }
    }
    tree.sync().map(|()| chosen)
}

/// Sorted by path, the oldest version first.
fn list(tree: &Tree) -> io::Result<Vec<AsideVersion>> {
    let mut all = Vec::new();
    for name in tree.names_in(Path::new(ASIDE))? {
        let Some((number, seconds, is_of_task)) = name.to_str().and_then(parse) else { continue };
        let top = Path::new(ASIDE).join(name).join(SENT_ENTRY);
        let _ = tree.walk(&top, &mut |at, bytes| {
            let (path, time_ms) = (at.strip_prefix(&top).unwrap_or(at).to_owned(), seconds.saturating_mul(1000));
            all.push(AsideVersion { path, number, time_ms, bytes, is_of_task, at: at.to_owned() });
            Ok(ControlFlow::Continue(()))
        })?;
    }
    all.sort();
    Ok(all)
}

fn parse(name: &str) -> Option<(u64, u64, bool)> {
    let (number, rest) = name.split_once('-')?;
    let (seconds, origin) = rest.split_once('-')?;
    Some((number.parse().ok()?, seconds.parse().ok()?, origin == "task"))
}

/// The version leaves the list, and from then on counts as a task's edit.
fn restore(aside: &mut Aside<'_>, record: &Record, version: &AsideVersion) -> io::Result<()> {
    let (tree, path) = (aside.tree, Path::new(SENT_ENTRY).join(&version.path));
    let refused = |why: &str| Err(io::Error::other(format!("{:?} cannot be restored: {why}", version.path)));
    if databases::finder(tree)(&path)?.is_some() {
        return refused("a database is there now");
    }
    if tree.is_file_or_link(&path)? {
        let is_sent = record.files.get(&Name(path.clone())).map_or(Ok(false), |sent| tree.has(&path, sent))?;
        aside.keep(&path, if is_sent { Origin::User } else { Origin::Task })?;
    } else if !tree.is_missing(&path)? {
        return refused("a directory or a special file is there now");
    }
    if tree.rename(&version.at, &path)? {
        delete(tree, &version.at)
    } else {
        refused("a file is in the way of its directory")
    }
}

fn delete(tree: &Tree, at: &Path) -> io::Result<()> {
    tree.remove_file(at)?;
    for directory in at.ancestors().skip(1) {
        if !tree.remove_directory(directory)? {
            break;
        }
    }
    Ok(())
}
