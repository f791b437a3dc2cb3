//! What a member stores: its log, vote and snapshots, as files in one directory.
//!
//! | File | |
//! |---|---|
//! | `mark` | the store's owner, the vote, and how far the log was acknowledged (`mark.rs`) |
//! | `log-N` | the records of the log from number N on (`segments.rs`, `record.rs`) |
//! | `snapshot-N` | the state up to entry N (`snapshot.rs`) |
//! | `key` | encrypts the log and the snapshots (`seal.rs`) |
//! | `sled/`, `db/` | only in a store that was migrated from the first release (`migration.rs`) |
//! | `*.new` | unfinished files, which are removed when the store is opened |
//!
//! A store is created each time that a host becomes a manager (`create`), and opened many times (`open`). Opening never
//! creates: a member that has voted must not vote again with an empty log. If something cannot be read, it is left as
//! it is, and the member does not start ([`crate::Refusal`]).
//!
//! A member cannot notice that its whole directory is an older copy. Only the leader can, because the log lacks entries
//! that the member has acknowledged (`E-LOG-BEHIND`).
//!
//! No existing store fits. sled 0.34 loses acknowledged entries of 14 kB in power cuts. redb rewrites the pages of a
//! tree, although a log needs only appends. raft-engine has its own threads, so it cannot run in the simulation.
//! Neither of these two can tell a torn last write from damage to acknowledged entries, because their records do not
//! name the last durable record.

use shoal_common::finding::Code;
use std::{io, sync::Arc};

pub(crate) mod disk;
#[cfg(test)]
mod fuzz;
mod mark;
pub(crate) mod migration;
mod record;
pub(crate) mod segments;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod writer;

use crate::{files::Files, refusal::refuse};
use disk::Disk;
use mark::MarkFile;
pub use mark::Owner;
use segments::{MarkedRange, Segments};
use snapshot::Snapshots;
use writer::Writer;

/// sled's main file. In a migrated store it is a directory, so that the old program fails there. Otherwise it would begin
/// an empty log, and vote with it.
const DATABASE: &str = "db";

/// A store that was opened and checked.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) disk: Disk,
    pub(crate) writer: Writer,
    pub(crate) snapshots: Snapshots,
}

/// Creates an empty store. An existing store of this node is kept if nothing was ever voted or logged in it: then an
/// earlier call was interrupted. Returns the owner of the store. Blocks.
pub(crate) fn create(files: &Arc<dyn Files>, owner: Owner) -> io::Result<Owner> {
    let disk = Disk::new(Arc::clone(files))?;
    let names = disk.list()?;
    of_this_format(&names)?;
    if names.iter().any(|name| name == mark::NAME) {
        let found = MarkFile::open(&disk)?.mark;
        let ours = found.owner.cluster == owner.cluster && found.owner.node == owner.node;
        if ours && found.vote.is_none() && found.acked_seq == 0 && found.purged.is_none() {
            return Ok(found.owner);
        }
        let whose = if ours { "an earlier incarnation of this manager" } else { "another cluster or node" };
        return Err(refuse(
            Code::LogForeign,
            format!("cannot create a Raft log, because the directory already holds the log of {whose}"),
        ));
    }
    if let Some(name) = names.iter().find(|name| snapshot::is_snapshot(name)) {
        return Err(refuse(
            Code::LogDamaged,
            format!("the file {name} exists, but the file '{}' is missing", mark::NAME),
        ));
    }
    files.create_key()?;
    Segments::create(&disk, &owner.incarnation)?;
    MarkFile::create(&disk, owner.clone())?;
    Ok(owner)
}

/// Reads and checks everything. Blocks.
pub(crate) fn open(files: &Arc<dyn Files>, owner: &Owner) -> io::Result<Opened> {
    let disk = Disk::new(Arc::clone(files))?;
    let names = disk.list()?;
    of_this_format(&names)?;
    if !names.iter().any(|name| name == mark::NAME) {
        let left: Vec<&String> =
            names.iter().filter(|name| segments::is_segment(name) || snapshot::is_snapshot(name)).collect();
        return Err(if left.is_empty() {
            refuse(Code::LogMissing, "this manager's Raft log is gone".to_owned())
        } else {
            refuse(Code::LogDamaged, format!("the file {} exists, but the file '{}' is missing", left[0], mark::NAME))
        });
    }
    let mut mark = MarkFile::open(&disk)?;
    if mark.mark.owner != *owner {
        let Owner { cluster, node, incarnation } = &mark.mark.owner;
        return Err(refuse(
            Code::LogForeign,
            format!(
                "the log belongs to node-{node} of cluster {cluster} (incarnation {incarnation}), and not to \
                 node-{} of cluster {} (incarnation {})",
                owner.node, owner.cluster, owner.incarnation
            ),
        ));
    }
    for name in names.iter().filter(|name| name.ends_with(".new")) {
        disk.remove(name)?;
    }
    let snapshots = Snapshots::open(&disk)?;
    let purged = mark.mark.purged;
    if purged > snapshots.last_log_id() {
        return Err(refuse(
            Code::LogDamaged,
            format!(
                "the log begins after entry {}, but there is no snapshot up to there",
                purged.map_or(0, |p| p.index)
            ),
        ));
    }
    let known =
        MarkedRange { acked: mark.mark.acked_seq, kept_from: mark.mark.kept_from, first: purged.map(|p| p.index + 1) };
    let mut log = Segments::open(&disk, &owner.incarnation, known)?;
    // As in `Segments::open`, what was read must be durable before other members learn of it. From now on the whole log
    // counts as acknowledged, because the mark may have lagged, and an idle member writes no newer one.
    mark.mark.acked_seq = log.synced();
    mark.keep()?;
    disk.sync_names()?;
    // On a full disk, the reserve serves the commands that free space. Without it, the member would soon have to end again.
    let is_short = match log.prepare() {
        Err(error) if error.kind() == io::ErrorKind::StorageFull && log.has_reserve() => true,
        prepared => prepared.map(|()| false)?,
    };
    Ok(Opened { disk, writer: Writer::new(mark, log, is_short), snapshots })
}

/// Whether these are the files of the first release.
fn is_sled(names: &[String]) -> bool {
    let has = |name| names.iter().any(|other| other == name);
    has(DATABASE) && !has(mark::NAME)
}

fn of_this_format(names: &[String]) -> io::Result<()> {
    if !is_sled(names) {
        return Ok(());
    }
    Err(refuse(
        Code::LogOlderFormat,
        "the log has the format of the first release (sled), and was not migrated".to_owned(),
    ))
}
