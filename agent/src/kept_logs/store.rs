//! The kept logs on the disk, and their index in memory. Every function blocks.
//!
//! A log is the directory `SERVICE/SLOT/TASK_FROM_UNTIL_END`, which gets that name once it is complete.

use shoal_common::{ServiceId, Timestamp, WorkloadId};
use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use super::plan::{self, End, Key, LEAST_BYTES, Log, Loss, Slots, Why};

/// The file of a slot with its [`Loss`].
const LOSS: &str = "loss.json";
/// The directory in which a log is put together.
const INCOMING: &str = "incoming";

#[derive(Debug)]
pub(super) struct Store {
    dir: PathBuf,
    slots: Slots,
    /// The slots whose loss is not on the disk yet, which may be full.
    unsaved: BTreeSet<Key>,
}

impl Store {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        remove(&dir.join(INCOMING))?;
        let mut slots = Slots::new();
        for (service, path) in entries(dir)? {
            let Ok(service) = service.parse() else { continue };
            for (name, path) in entries(&path)? {
                let slot = slots.entry(Key { service, name: name.replace('+', "/") }).or_default();
                slot.loss = fs::read(path.join(LOSS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
                slot.logs.extend(entries(&path)?.iter().filter_map(|(name, path)| parse(name, path)));
            }
        }
        Ok(Self { dir: dir.to_owned(), slots, unsaved: BTreeSet::new() })
    }

    pub(super) fn slots(&self) -> &Slots {
        &self.slots
    }

    /// The directory of a container's log.
    pub(super) fn find(&self, id: WorkloadId) -> Option<PathBuf> {
        self.slots.iter().find_map(|(key, slot)| Some(self.log_dir(key, id, slot.logs.get(&id)?)))
    }

    /// Adds a log. `fill` puts its files into a directory, and returns whether they have all of it.
    pub(super) fn add(
        &mut self,
        key: &Key,
        id: WorkloadId,
        mut log: Log,
        fill: &dyn Fn(&Path) -> io::Result<bool>,
    ) -> io::Result<()> {
        let slot = self.slots.entry(key.clone()).or_default();
        if slot.logs.contains_key(&id) {
            return Ok(());
        }
        if log.end == End::Failure {
            log.end = slot.failure(id, log.until.since(log.from));
        }
        let (incoming, dir) = (self.dir.join(INCOMING), self.log_dir(key, id, &log));
        let written = remove(&incoming).and_then(|()| {
            create(&incoming)?;
            create(&self.slot_dir(key))?;
            let is_whole = fill(&incoming)?;
            fs::rename(&incoming, &dir).map(|()| is_whole)
        });
        match written {
            Ok(true) => {}
            Ok(false) => self.note_loss(key, Loss { until: log.until, why: Why::TaskLimit }),
            Err(error) => {
                let why = if error.kind() == io::ErrorKind::StorageFull { Why::FullDisk } else { Why::Unwritten };
                self.note_loss(key, Loss { until: log.until, why });
                return remove(&incoming).and(Err(error));
            }
        }
        self.slots.entry(key.clone()).or_default().logs.insert(id, Log { bytes: size(&dir), ..log });
        Ok(())
    }

    /// Deletes the logs of all other services. After a failure, it goes on with the rest.
    pub(super) fn retain(&mut self, services: &BTreeSet<ServiceId>) -> io::Result<()> {
        self.slots.retain(|key, _| services.contains(&key.service));
        let mut result = Ok(());
        for (name, path) in entries(&self.dir)? {
            if name.parse().is_ok_and(|service: ServiceId| !services.contains(&service)) {
                result = result.and(remove(&path));
            }
        }
        result
    }

    /// Deletes what is too old or too much. After a failure, it goes on with the rest.
    pub(super) fn trim(&mut self, now: Timestamp, lacking_bytes: u64) -> io::Result<()> {
        let mut result = Ok(());
        for (key, id, why) in plan::surplus(&self.slots, now, lacking_bytes) {
            let Some(log) = self.slots.get_mut(&key).and_then(|slot| slot.logs.remove(&id)) else { continue };
            result = result.and(remove(&self.log_dir(&key, id, &log)));
            self.note_loss(&key, Loss { until: log.until, why });
        }
        let unused = self.slots.extract_if(.., |_, slot| {
            slot.logs.is_empty() && slot.loss.is_none_or(|loss| plan::is_expired(loss.until, now))
        });
        for (key, _) in Vec::from_iter(unused) {
            result = result.and(remove(&self.slot_dir(&key)));
        }
        for key in std::mem::take(&mut self.unsaved) {
            if self.save_loss(&key).is_err() {
                self.unsaved.insert(key);
            }
        }
        result
    }

    fn note_loss(&mut self, key: &Key, loss: Loss) {
        let slot = self.slots.entry(key.clone()).or_default();
        slot.loss = slot.loss.filter(|known| known.until > loss.until).or(Some(loss));
        self.unsaved.insert(key.clone());
    }

    fn save_loss(&self, key: &Key) -> io::Result<()> {
        let Some(loss) = self.slots.get(key).and_then(|slot| slot.loss) else { return Ok(()) };
        create(&self.slot_dir(key))?;
        fs::write(self.slot_dir(key).join(LOSS), serde_json::to_vec(&loss)?)
    }

    fn slot_dir(&self, key: &Key) -> PathBuf {
        self.dir.join(key.service.to_string()).join(key.name.replace('/', "+"))
    }

    fn log_dir(&self, key: &Key, id: WorkloadId, log: &Log) -> PathBuf {
        self.slot_dir(key).join(format!("{id}_{}_{}_{}", log.from.0, log.until.0, word(log.end)))
    }
}

fn word(end: End) -> &'static str {
    match end {
        End::Orderly => "ended",
        End::FirstFailure => "failed",
        End::Failure => "failed-again",
    }
}

fn parse(name: &str, dir: &Path) -> Option<(WorkloadId, Log)> {
    let [id, from, until, end] = Vec::from_iter(name.split('_'))[..] else { return None };
    let end = [End::Orderly, End::FirstFailure, End::Failure].into_iter().find(|it| word(*it) == end)?;
    let (from, until) = (Timestamp(from.parse().ok()?), Timestamp(until.parse().ok()?));
    Some((id.parse().ok()?, Log { from, until, end, bytes: size(dir) }))
}

/// The space of a log's files and of their directory.
fn size(dir: &Path) -> u64 {
    const BLOCK_BYTES: u64 = 4096;
    let files = fs::read_dir(dir).into_iter().flatten().filter_map(|file| file.ok()?.metadata().ok());
    (BLOCK_BYTES + files.map(|file| file.size().next_multiple_of(BLOCK_BYTES)).sum::<u64>()).max(LEAST_BYTES)
}

/// The names and paths of the directories in `dir`.
fn entries(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let all = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        all => all?.collect::<io::Result<Vec<_>>>()?,
    };
    let dirs = all.iter().filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
    Ok(dirs.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect())
}

fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_daemon_finds_the_logs_and_knows_what_was_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let key = Key { service: ServiceId(4), name: "shop_web.1/side".into() };
        let mut store = Store::open(dir.path()).unwrap();
        for id in 5..=7 {
            let log = Log { from: Timestamp(1), until: Timestamp(id), end: End::Failure, bytes: 0 };
            store.add(&key, WorkloadId(id), log, &|to| fs::write(to.join("log.0"), "x").map(|()| true)).unwrap();
        }
        store.trim(Timestamp(9), 1).unwrap();
        let mut next = Store::open(dir.path()).unwrap();
        assert_eq!(next.slots[&key].logs, store.slots[&key].logs);
        assert_eq!(next.slots[&key].loss, Some(Loss { until: Timestamp(6), why: Why::FullDisk }));
        assert!(next.find(WorkloadId(5)).unwrap().join("log.0").exists());
        next.retain(&BTreeSet::new()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_full_disk_loses_only_the_new_log_and_the_loss_is_recorded_when_there_is_room() {
        use nix::mount::{MsFlags, mount, umount};
        let dir = tempfile::tempdir().unwrap();
        mount(Some("logs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=64k")).unwrap();
        let checked = std::panic::catch_unwind(|| {
            let (key, logs) = (Key { service: ServiceId(4), name: "web.1".into() }, dir.path().join("logs"));
            let mut store = Store::open(&logs).unwrap();
            let mut add = |id| {
                let log = Log { from: Timestamp(1), until: Timestamp(id), end: End::Orderly, bytes: 0 };
                store.add(&key, WorkloadId(id), log, &|to| fs::write(to.join("log.0"), "x").map(|()| true))
            };
            add(5).unwrap();
            fs::write(dir.path().join("filler"), vec![1; 1 << 20]).unwrap_err();
            assert_eq!(add(6).unwrap_err().kind(), io::ErrorKind::StorageFull);
            store.trim(Timestamp(9), 0).unwrap();
            fs::remove_file(dir.path().join("filler")).unwrap();
            store.trim(Timestamp(9), 0).unwrap();
            let next = Store::open(&logs).unwrap();
            assert_eq!(next.slots[&key].loss, Some(Loss { until: Timestamp(6), why: Why::FullDisk }));
            assert_eq!(fs::read(next.find(WorkloadId(5)).unwrap().join("log.0")).unwrap(), b"x");
            assert!(next.find(WorkloadId(6)).is_none() && !logs.join(INCOMING).exists());
        });
        umount(dir.path()).unwrap();
        checked.unwrap();
    }
}
