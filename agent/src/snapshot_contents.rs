//! What this host has found in the snapshots that it has taken. Only its health reports carry that, so a restart of the daemon
//! forgets it until the next snapshot.

use parking_lot::Mutex;
use shoal_common::{Timestamp, path_volume, upload::SENT_ENTRY};
use shoal_image::usage;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
};
use tokio::sync::watch;

/// How many empty snapshots are remembered. A manager keeps no more of one report.
const EMPTY_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Contents {
    pub(crate) has_files: bool,
    /// The sum of the files' lengths, which a restore needs if restic fills holes. `None` if it does not.
    filled_bytes: Option<u64>,
}

impl Contents {
    /// Reads a mirror, which has one directory for each volume. This blocks.
    pub(crate) fn of(mirror: &Path, fills_holes: bool) -> Self {
        let filled_bytes = fills_holes.then(|| usage::content_bytes(mirror));
        Self { has_files: has_files(mirror).unwrap_or(true), filled_bytes }
    }
}

/// Whether tasks would see anything but directories. No link is followed.
fn has_files(mirror: &Path) -> io::Result<bool> {
    let mut waiting = Vec::new();
    for volume in fs::read_dir(mirror)? {
        let volume = volume?;
        let content = volume.path().join(SENT_ENTRY);
        let is_copy = volume.file_name().to_str().is_some_and(path_volume::is_copy)
            && fs::symlink_metadata(&content).is_ok_and(|it| it.is_dir());
        waiting.push(if is_copy { content } else { volume.path() });
    }
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            waiting.push(entry.path());
        }
    }
    Ok(false)
}

/// The contents of the last snapshot of each slot. All maps are by slot.
#[derive(Debug, Default)]
pub(crate) struct SnapshotContents {
    /// The times of the snapshots without files.
    empty: Mutex<BTreeMap<String, u64>>,
    /// What a manager has last acknowledged of `empty`.
    acknowledged: watch::Sender<BTreeMap<String, u64>>,
    filled_bytes: Mutex<BTreeMap<String, u64>>,
}

impl SnapshotContents {
    pub(crate) fn record(&self, slot: &str, time: Timestamp, contents: Contents) {
        let (mut empty, mut filled_bytes) = (self.empty.lock(), self.filled_bytes.lock());
        empty.remove(slot);
        filled_bytes.remove(slot);
        if !contents.has_files {
            let oldest = empty.iter().min_by_key(|(_, time)| **time).map(|(slot, _)| slot.clone());
            if let Some(oldest) = oldest.filter(|_| empty.len() >= EMPTY_MAX) {
                empty.remove(&oldest);
            }
            empty.insert(slot.to_owned(), time.0);
        }
        filled_bytes.extend(contents.filled_bytes.map(|bytes| (slot.to_owned(), bytes)));
    }

    pub(crate) fn empty(&self) -> BTreeMap<String, u64> {
        self.empty.lock().clone()
    }

    /// Other slots are forgotten.
    pub(crate) fn filled_bytes(&self, slots: &BTreeSet<String>) -> BTreeMap<String, u64> {
        let mut all = self.filled_bytes.lock();
        all.retain(|slot, _| slots.contains(slot));
        all.clone()
    }

    pub(crate) fn acknowledge(&self, empty: BTreeMap<String, u64>) {
        self.acknowledged.send_replace(empty);
    }

    /// Returns once a manager knows that this snapshot is empty.
    pub(crate) async fn acknowledged(&self, slot: &str, time: Timestamp) {
        let mut acknowledged = self.acknowledged.subscribe();
        drop(acknowledged.wait_for(|all| all.get(slot) == Some(&time.0)).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_and_the_hosts_own_files_do_not_count() {
        for (file, expected) in [
            ("shop_copy-data/sent.json", false),
            ("shop_copy-data/aside/old", false),
            ("shop_copy-data/content/empty/row", true),
            ("shop_rows/sent.json", true),
            ("shop_rows/content/empty/row", true),
        ] {
            let mirror = tempfile::tempdir().unwrap();
            for directory in ["shop_copy-data/content/empty", "shop_copy-data/aside", "shop_rows/content/empty"] {
                fs::create_dir_all(mirror.path().join(directory)).unwrap();
            }
            assert!(!Contents::of(mirror.path(), false).has_files);
            fs::write(mirror.path().join(file), "").unwrap();
            assert_eq!(Contents::of(mirror.path(), false).has_files, expected, "{file}");
        }
    }
}
