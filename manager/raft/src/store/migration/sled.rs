//! Reads the sled database of the release 65deef2.
//!
//! | Tree | Key | Value |
//! |---|---|---|
//! | `log` | the index and the number of a piece, big endian | 1 if another piece follows or else 0, and the piece |
//! | `snapshot` | the same, with the number of the snapshot | the same |
//! | `meta` | `vote`, `committed`, `purged`, `snapshot` | |
//!
//! Whole values are encoded as today ([`crate::codec`]).

use serde::{Deserialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use shoal_state::{FirstState, State};
use std::{collections::BTreeMap, fmt::Display, io, panic::catch_unwind, path::Path};

use crate::{
    codec, refusal,
    types::{Entry, LogId, SnapshotMeta, Vote},
};

#[derive(Debug)]
pub(super) struct Content {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) snapshot: Option<(SnapshotMeta, State)>,
    /// All entries after `purged`, without a gap.
    pub(super) entries: Vec<Entry>,
}

/// Which snapshot is the current one.
#[derive(Deserialize)]
struct Pointer {
    number: u64,
    meta: SnapshotMeta,
    sha256: [u8; 32],
}

impl Content {
    /// Reads the database. sled changes the files in `dir` when it opens them.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        // sled panics on some damaged files.
        catch_unwind(|| Self::of(&sled::Config::new().path(dir).flush_every_ms(None).open().map_err(unreadable)?))
            .unwrap_or_else(|_| Err(damaged("sled cannot open it")))
    }

    fn of(db: &sled::Db) -> io::Result<Self> {
        let tree = |name: &str| db.open_tree(name).map_err(unreadable);
        let meta = tree("meta")?;
        let purged: Option<LogId> = value(&meta, "purged")?;
        // An interrupted purge may have left entries up to `purged`. Skip them.
        let first = purged.map_or(0, |purged| purged.index + 1);
        let mut entries = Vec::new();
        for (expected, (index, bytes)) in (first..).zip(joined(&tree("log")?, first, u64::MAX)?) {
            if index != expected {
                return Err(damaged(format!("entry {expected} is missing")));
            }
            entries.push(decoded::<Entry>(&bytes, format_args!("entry {index}"))?);
        }
        let snapshot = value(&meta, "snapshot")?.map(|pointer| snapshot(&tree("snapshot")?, pointer)).transpose()?;
        if purged > snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id) {
            return Err(damaged(format!("it begins at entry {first}, but there is no snapshot up to there")));
        }
        let committed = value::<Option<LogId>>(&meta, "committed")?.flatten();
        Ok(Self { vote: value(&meta, "vote")?, committed, purged, snapshot, entries })
    }
}

fn snapshot(tree: &sled::Tree, pointer: Pointer) -> io::Result<(SnapshotMeta, State)> {
    let bytes = joined(tree, pointer.number, pointer.number + 1)?.into_values().next().unwrap_or_default();
    if <[u8; 32]>::from(Sha256::digest(&bytes)) != pointer.sha256 {
        return Err(damaged("its snapshot has another digest"));
    }
    Ok((pointer.meta, decoded::<FirstState>(&bytes, "its snapshot")?.into()))
}

/// Joins the pieces of the values with the numbers `from..to`.
fn joined(tree: &sled::Tree, from: u64, to: u64) -> io::Result<BTreeMap<u64, Vec<u8>>> {
    let mut values: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    let mut begun = None;
    for row in tree.range(from.to_be_bytes()..to.to_be_bytes()) {
        let (key, value) = row.map_err(unreadable)?;
        let (Some(number), Some((more, piece))) = (key.first_chunk().copied(), value.split_first()) else {
            return Err(damaged("a record in the old database is too short"));
        };
        let number = u64::from_be_bytes(number);
        if begun.is_some_and(|begun| begun != number) {
            break;
        }
        values.entry(number).or_default().extend_from_slice(piece);
        begun = (*more != 0).then_some(number);
    }
    begun.map_or(Ok(values), |number| Err(damaged(format!("a piece of number {number} is missing"))))
}

fn value<T: DeserializeOwned>(meta: &sled::Tree, key: &str) -> io::Result<Option<T>> {
    meta.get(key).map_err(unreadable)?.map(|bytes| decoded(&bytes, format_args!("its {key}"))).transpose()
}

fn decoded<T: DeserializeOwned>(bytes: &[u8], what: impl Display) -> io::Result<T> {
    codec::decode(bytes).map_err(|error| damaged(format!("{what} cannot be read: {error}")))
}

fn unreadable(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => damaged(other),
    }
}

fn damaged(why: impl Display) -> io::Error {
    refusal::damaged(format!("the log in sled cannot be migrated: {why}"))
}
