//! Merges sent files into a volume, for mounts with the label [`shoal_common::setting::SENT_FILES`].
//!
//! A record in the volume has what was last sent to each path. A file that still has that content follows the upload. Any other is a
//! container's, and stays. The record lies beside the mounted directory, so it travels with snapshots and moves.

mod tree;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    io,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
};

use crate::SentFiles;
use tree::{Content, Tree};

/// How many services the record remembers for one directory. One that it has forgotten merges its upload again.
const SERVICES_MAX: usize = 256;
/// How many paths a warning names.
const NAMED_MAX: usize = 5;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    files: BTreeMap<Name, Content>,
    /// By the subpaths of mounts.
    directories: BTreeMap<PathBuf, Directory>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Directory {
    /// The upload that was merged last.
    upload: String,
    /// The upload that each service has merged. A restart of a service that is behind must not take the others' files back.
    services: BTreeMap<String, String>,
    /// The paths at which both a container and the upload have something new.
    conflicts: BTreeSet<Name>,
    /// Whether the files have gone to the user who owns the directory.
    is_handed_over: bool,
}

/// A path in the volume. It need not be UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Name(PathBuf);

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

/// Brings the directory `subpath` of the volume to the state of the upload, as far as no container has changed it.
pub(crate) fn merge(volume: &Path, subpath: &Path, sent: &SentFiles) -> io::Result<()> {
    let tree = Tree::open(volume)?;
    tree.lock()?;
    let mut record: Record = tree.read_record()?;
    let before = record.directories.get(subpath).cloned().unwrap_or_default();
    let mut directory = before.clone();
    let is_behind = sent.service.as_ref().is_some_and(|service| before.services.get(service) == Some(&sent.upload));
    let is_due = if before.upload == sent.upload { !before.conflicts.is_empty() } else { !is_behind };
    if is_due {
        directory.conflicts = update(&tree, &mut record.files, subpath, &sent.path)?;
        directory.upload.clone_from(&sent.upload);
        // The files of a one-off are no release, so the next start of any service brings its own back.
        if sent.service.is_none() || directory.services.len() >= SERVICES_MAX {
            directory.services.clear();
        }
    }
    directory.services.extend(sent.service.clone().map(|service| (service, sent.upload.clone())));
    if !directory.is_handed_over {
        let paths = record.files.keys().map(|name| name.0.as_path()).filter(|path| path.starts_with(subpath));
        directory.is_handed_over = tree.hand_over(subpath, paths)?;
    }
    if is_due || directory != before {
        record.directories.insert(subpath.to_owned(), directory);
        tree.write_record(&record)?;
    }
    Ok(())
}

/// Returns the conflicts. Their paths keep their old entries in `known`, so the next merge looks at them again.
fn update(
    tree: &Tree,
    known: &mut BTreeMap<Name, Content>,
    subpath: &Path,
    upload: &Path,
) -> io::Result<BTreeSet<Name>> {
    let wanted = BTreeMap::from_iter(tree::list(upload)?.into_iter().map(|(path, it)| (Name(subpath.join(path)), it)));
    let is_gone = |(name, was): &(&Name, &Content)| {
        name.0.starts_with(subpath) && name.0 != subpath && wanted.get(*name).is_none_or(|now| !now.is_of_kind(was))
    };
    let gone = Vec::from_iter(known.iter().filter(is_gone).map(|(name, was)| (name.clone(), was.clone())));
    let changed = Vec::from_iter(wanted.iter().filter(|(name, now)| known.get(*name) != Some(*now)));
    let sources =
        changed.iter().map(|(name, now)| (upload.join(name.0.strip_prefix(subpath).unwrap_or(&name.0)), *now));
    let staged = tree.stage(&Vec::from_iter(sources))?;

    let mut emptied = BTreeSet::new();
    for (name, was) in gone.iter().rev() {
        // Only one checkout may have an empty directory, which another container has mounted.
        let may_go = *was != Content::Directory || emptied.contains(name.0.as_path()) || wanted.contains_key(name);
        if may_go && tree.has(&name.0, was)? && tree.remove(&name.0, was)? {
            emptied.extend(name.0.parent());
        }
        known.remove(name);
    }
    let mut conflicts = BTreeSet::new();
    for (number, (name, now)) in changed.into_iter().enumerate() {
        let was = known.get(name);
        let is_free = tree.is_missing(&name.0)? || was.map_or(Ok(false), |was| tree.has(&name.0, was))?;
        let is_done = if is_free { tree.put(&name.0, now, was, (&staged, number))? } else { tree.has(&name.0, now)? };
        if is_done {
            known.insert(name.clone(), now.clone());
        } else {
            conflicts.insert(name.clone());
        }
    }
    Ok(conflicts)
}

/// Says where the directory that a container has at `target` differs from its upload in a way that its user does not expect.
pub(crate) fn warning(volume: &Path, subpath: &Path, sent: &SentFiles, target: &Path) -> Option<String> {
    let record: Record = Tree::open(volume).and_then(|tree| tree.read_record()).ok()?;
    let directory = record.directories.get(subpath)?;
    if directory.upload != sent.upload {
        return Some(format!(
            "{} has the files that another service or a one-off command has brought; a restart of the project brings yours",
            target.display()
        ));
    }
    let shown = |name: &Name| format!("{:?}", target.join(name.0.strip_prefix(subpath).unwrap_or(&name.0)));
    let named = Vec::from_iter(directory.conflicts.iter().take(NAMED_MAX).map(shown));
    let more = match directory.conflicts.len() - named.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| {
        format!(
            "a task has written {}{more}, so your version has not arrived; to get it, remove the task's and restart",
            named.join(", ")
        )
    })
}

#[cfg(test)]
mod tests;
