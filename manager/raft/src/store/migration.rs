//! Converts the store of the release 65deef2, a sled database, to the current format.
//!
//! Vote, snapshot and entries keep their ids. So each manager migrates by itself, and Raft continues as after a
//! restart.
//!
//! The new store is built beside the old one, as `DIR.new`. Two renames finish it: `DIR` becomes `DIR.new/sled`, and
//! `DIR.new` becomes `DIR`. After a crash before the first rename, the migration starts again. After a crash between
//! them, only the second rename is repeated.

mod sled;

use shoal_rt::durable;
use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
};

use super::{DATABASE, Owner, mark, segments::Pending, writer::Op};
use crate::{
    codec,
    files::{Files, os::Os},
};
use sled::Content;

/// The directory in the new store that keeps the old one, unchanged.
const KEPT: &str = "sled";
/// sled writes when it opens a database, so it gets a copy.
const COPY: &str = "copy";

/// Whether the store has yet to be migrated, or its migration was interrupted.
pub fn is_due(dir: &Path) -> bool {
    has_old_store(dir) || dir.with_extension("new").join(KEPT).exists()
}

fn has_old_store(dir: &Path) -> bool {
    dir.join(DATABASE).is_file() && !dir.join(mark::NAME).exists()
}

/// Migrates the store, unless it has the current format. After an error, the old store is unchanged. Blocks.
pub(crate) fn migrate(dir: &Path, owner: &Owner) -> io::Result<()> {
    let new = dir.with_extension("new");
    if has_old_store(dir) {
        build(dir, &new, owner)?;
        rename(dir, &new.join(KEPT))?;
    }
    if new.join(KEPT).exists() {
        rename(&new, dir)?;
        tracing::info!(old = %dir.join(KEPT).display(), "migrated the managers' log from sled");
    }
    Ok(())
}

fn build(old: &Path, new: &Path, owner: &Owner) -> io::Result<()> {
    // An old store is never deleted, even if the old program has begun another one beside it.
    if new.join(KEPT).exists() {
        let why = format!("{} has the log of an interrupted migration: remove {}", new.display(), old.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
    }
    if new.exists() {
        fs::remove_dir_all(new)?;
    }
    let files: Arc<dyn Files> = Arc::new(Os::open(new)?);
    copy(old, &new.join(COPY))?;
    let content = Content::read(&new.join(COPY))?;
    fs::remove_dir_all(new.join(COPY))?;
    write(&files, owner, content)?;
    fs::create_dir(new.join(DATABASE))?;
    files.sync_names()
}

fn write(files: &Arc<dyn Files>, owner: &Owner, content: Content) -> io::Result<()> {
    let Content { vote, committed, purged, snapshot, entries } = content;
    super::create(files, owner.clone())?;
    let mut store = super::open(files, owner)?;
    if let Some((meta, state)) = &snapshot {
        store.snapshots.build(meta, state)?;
    }
    let mut ops: Vec<Op> = purged.map(Op::Purge).into_iter().collect();
    for entry in entries {
        let id = entry.log_id;
        let pending = Pending { index: id.index, term: id.leader_id.term, payload: codec::encode(&entry)? };
        ops.push(Op::Append { entries: vec![pending], last: id });
    }
    ops.extend(vote.map(Op::Vote));
    store.writer.write(ops, committed)?;
    store.writer.tidy()
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name()))?,
            false => drop(fs::copy(entry.path(), to.join(entry.file_name()))?),
        }
    }
    Ok(())
}

/// Renames a directory durably.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    for dir in [to, from].into_iter().filter_map(Path::parent) {
        durable::sync(&File::open(dir)?, dir).map_err(durable::Error::into_io)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
