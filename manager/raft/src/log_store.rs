//! openraft's view of the log and the vote. The newest entries are in memory, and the writer stores all of them.

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use crate::{
    codec,
    store::{
        disk::Disk,
        segments::{EntryIndex, Pending},
        writer::{Done, Op, Writer, Writes},
    },
    types::{Entry, LogId, TypeConfig, Vote},
};

/// How many of the newest entries are kept decoded. Nearly all reads for apply and replication are of those.
const CACHED_ENTRIES: usize = 2048;
/// The limit of their size in the log. Decoded, they take several times as much.
const CACHED_BYTES: usize = 2 << 20;

/// Limits of one message to a follower that is far behind. They are far below the size that a message may have.
const ENTRIES_AT_ONCE: u64 = 512;
/// A broken connection loses the whole message, so even a slow link should carry it in seconds. A test without
/// optimisation would take long to encrypt the real amount.
const BYTES_AT_ONCE: usize = if cfg!(test) { 256 << 10 } else { 1 << 20 };

/// Clones share the log.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    disk: Disk,
    positions: EntryIndex,
    writes: Writes,
    inner: Arc<Mutex<Inner>>,
}

/// The state of the log after all requested writes.
#[derive(Debug)]
pub(crate) struct Inner {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// All entries from `cached_from` on, including those that are not in a file yet.
    cache: BTreeMap<u64, Cached>,
    cached_from: u64,
    cached_bytes: usize,
}

#[derive(Debug)]
struct Cached {
    entry: Entry,
    /// The entry's size in the log.
    bytes: usize,
}

impl Inner {
    /// Reads the state of the log from a store that was just opened. Blocks.
    pub(crate) fn read(writer: &Writer) -> io::Result<Self> {
        let mark = writer.mark();
        let mut inner = Self {
            vote: mark.vote,
            committed: mark.committed,
            purged: mark.purged,
            last: mark.purged,
            cache: BTreeMap::new(),
            cached_from: mark.purged.map_or(0, |p| p.index + 1),
            cached_bytes: 0,
        };
        if let Some((first, last)) = writer.positions().bounds() {
            inner.cached_from = first.max((last + 1).saturating_sub(CACHED_ENTRIES as u64));
            for (index, bytes) in writer.positions().read(inner.cached_from, last + 1)? {
                let entry = decode(index, &bytes)?;
                inner.last = Some(entry.log_id);
                inner.keep([(index, Cached { entry, bytes: bytes.len() })], |_| true);
            }
        }
        // The stored commit index may predate a truncation, so limit it to the end of the log.
        inner.committed = inner.committed.min(inner.last);
        Ok(inner)
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Adds entries to the cache, and drops the oldest beyond its limits. Those stay that are not in a file yet.
    fn keep(&mut self, entries: impl IntoIterator<Item = (u64, Cached)>, is_stored: impl Fn(u64) -> bool) {
        for (index, cached) in entries {
            self.cached_bytes += cached.bytes;
            self.cached_bytes -= self.cache.insert(index, cached).map_or(0, |old| old.bytes);
        }
        while (self.cache.len() > CACHED_ENTRIES || self.cached_bytes > CACHED_BYTES)
            && let Some(oldest) = self.cache.first_entry().filter(|oldest| is_stored(*oldest.key()))
        {
            self.cached_from = oldest.key() + 1;
            self.cached_bytes -= oldest.remove().bytes;
        }
    }

    fn count_bytes(&mut self) {
        self.cached_bytes = self.cache.values().map(|cached| cached.bytes).sum();
    }

    /// Limits the range to entries that exist.
    fn clip(&self, (from, to): (u64, Option<u64>)) -> (u64, u64) {
        let end = self.last.map_or(0, |l| l.index + 1);
        let from = from.max(self.purged.map_or(0, |p| p.index + 1));
        (from, to.map_or(end, |to| to.min(end)).max(from))
    }
}

/// The bytes are as they were written: each record has a checksum. So only a newer version can have written an entry that
/// this one cannot decode.
pub(crate) fn decode(index: u64, bytes: &[u8]) -> io::Result<Entry> {
    codec::decode(bytes)
        .map_err(|e| codec::newer_needed(&format!("this version cannot read entry {index} of the log ({e})")))
}

impl LogStore {
    pub(crate) fn start(disk: Disk, writer: Writer, inner: Inner) -> io::Result<Self> {
        let positions = writer.positions();
        let writes = writer.start(disk.clone())?;
        Ok(Self { disk, positions, writes, inner: Arc::new(Mutex::new(inner)) })
    }

    /// Whether nothing was ever voted or logged in this store.
    pub(crate) fn is_pristine(&self) -> bool {
        let inner = self.inner();
        inner.vote.is_none() && inner.last.is_none()
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.inner().committed
    }

    /// `None` if the entry was purged, or cannot be read.
    pub(crate) async fn id_at(&self, index: u64) -> Option<LogId> {
        self.read(index..=index).await.ok()?.first().map(|(entry, _)| entry.log_id)
    }

    /// Whether reserving space for more of the log has failed.
    pub(crate) fn short_of_space(&self) -> Arc<AtomicBool> {
        self.writes.short_of_space()
    }

    /// For how long the disk has not finished the present write.
    pub(crate) fn busy_for(&self) -> Duration {
        self.writes.busy_for()
    }

    /// Returns once nothing writes to the files any more. Then they may be opened again.
    pub(crate) async fn close(&self) {
        // An error means that the writer has ended before.
        let _ = self.writes.wait(Op::Close).await;
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Reads the entries, each with its encoded size.
    async fn read(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<(Entry, usize)>> {
        let wanted = bounds(&range);
        loop {
            let ((from, to), split, cached) = {
                let inner = self.inner();
                let (from, to) = inner.clip(wanted);
                // An entry leaves the cache only when it is in a file, so all entries before `split` are in files.
                let split = inner.cached_from.clamp(from, to);
                let cached = inner.cache.range(split..to).map(|(_, c)| (c.entry.clone(), c.bytes));
                ((from, to), split, cached.collect::<Vec<_>>())
            };
            if from == split {
                return Ok(cached);
            }
            let positions = self.positions.clone();
            let read = self.disk.blocking(move || {
                let read = positions.read(from, split)?;
                read.iter()
                    .map(|(index, bytes)| Ok((decode(*index, bytes)?, bytes.len())))
                    .collect::<io::Result<Vec<_>>>()
            });
            match read.await {
                Ok(mut found) => {
                    found.extend(cached);
                    return Ok(found);
                }
                // The entries were purged or truncated meanwhile.
                Err(_) if self.inner().clip(wanted) != (from, to) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, Option<u64>) {
    let from = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(i) => Some(i + 1),
        Bound::Excluded(i) => Some(*i),
        Bound::Unbounded => None,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.read(range).await?.into_iter().map(|(entry, _)| entry).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.inner().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // Do not read hundreds of large entries from the files to send a few.
        let end = self.positions.end_within(start, end.min(start + ENTRIES_AT_ONCE), BYTES_AT_ONCE);
        let found = self.read(start..end).await?;
        let mut budget = Some(BYTES_AT_ONCE);
        // Always send at least one entry, even if it exceeds the limit.
        let fits = found.into_iter().take_while(|(_, bytes)| {
            let goes = budget.is_some();
            budget = budget.and_then(|budget| budget.checked_sub(*bytes));
            goes
        });
        Ok(fits.map(|(entry, _)| entry).collect())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let inner = self.inner();
        Ok(LogState { last_purged_log_id: inner.purged, last_log_id: inner.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.writes.wait(Op::Vote(*vote)).await?;
        self.inner().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.inner().committed = committed;
        self.writes.committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.inner().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut pending = Vec::new();
        let mut cached = Vec::new();
        for entry in entries {
            let payload = codec::encode(&entry)?;
            let bytes = payload.len();
            pending.push(Pending { index: entry.log_id.index, term: entry.log_id.leader_id.term, payload });
            cached.push((entry.log_id.index, Cached { entry, bytes }));
        }
        let Some(last) = cached.last().map(|(_, cached)| cached.entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        {
            let mut inner = self.inner();
            inner.last = Some(last);
            inner.keep(cached, |index| self.positions.has(index));
        }
        self.writes.ask(Op::Append { entries: pending, last }, Done::Raft(callback)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |l| l.index + 1);
        {
            let mut inner = self.inner();
            inner.cache.split_off(&from);
            inner.count_bytes();
            inner.cached_from = inner.cached_from.min(from);
            if inner.last.is_some_and(|l| l.index >= from) {
                inner.last = last;
            }
        }
        // This must wait, because the files still show the removed entries until the truncation is written.
        self.writes.wait(Op::Truncate(last)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut inner = self.inner();
            inner.purged = Some(upto);
            inner.cache = inner.cache.split_off(&(upto.index + 1));
            inner.count_bytes();
            inner.cached_from = inner.cached_from.max(upto.index + 1);
            if inner.last.is_none_or(|last| last.index < upto.index) {
                inner.last = Some(upto);
            }
        }
        self.writes.ask(Op::Purge(upto), Done::Nobody).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Logged;
    use openraft::{EntryPayload, impls::leader_id_std::LeaderId, vote::RaftLeaderId as _};
    use shoal_common::{Timestamp, node::Role};
    use shoal_state::{Command, Proposal};

    fn entry(index: u64, bytes: usize) -> Entry {
        let command = Command::RotateJoinToken { role: Role::Worker, secret: "s".repeat(bytes) };
        let proposal = Proposal { by: None, at: Timestamp(1), request: None, command };
        let term = LeaderId { term: 1, voted_for: 1 }.to_committed();
        Entry { log_id: LogId::new(term, index), payload: EntryPayload::Normal(Logged(Arc::new(proposal))) }
    }

    #[tokio::test]
    async fn one_message_respects_its_limits_but_has_at_least_one_entry() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = crate::suite::open(dir.path()).0;
        let sizes = [3 * BYTES_AT_ONCE, BYTES_AT_ONCE / 2, BYTES_AT_ONCE / 4, BYTES_AT_ONCE, 1];
        log.append((1..).zip(sizes).map(|(index, bytes)| entry(index, bytes)), IOFlushed::noop()).await.unwrap();
        // Read some from the cache and some from the disk.
        log.writes.wait(Op::Truncate(Some(entry(5, 1).log_id))).await.unwrap();
        {
            let mut inner = log.inner();
            inner.cache.retain(|index, _| *index > 3);
            inner.cached_from = 4;
        }
        for (start, sent) in [(1, 1), (2, 3), (4, 1), (5, 1)] {
            let found = log.limited_get_log_entries(start, 6).await.unwrap();
            assert_eq!(found.len(), sent, "from {start}");
            assert_eq!(found[0].log_id.index, start);
        }
    }

    #[test]
    fn the_cache_drops_large_entries_once_they_are_in_a_file() {
        use openraft::entry::RaftEntry as _;
        let (vote, committed, purged, last, cache) = Default::default();
        let mut inner = Inner { vote, committed, purged, last, cache, cached_from: 0, cached_bytes: 0 };
        let large = |index| {
            let entry = Entry::new_blank(LogId::new(LeaderId { term: 1, voted_for: 1 }.to_committed(), index));
            (index, Cached { entry, bytes: CACHED_BYTES / 2 })
        };
        inner.keep((0..6).map(large), |index| index < 2);
        assert_eq!((inner.cached_from, inner.cache.len()), (2, 4));
        inner.keep([large(6)], |_| true);
        assert_eq!((inner.cached_from, inner.cached_bytes), (5, CACHED_BYTES));
    }
}
