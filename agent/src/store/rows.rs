//! The assignment as rows of a sled database, so that a change costs only what changes.
//!
//! sled is good enough, because the managers resend whatever is lost. This module works around its weaknesses. `flush`
//! does not fsync on Linux (0.34), so the file is synced through a separate handle. sled panics on some damaged files,
//! so panics are caught. It silently skips rows of other damaged files, so the rows are counted.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Generation,
    assignment::{Assignment, AssignmentDelta, NodeAssignment, Store},
};
use shoal_rt::durable;
use shoal_rt::msgpack;
use std::{
    fs::{File, TryLockError},
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use super::{Error, specs::Specs};

/// The size of sled's page cache. The rows are read only once, at the start.
const CACHE_BYTES: u64 = 4 << 20;
/// How long to wait for sled's lock. An earlier daemon releases it when its last thread has ended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The key of the [`Head`]. The keys of other rows are longer.
const HEAD: &[u8] = b"h";
/// The first byte of each value. Raise it when a row changes its meaning, or gets a mandatory field that older rows lack.
/// `agent/testdata` has the bytes of each format.
const FORMAT: u8 = 1;

/// The row that describes the others. It is written with each change, in the same atomic batch.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    generation: Generation,
    node: Option<NodeAssignment>,
    /// How many other rows there are.
    rows: usize,
}

#[derive(Debug)]
pub(super) struct Rows {
    db: sled::Db,
    file: File,
    path: PathBuf,
    specs: Specs,
}

impl Rows {
    pub(super) fn open(dir: &Path) -> Result<Self, Error> {
        durable::create_dir(dir).map_err(Error::File)?;
        let path = dir.join("db");
        wait_until_unlocked(&path);
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let db = guarded(dir, || config.open())?;
        let file = File::open(&path).map_err(|source| Error::Write { path: path.clone(), source })?;
        Ok(Self { db, file, path, specs: Specs::default() })
    }

    /// The assignment that was written last; `None` if there is none.
    pub(super) fn read(&mut self) -> Result<Option<Assignment>, Error> {
        guarded(&self.path, || self.db.iter().collect::<sled::Result<Vec<_>>>()).and_then(|rows| {
            let rows = rows.iter().map(|(key, value)| (key.as_ref(), value.as_ref()));
            assignment(rows, &mut self.specs).map_err(|why| Error::Damaged { path: self.path.clone(), why })
        })
    }

    /// Writes only the rows that changed. The stored rows must be the assignment that `delta` starts from.
    pub(super) fn change(&mut self, delta: &AssignmentDelta, now: &Assignment) -> Result<(), Error> {
        self.commit(sled::Batch::default(), delta, now)
    }

    /// Replaces all rows.
    pub(super) fn replace(&mut self, whole: &Assignment) -> Result<(), Error> {
        let mut batch = sled::Batch::default();
        for key in guarded(&self.path, || self.db.iter().keys().collect::<sled::Result<Vec<_>>>())? {
            batch.remove(key);
        }
        self.specs = Specs::default();
        self.commit(batch, &AssignmentDelta::between(&Assignment::default(), whole), whole)
    }

    fn commit(&mut self, mut batch: sled::Batch, delta: &AssignmentDelta, now: &Assignment) -> Result<(), Error> {
        for (key, value) in encode(delta, now, &mut self.specs).map_err(|e| Error::Encode(e.to_string()))?.0 {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        guarded(&self.path, || self.db.apply_batch(batch).and_then(|()| self.db.flush()))?;
        durable::sync(&self.file, &self.path).map_err(Error::File)
    }
}

/// Waits for at most [`LOCK_TIMEOUT`] until nobody holds sled's lock on this file. sled reports a held lock only as text,
/// so this tries the lock itself. Any error is left for sled to report.
fn wait_until_unlocked(path: &Path) {
    let Ok(file) = File::open(path) else { return };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
        thread::sleep(LOCK_PAUSE);
    }
    // Closing the file is not enough: a child that is being started may still have a copy of the descriptor.
    let _ = file.unlock();
}

/// Runs `work`. An error or a panic of sled means that its files are damaged, except for an I/O error.
fn guarded<T>(path: &Path, work: impl FnOnce() -> sled::Result<T>) -> Result<T, Error> {
    let damaged = |why: String| Error::Damaged { path: path.to_owned(), why };
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(sled::Error::Io(source))) => Err(Error::Write { path: path.to_owned(), source }),
        Ok(Err(error)) => Err(damaged(error.to_string())),
        Err(_) => Err(damaged("sled panicked".to_owned())),
    }
}

/// Keys and their new values. A row without a value is gone.
struct Encoded(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Store for Encoded {
    type Error = rmp_serde::encode::Error;

    fn put(&mut self, key: Vec<u8>, row: Option<&impl Serialize>) -> Result<(), Self::Error> {
        let mut bytes = vec![FORMAT];
        let value = row.map(|row| rmp_serde::encode::write_named(&mut bytes, row).map(|()| bytes));
        self.0.push((key, value.transpose()?));
        Ok(())
    }
}

fn encode(delta: &AssignmentDelta, now: &Assignment, specs: &mut Specs) -> Result<Encoded, rmp_serde::encode::Error> {
    let mut rows = Encoded(Vec::new());
    specs.store(delta, &mut rows)?.store(&mut rows)?;
    rows.put(HEAD.to_vec(), Some(&Head { generation: now.generation, node: now.node.clone(), rows: now.rows() }))?;
    Ok(rows)
}

fn assignment<'a>(
    rows: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    specs: &mut Specs,
) -> Result<Option<Assignment>, String> {
    let mut found = Assignment::default();
    let mut head = None;
    for (key, value) in rows {
        let (format, mut bytes) = value.split_first().ok_or("a row is empty")?;
        if *format != FORMAT {
            return Err(format!("a row has format {format}, and this version reads format {FORMAT}"));
        }
        match key {
            HEAD => {
                head = Some(msgpack::from_slice::<Head>(bytes).map_err(|e| format!("its header cannot be read: {e}"))?)
            }
            _ if Specs::has(key) => msgpack::with_decoder(&mut bytes, |row| specs.load(key, row, &mut found))
                .map_err(|e| format!("a spec cannot be read: {e}"))?,
            _ => msgpack::with_decoder(&mut bytes, |row| found.load(key, row))
                .map_err(|e| format!("a row cannot be read: {e}"))?,
        }
    }
    let Some(head) = head else {
        return if found.rows() == 0 { Ok(None) } else { Err("its header is missing".to_owned()) };
    };
    if head.rows != found.rows() {
        return Err(format!("it has {} of {} rows", found.rows(), head.rows));
    }
    Ok(Some(Assignment { generation: head.generation, node: head.node, ..found }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use std::{fmt::Write as _, sync::Arc};

    type Row = (Vec<u8>, Vec<u8>);

    fn rows(of: &Assignment) -> Vec<Row> {
        let everything = AssignmentDelta::between(&Assignment::default(), of);
        encode(&everything, of, &mut Specs::default())
            .unwrap()
            .0
            .into_iter()
            .map(|(key, value)| (key, value.unwrap()))
            .collect()
    }

    fn read(rows: &[Row]) -> Result<Option<Assignment>, String> {
        assignment(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())), &mut Specs::default())
    }

    #[test]
    fn a_row_that_is_lost_odd_or_of_another_format_is_damage() {
        let whole = fixture::assignment(7, &[1, 2]);
        let rows = rows(&whole);
        assert_eq!(read(&rows), Ok(Some(whole)));
        assert_eq!(read(&[]), Ok(None));
        for nth in 0..rows.len() {
            let mut fewer = rows.clone();
            fewer.remove(nth);
            assert!(read(&fewer).is_err(), "without row {nth}");
            let spoiled = |spoil: &dyn Fn(&mut Row)| {
                let mut rows = rows.clone();
                spoil(&mut rows[nth]);
                read(&rows)
            };
            assert!(spoiled(&|row| row.1[0] = 9).unwrap_err().contains("format 9"));
            assert!(spoiled(&|row| row.1.truncate(row.1.len() / 2)).is_err());
            assert!(spoiled(&|row| row.1.clear()).is_err());
            assert!(spoiled(&|row| row.0.push(0)).is_err());
            assert!(spoiled(&|row| row.0[0] = b'?').is_err());
        }
    }

    #[test]
    fn a_large_spec_is_stored_and_loaded_once_and_goes_with_its_last_task() {
        let with_tasks = |generation, tasks: &[u64]| {
            let mut whole = fixture::assignment(generation, tasks);
            for task in whole.tasks.values_mut() {
                Arc::make_mut(&mut Arc::make_mut(task).container).env = [("A".to_owned(), "x".repeat(100_000))].into();
            }
            whole
        };
        let dir = tempfile::tempdir().unwrap();
        let mut before = Assignment::default();
        for now in [with_tasks(1, &[1, 2, 3]), with_tasks(2, &[2, 3, 4, 5]), with_tasks(3, &[])] {
            let mut rows = Rows::open(dir.path()).unwrap();
            assert_eq!(rows.read().unwrap().unwrap_or_default(), before);
            rows.change(&AssignmentDelta::between(&before, &now), &now).unwrap();
            let large = rows.db.iter().values().filter(|value| value.as_ref().unwrap().len() > 100_000).count();
            assert_eq!(large, now.tasks.len().min(1));
            let read = Vec::from_iter(rows.read().unwrap().unwrap().tasks.into_values());
            assert!(read.windows(2).all(|two| Arc::ptr_eq(&two[0].container, &two[1].container)));
            before = now;
        }
    }

    /// `agent/testdata/memory-1.txt` has the rows that this release writes on the disks of hosts. A later release must
    /// read them, or raise the format.
    #[test]
    fn the_rows_of_this_release_are_read() {
        let whole = fixture::assignment(7, &[1, 2]);
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/memory-1.txt");
        if std::env::var_os("SHOAL_WRITE_GOLDEN").is_some() {
            let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
            let mut text = String::new();
            rows(&whole).iter().for_each(|(key, value)| writeln!(text, "{} {}", hex(key), hex(value)).unwrap());
            let mut file = File::create_new(&path).expect("a file that was released is not written again");
            std::io::Write::write_all(&mut file, text.as_bytes()).unwrap();
        }
        let bytes = |hex: &str| {
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect::<Vec<u8>>()
        };
        let golden = std::fs::read_to_string(path).unwrap();
        let golden: Vec<_> = golden.lines().map(|l| l.split_once(' ').unwrap()).collect();
        let golden: Vec<_> = golden.into_iter().map(|(key, value)| (bytes(key), bytes(value))).collect();
        assert_eq!(read(&golden), Ok(Some(whole)));
    }

    #[test]
    fn opening_waits_until_an_earlier_owner_has_closed_the_database() {
        let dir = tempfile::tempdir().unwrap();
        let earlier = Rows::open(dir.path()).unwrap();
        assert!(matches!(File::open(&earlier.path).unwrap().try_lock(), Err(TryLockError::WouldBlock)));
        thread::scope(|scope| {
            let opening = scope.spawn(|| Rows::open(dir.path()));
            drop(earlier);
            opening.join().unwrap().unwrap();
        });
    }
}
