//! How a store reacts when its files were changed from outside.

use futures::future::BoxFuture;
use openraft::{EntryPayload, impls::leader_id_std::LeaderId, vote::RaftLeaderId as _};
use shoal_common::{Timestamp, node::Role};
use shoal_state::{Command, Proposal, State};
use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};
use tempfile::TempDir;

use super::{
    segments::{Pending, SEGMENT_BYTES},
    writer::Op,
    *,
};
use crate::{
    codec,
    files::{Failure, File, Job, Space, os::Os},
    log_store::{Inner, LogStore},
    refusal::refusal,
    suite::owner,
    types::{Entry, LogId, Logged, SnapshotMeta, Vote},
};

pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, voted_for: 1 }.to_committed(), index)
}

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let command = Command::RotateJoinToken { role: Role::Worker, secret: "s".repeat(bytes) };
    let proposal = Proposal { by: None, at: Timestamp(index), request: None, command };
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(Logged(Arc::new(proposal))) }
}

pub(super) fn append(term: u64, indexes: std::ops::Range<u64>, bytes: usize) -> Op {
    let last = log_id(term, indexes.end - 1);
    let entries = indexes
        .map(|index| Pending { index, term, payload: codec::encode(&entry(term, index, bytes)).unwrap() })
        .collect();
    Op::Append { entries, last }
}

fn files(dir: &Path) -> Arc<dyn Files> {
    Arc::new(Os::open(dir).unwrap())
}

fn open_in(dir: &Path) -> io::Result<Opened> {
    open(&files(dir), &owner())
}

fn created() -> (TempDir, Writer) {
    let dir = tempfile::tempdir().unwrap();
    create(&files(dir.path()), owner()).unwrap();
    let writer = open_in(dir.path()).unwrap().writer;
    (dir, writer)
}

/// Everything that a store contains.
pub(super) type Content = (Option<Vote>, Option<LogId>, Vec<(u64, Vec<u8>)>, Option<Vec<u8>>);

pub(super) fn content(opened: &Opened) -> io::Result<Content> {
    let mark = opened.writer.mark();
    let positions = opened.writer.positions();
    let entries = positions.bounds().map_or(Ok(Vec::new()), |(first, last)| positions.read(first, last + 1))?;
    let snapshot = opened.snapshots.current()?.map(|(_, data)| data.decode()).transpose()?;
    let snapshot = snapshot.map(|state| codec::encode(&state).unwrap());
    Ok((mark.vote, mark.purged, entries, snapshot))
}

fn copy(from: &Path) -> TempDir {
    let to = tempfile::tempdir().unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.path().join(file.file_name())).unwrap();
    }
    to
}

fn code_of(opened: io::Result<Opened>) -> Option<Code> {
    refusal(&opened.err()?).map(|refusal| refusal.code)
}

/// A store with entries in three segments, a truncation, a vote, a snapshot, and a purge of some entries in it.
fn sample_store() -> TempDir {
    let (dir, mut writer) = created();
    writer.write(vec![Op::Vote(Vote::new(1, 1)), append(1, 0..30, 700)], None).unwrap();
    writer.write(vec![append(1, 30..36, 9 << 10)], Some(log_id(1, 20))).unwrap();
    writer.write(vec![append(1, 36..42, 9 << 10)], Some(log_id(1, 30))).unwrap();
    writer.write(vec![Op::Truncate(Some(log_id(1, 39)))], None).unwrap();
    writer.write(vec![Op::Vote(Vote::new(2, 2)), append(2, 40..60, 700)], None).unwrap();
    drop(writer);
    let Opened { snapshots, mut writer, .. } = open_in(dir.path()).unwrap();
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 38)), ..SnapshotMeta::default() };
    snapshots.build(&meta, &State::default()).unwrap();
    writer.write(vec![Op::Purge(log_id(1, 33)), append(2, 60..80, 700)], Some(log_id(1, 38))).unwrap();
    writer.tidy().unwrap();
    dir
}

fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|b| *b != 0).map_or(0, |last| last + 1)
}

/// Tries three kinds of damage at every 512 bytes: a flipped bit, a truncation, and a block of zeros.
#[test]
fn damage_is_refused_or_harmless_and_never_loses_a_vote_or_an_entry() {
    let whole = sample_store();
    let expected = content(&open_in(whole.path()).unwrap()).unwrap();
    assert_eq!(expected.2.len(), 46, "entries 34 to 79");
    let (mut refused, mut unharmed) = (0, 0);
    let mut judge = |what: &str, dir: &Path| match open_in(dir).and_then(|opened| content(&opened)) {
        Ok(found) => {
            assert!(found == expected, "{what}: it opened with something else");
            unharmed += 1;
        }
        Err(error) => {
            assert!(refusal(&error).is_some(), "{what}: {error}");
            refused += 1;
        }
    };
    for name in files(whole.path()).list().unwrap().into_iter().filter(|name| !name.ends_with(".new")) {
        let bytes = fs::read(whole.path().join(&name)).unwrap();
        for at in (0..used(&bytes)).step_by(512) {
            let dir = copy(whole.path());
            let path = dir.path().join(&name);
            let mut flipped = bytes.clone();
            flipped[at + at / 512 % 50] ^= 1 << (at / 512 % 8);
            fs::write(&path, &flipped).unwrap();
            judge(&format!("{name}: a bit after {at}"), dir.path());
            fs::write(&path, &bytes[..at]).unwrap();
            judge(&format!("{name}: cut off at {at}"), dir.path());
            let mut zeroed = bytes.clone();
            zeroed[at..(at + 512).min(bytes.len())].fill(0);
            fs::write(&path, &zeroed).unwrap();
            judge(&format!("{name}: zeros at {at}"), dir.path());
        }
        let dir = copy(whole.path());
        fs::remove_file(dir.path().join(&name)).unwrap();
        assert!(code_of(open_in(dir.path())).is_some(), "{name} is missing");
        fs::write(dir.path().join(&name), b"").unwrap();
        assert!(code_of(open_in(dir.path())).is_some(), "{name} is empty");
    }
    // Some flipped bits are in padding or in the second copy of a mark.
    assert!(refused > 100 && unharmed > 0, "{refused} refused, {unharmed} unharmed");
}

#[test]
fn a_member_does_not_start_with_an_empty_log_or_a_foreign_one() {
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(code_of(open_in(empty.path())), Some(Code::LogMissing));

    let whole = sample_store();
    for other in [
        Owner { cluster: "another".to_owned(), ..owner() },
        Owner { node: 2, ..owner() },
        Owner { incarnation: "2".to_owned(), ..owner() },
    ] {
        assert_eq!(code_of(open(&files(whole.path()), &other)), Some(Code::LogForeign), "{other:?}");
        let made = create(&files(whole.path()), other).unwrap_err();
        assert_eq!(refusal(&made).unwrap().code, Code::LogForeign);
    }
    // The existing store is unchanged.
    assert!(open_in(whole.path()).is_ok());

    let sled = tempfile::tempdir().unwrap();
    fs::write(sled.path().join("db"), b"sled").unwrap();
    assert_eq!(code_of(open_in(sled.path())), Some(Code::LogOlderFormat));
    assert_eq!(refusal(&create(&files(sled.path()), owner()).unwrap_err()).unwrap().code, Code::LogOlderFormat);
}

#[test]
fn a_log_that_is_older_than_its_mark_is_behind() {
    let (dir, mut writer) = created();
    writer.write(vec![append(1, 0..5, 100)], None).unwrap();
    let older = copy(dir.path());
    writer.write(vec![append(1, 5..9, 100)], None).unwrap();
    for name in files(older.path()).list().unwrap().iter().filter(|name| segments::is_segment(name)) {
        fs::copy(older.path().join(name), dir.path().join(name)).unwrap();
    }
    assert_eq!(code_of(open_in(dir.path())), Some(Code::LogBehind));
}

/// The mark lags, and an idle member writes no newer one for hours. A loss in its log has to be detected all the same.
#[test]
fn a_log_counts_as_acknowledged_once_a_member_has_started_with_it() {
    let (dir, mut writer) = created();
    writer.write(vec![append(1, 0..5, 100)], None).unwrap();
    let older = copy(dir.path());
    writer.write(vec![append(1, 5..9, 100)], None).unwrap();
    drop(writer);
    fs::copy(older.path().join("mark"), dir.path().join("mark")).unwrap();
    assert_eq!(content(&open_in(dir.path()).unwrap()).unwrap().2.len(), 9, "the mark lags, and the log has more");
    for name in files(older.path()).list().unwrap().iter().filter(|name| segments::is_segment(name)) {
        fs::copy(older.path().join(name), dir.path().join(name)).unwrap();
    }
    assert_eq!(code_of(open_in(dir.path())), Some(Code::LogBehind));
}

/// Of an unacknowledged write, any subset of the sectors may be on the disk.
#[test]
fn a_torn_end_is_cut_off_and_the_log_goes_on_behind_it() {
    let (dir, mut writer) = created();
    writer.write(vec![append(1, 0..3, 900)], None).unwrap();
    let before = copy(dir.path());
    writer.write(vec![append(1, 3..6, 900)], None).unwrap();
    let name = files(dir.path()).list().unwrap().into_iter().find(|name| segments::is_segment(name)).unwrap();
    let (old, new) = (fs::read(before.path().join(&name)).unwrap(), fs::read(dir.path().join(&name)).unwrap());
    let first = (0..old.len()).step_by(512).find(|at| old[*at..at + 512] != new[*at..at + 512]).unwrap();
    let sectors = (used(&new) - first).div_ceil(512);
    assert!((6..10).contains(&sectors), "{sectors} sectors");
    let mut lengths = std::collections::BTreeSet::new();
    for kept in 0..1_u32 << sectors {
        let torn = copy(before.path());
        let mut bytes = old.clone();
        for sector in (0..sectors).filter(|sector| kept >> sector & 1 == 1) {
            let at = first + sector * 512;
            bytes[at..at + 512].copy_from_slice(&new[at..at + 512]);
        }
        fs::write(torn.path().join(&name), &bytes).unwrap();
        let mut opened = open_in(torn.path()).unwrap();
        let found = content(&opened).unwrap().2.len() as u64;
        assert!((3..=6).contains(&found), "{found} entries with the sectors {kept:b}");
        lengths.insert(found);
        // The torn data does not reappear behind the next entry.
        opened.writer.write(vec![append(2, found..found + 1, 900)], None).unwrap();
        let (_, _, entries, _) = content(&open_in(torn.path()).unwrap()).unwrap();
        assert_eq!(entries.len() as u64, found + 1, "with the sectors {kept:b}");
        assert!(entries.last().unwrap().1 == codec::encode(&entry(2, found, 900)).unwrap());
    }
    assert_eq!(lengths, (3..=6).collect());
}

/// The real files, with injected faults.
#[derive(Debug)]
struct Faulty {
    files: Arc<dyn Files>,
    failure: Failure,
    faults: Arc<Faults>,
}

#[derive(Debug, Default)]
struct Faults {
    /// Only the next sync fails.
    sync: AtomicBool,
    full: AtomicBool,
}

#[derive(Debug)]
struct FaultyFile(Arc<dyn File>, Arc<Faults>);

impl Faulty {
    fn on(dir: &Path) -> (Arc<dyn Files>, Arc<Faults>) {
        let faults = Arc::new(Faults::default());
        let failure = Failure::default();
        (Arc::new(Self { files: files(dir), failure, faults: Arc::clone(&faults) }), faults)
    }

    fn file(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(FaultyFile(file, Arc::clone(&self.faults)))
    }
}

impl Files for Faulty {
    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(self.files.open(name)?))
    }
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(self.files.create(name)?))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }
    fn sync_names(&self) -> io::Result<()> {
        self.files.sync_names()
    }
    fn space(&self) -> io::Result<Space> {
        self.files.space()
    }
    fn failure(&self) -> Failure {
        self.failure.clone()
    }
    fn work(&self, job: Job) -> BoxFuture<'static, ()> {
        self.files.work(job)
    }
}

impl File for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }
    fn allocate(&self, size: u64) -> io::Result<()> {
        if self.1.full.load(Ordering::Relaxed) && size > self.0.size()? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.allocate(size)
    }
    fn sync(&self) -> io::Result<()> {
        if self.1.sync.swap(false, Ordering::Relaxed) {
            return Err(io::Error::other("EIO"));
        }
        self.0.sync()
    }
}

/// The kernel reports a failed write-back once, to the first caller that syncs.
#[tokio::test]
async fn after_a_failed_sync_in_any_thread_nothing_is_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (files, faults) = Faulty::on(dir.path());
    create(&files, owner()).unwrap();
    let opened = open(&files, &owner()).unwrap();
    let snapshots = opened.snapshots.clone();
    let disk = opened.disk.clone();
    let writes = opened.writer.start(disk.clone()).unwrap();
    writes.wait(append(1, 0..3, 100)).await.unwrap();

    faults.sync.store(true, Ordering::Relaxed);
    // The snapshot gets the error, and the log must stop too.
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 2)), ..SnapshotMeta::default() };
    let built = disk.blocking(move || snapshots.build(&meta, &State::default())).await;
    assert!(built.unwrap_err().to_string().contains("EIO"));
    for from in [3, 4] {
        let error = writes.wait(append(1, from..from + 1, 100)).await.unwrap_err();
        assert!(error.to_string().contains("EIO"), "{error}");
    }
    assert!(writes.wait(Op::Vote(Vote::new(9, 1))).await.is_err());
    assert!(!disk.is_sound());
    // Opening the files again in this process does not help.
    let error = open(&files, &owner()).unwrap_err();
    assert!(error.to_string().contains("EIO"), "{error}");
}

/// A write with allocated space succeeds, and one without fails completely.
#[test]
fn a_full_disk_keeps_acknowledged_entries_and_writes_resume_with_space() {
    let dir = tempfile::tempdir().unwrap();
    let (files, faults) = Faulty::on(dir.path());
    create(&files, owner()).unwrap();
    let mut writer = open(&files, &owner()).unwrap().writer;
    writer.write(vec![Op::Vote(Vote::new(1, 1)), append(1, 0..1, 100)], None).unwrap();
    faults.full.store(true, Ordering::Relaxed);
    let mut acknowledged = 1;
    let error = loop {
        match writer
            .write(vec![append(1, acknowledged..acknowledged + 1, usize::try_from(SEGMENT_BYTES).unwrap() / 10)], None)
        {
            Ok(()) => acknowledged += 1,
            Err(error) => break error,
        }
        writer.tidy().unwrap();
    };
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(acknowledged > 8, "{acknowledged}");
    drop(writer);
    let (_, _, entries, _) = content(&open(&files, &owner()).unwrap()).unwrap();
    assert_eq!(entries.len() as u64, acknowledged);
    faults.full.store(false, Ordering::Relaxed);
    let mut writer = open(&files, &owner()).unwrap().writer;
    writer
        .write(vec![append(1, acknowledged..acknowledged + 9, usize::try_from(SEGMENT_BYTES).unwrap() / 10)], None)
        .unwrap();
    let (vote, _, entries, _) = content(&open(&files, &owner()).unwrap()).unwrap();
    assert_eq!((vote, entries.len() as u64), (Some(Vote::new(1, 1)), acknowledged + 9));
}

/// An empty cache after a truncation must not be taken for a complete one.
#[tokio::test]
async fn entries_are_read_after_a_truncation_of_more_than_the_cache() {
    use openraft::{
        RaftLogReader as _,
        storage::{IOFlushed, RaftLogStorage as _},
    };
    let dir = tempfile::tempdir().unwrap();
    create(&files(dir.path()), owner()).unwrap();
    let opened = open_in(dir.path()).unwrap();
    let inner = Inner::read(&opened.writer).unwrap();
    let mut log = LogStore::start(opened.disk.clone(), opened.writer, inner).unwrap();
    for begin in (0..4000).step_by(500) {
        log.append((begin..begin + 500).map(|index| entry(1, index, 10)), IOFlushed::noop()).await.unwrap();
        // Waits until the entries are written.
        log.save_vote(&Vote::new(1, 1)).await.unwrap();
    }
    log.truncate_after(Some(log_id(1, 99))).await.unwrap();
    let indexes = async |log: &mut LogStore| {
        log.try_get_log_entries(0..9999).await.unwrap().iter().map(|e| e.log_id.index).collect::<Vec<_>>()
    };
    assert_eq!(indexes(&mut log).await, (0..100).collect::<Vec<_>>());
    log.append((100..110).map(|index| entry(2, index, 10)), IOFlushed::noop()).await.unwrap();
    assert_eq!(indexes(&mut log).await, (0..110).collect::<Vec<_>>());
    log.purge(log_id(1, 49)).await.unwrap();
    assert_eq!(indexes(&mut log).await, (50..110).collect::<Vec<_>>());
}

/// A snapshot may be built while another is installed.
#[test]
fn the_newest_snapshot_stays_and_other_files_are_removed() {
    let (dir, _writer) = created();
    let opened = open_in(dir.path()).unwrap();
    std::thread::scope(|scope| {
        for writer in 0..4 {
            let snapshots = &opened.snapshots;
            scope.spawn(move || {
                for round in 0..5 {
                    let meta = SnapshotMeta {
                        last_log_id: Some(log_id(1, 1 + round * 4 + writer)),
                        ..SnapshotMeta::default()
                    };
                    snapshots.build(&meta, &State::default()).unwrap();
                    assert!(snapshots.current().unwrap().unwrap().0.last_log_id >= meta.last_log_id);
                }
            });
        }
    });
    assert_eq!(opened.snapshots.last_log_id(), Some(log_id(1, 20)));
    let mut received = opened.snapshots.receive([0; 32], 0).unwrap();
    assert!(opened.snapshots.receive([0; 32], 0).is_err(), "one at a time");
    received.push(b"not a state").unwrap();
    assert!(received.finish().is_err());
    let left = files(dir.path()).list().unwrap();
    assert_eq!(left.iter().filter(|name| name.starts_with("snapshot-")).count(), 1, "{left:?}");
}

#[test]
fn an_interrupted_transfer_continues_where_it_ended() {
    let (from, to) = (created().0, created().0);
    let [sender, receiver] = [&from, &to].map(|dir| open_in(dir.path()).unwrap().snapshots);
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 7)), ..SnapshotMeta::default() };
    let data = sender.build(&meta, &State::default()).unwrap();
    let (whole, sha256) = (data.piece(0).unwrap(), data.sha256);
    let (first, rest) = whole.split_at(10);
    assert_eq!(receiver.held_of(sha256), 0);
    receiver.receive(sha256, 0).unwrap().push(first).unwrap();
    assert_eq!((receiver.held_of(sha256), receiver.held_of([0; 32])), (10, 0));
    let mut received = receiver.receive(sha256, 10).unwrap();
    received.push(rest).unwrap();
    assert_eq!(received.finish().unwrap().decode().unwrap(), State::default());
    // Another snapshot takes its place. Then the first bytes are gone.
    receiver.receive(sha256, 0).unwrap().push(first).unwrap();
    receiver.receive([0; 32], 0).unwrap().push(first).unwrap();
    assert_eq!(receiver.held_of(sha256), 0);
    assert!(receiver.receive(sha256, 10).is_err());
}

/// A follower that is far behind gets a snapshot that reaches beyond its log. The log then continues behind it.
#[test]
fn a_log_goes_on_behind_a_snapshot_that_was_installed() {
    let (dir, mut writer) = created();
    writer.write(vec![append(1, 0..5, 100)], None).unwrap();
    drop(writer);
    let Opened { snapshots, mut writer, .. } = open_in(dir.path()).unwrap();
    let meta = SnapshotMeta { last_log_id: Some(log_id(2, 99)), ..SnapshotMeta::default() };
    snapshots.build(&meta, &State::default()).unwrap();
    writer.write(vec![Op::Purge(log_id(2, 99))], None).unwrap();
    drop(writer);
    let opened = open_in(dir.path()).unwrap();
    let empty = content(&opened).unwrap();
    assert_eq!((empty.1, empty.2.len()), (Some(log_id(2, 99)), 0));
    let mut writer = opened.writer;
    writer.write(vec![append(2, 100..103, 100)], None).unwrap();
    writer.tidy().unwrap();
    let (_, _, entries, _) = content(&open_in(dir.path()).unwrap()).unwrap();
    assert_eq!(entries.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [100, 101, 102]);
    // A gap is refused when it is written.
    assert!(writer.write(vec![append(2, 104..105, 100)], None).is_err());
}

#[test]
fn numbers_that_would_overflow_are_damage() {
    let (dir, writer) = created();
    drop(writer);
    let mut bytes = record::segment_head(1, &owner().incarnation).unwrap().to_vec();
    let head = record::Head { seq: 1, synced: 0, index: u64::MAX, term: 1, kind: record::Kind::Entry };
    record::write(&mut bytes, head, b"entry").unwrap();
    fs::write(dir.path().join("log-00000000000000000001"), bytes).unwrap();
    assert_eq!(code_of(open_in(dir.path())), Some(Code::LogDamaged));
}
