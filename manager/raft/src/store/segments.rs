//! The log as a series of files ("segments") of the same size, whose space is allocated in advance.
//!
//! Only zeros are ever overwritten; a truncation is a record too. A segment gets its name only when its head and all
//! records of the previous segment are durable. So an unreadable record is damage if it was acknowledged or is before
//! the last segment. Otherwise it is the torn end of a write that was never acknowledged.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, io, sync::Arc};

use super::{
    disk::{Disk, Handle},
    record::{self, Found, HEAD_BYTES, Head, Kind, SEGMENT_HEAD_BYTES},
};
use crate::refusal::{behind, damaged};

/// The size of a segment: small enough for a disk of 16 MiB, large enough that new segments are rare. In tests they are
/// frequent.
pub(crate) const SEGMENT_BYTES: u64 = if cfg!(any(test, feature = "sim")) { 64 << 10 } else { 4 << 20 };
/// A segment in preparation. It contains no data, so its content after a crash does not matter.
const SPARE: &str = "spare.new";
const PREFIX: &str = "log-";
/// How much is written at once when a segment is prepared.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

fn name(first_seq: u64) -> String {
    format!("{PREFIX}{first_seq:020}")
}

fn first_seq(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(PREFIX)?;
    (digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit())).then(|| digits.parse().ok())?
}

pub(super) fn is_segment(name: &str) -> bool {
    first_seq(name).is_some()
}

/// The position of each entry, for readers. Clones share the data.
#[derive(Debug, Clone, Default)]
pub(crate) struct EntryIndex(Arc<Mutex<BTreeMap<u64, EntryPosition>>>);

#[derive(Debug, Clone)]
struct EntryPosition {
    file: Handle,
    offset: u64,
    /// The size of the payload, as it is in the file.
    bytes: usize,
    seq: u64,
    term: u64,
}

impl EntryIndex {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, EntryPosition>> {
        self.0.lock()
    }

    /// Reads and checks the payloads of the entries `from..to`. A missing entry is damage. Blocks.
    pub(crate) fn read(&self, from: u64, to: u64) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let positions: Vec<(u64, EntryPosition)> = self.lock().range(from..to).map(|(i, p)| (*i, p.clone())).collect();
        if positions.len() as u64 != to.saturating_sub(from) {
            let found: Vec<u64> = positions.iter().map(|(index, _)| *index).collect();
            return Err(damaged(format!(
                "the log has {} of the entries {from} to {} ({:?} to {:?})",
                found.len(),
                to.saturating_sub(1),
                found.first(),
                found.last(),
            )));
        }
        positions.into_iter().map(|(index, position)| Ok((index, position.read(index)?))).collect()
    }

    /// The first of the entries `from..to` that begins more than `bytes` after `from`, or else `to`.
    pub(crate) fn end_within(&self, from: u64, to: u64, bytes: usize) -> u64 {
        let mut before = 0;
        let is_beyond = |(_, position): &(&u64, &EntryPosition)| {
            let start = before;
            before += position.bytes;
            start > bytes
        };
        self.lock().range(from..to.max(from)).find(is_beyond).map_or(to, |(index, _)| *index)
    }

    /// Whether the entry is in a file. It may not be durable yet.
    pub(crate) fn has(&self, index: u64) -> bool {
        self.lock().contains_key(&index)
    }

    /// The first and the last index in the log.
    pub(crate) fn bounds(&self) -> Option<(u64, u64)> {
        let positions = self.lock();
        Some((*positions.first_key_value()?.0, *positions.last_key_value()?.0))
    }
}

impl EntryPosition {
    fn read(&self, index: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; record::size(self.bytes)];
        let read = self.file.read_at(&mut bytes, self.offset)?;
        bytes.truncate(read);
        match record::read(&bytes) {
            Found::Record { head, payload, .. }
                if head.seq == self.seq
                    && head.index == index
                    && head.term == self.term
                    && payload.len() == self.bytes =>
            {
                self.file.key.open(payload)
            }
            Found::Record { .. } | Found::Nothing | Found::Unreadable => {
                Err(damaged(format!("entry {index} of the log is unreadable")))
            }
        }
    }
}

#[derive(Debug)]
struct Segment {
    first_seq: u64,
    file: Handle,
    /// All entries in the segment have lower indexes, including entries that were truncated.
    end: u64,
}

/// What the mark says about the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MarkedRange {
    /// The number of the last record that was acknowledged.
    pub(crate) acked: u64,
    /// The first record of the oldest segment that must be there.
    pub(crate) kept_from: u64,
    /// The first entry that must be in the log, if a snapshot contains the earlier ones.
    pub(crate) first: Option<u64>,
}

/// An entry that is to be appended.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) payload: Vec<u8>,
}

/// The only writer of the log.
#[derive(Debug)]
pub(crate) struct Segments {
    disk: Disk,
    incarnation: String,
    /// Oldest first, never empty. Records go to the last one.
    segments: Vec<Segment>,
    /// The offset of the next record.
    offset: u64,
    /// The number of the last record.
    seq: u64,
    /// The index of the next entry; `None` if any index may be the first.
    next: Option<u64>,
    /// All records up to this number are durable.
    synced: u64,
    /// A prepared segment.
    spare: Option<Handle>,
    positions: EntryIndex,
    /// Appended records that are not written yet.
    buffer: Vec<u8>,
}

impl Segments {
    /// Creates the first segment of a new store.
    pub(super) fn create(disk: &Disk, incarnation: &str) -> io::Result<()> {
        let file = prepare(disk)?;
        begin(disk, &file, 1, incarnation)
    }

    /// Reads and checks the whole log.
    pub(super) fn open(disk: &Disk, incarnation: &str, known: MarkedRange) -> io::Result<Self> {
        let MarkedRange { acked, kept_from, first: first_index } = known;
        let (old, mut first): (Vec<u64>, Vec<u64>) =
            disk.list()?.iter().filter_map(|name| first_seq(name)).partition(|seq| *seq < kept_from);
        first.sort_unstable();
        let Some((oldest, newest)) = first.first().copied().zip(first.last().copied()) else {
            return Err(behind("the log has no file".to_owned()));
        };
        if oldest != kept_from {
            return Err(damaged(format!("the file {} of the log is missing", name(kept_from))));
        }
        // A purge was interrupted. A snapshot contains all entries of these segments.
        for seq in old {
            disk.remove(&name(seq))?;
        }
        let mut log = Self {
            disk: disk.clone(),
            incarnation: incarnation.to_owned(),
            segments: Vec::new(),
            offset: 0,
            seq: oldest.saturating_sub(1),
            next: None,
            synced: 0,
            spare: None,
            positions: EntryIndex::default(),
            buffer: Vec::new(),
        };
        for number in first {
            log.read_segment(number, number == newest, acked)?;
        }
        if log.seq < acked && !mutant!(ShorterAccepted | LogReversion) {
            return Err(behind(format!(
                "the log ends at record {}, but this manager has acknowledged record {acked}",
                log.seq
            )));
        }
        log.synced = log.seq;
        if let Some(first_index) = first_index {
            log.forget_before(first_index);
            if let Some((first, _)) = log.positions.bounds()
                && first != first_index
            {
                return Err(damaged(format!("the log begins with entry {first}: expected entry {first_index}")));
            }
        }
        Ok(log)
    }

    fn read_segment(&mut self, number: u64, newest: bool, acked: u64) -> io::Result<()> {
        let name = name(number);
        let file = self.disk.open(&name)?;
        let bytes = file.read_all()?;
        let damaged = |why: String| damaged(format!("{name}: {why}"));
        if !record::is_segment(&bytes, number, &self.incarnation) {
            return Err(damaged("its header is damaged, or belongs to another log file or another store".to_owned()));
        }
        if number != self.seq + 1 {
            return Err(damaged(format!("the records {} to {} before it are missing", self.seq + 1, number - 1)));
        }
        let mut end = 0;
        let mut at = SEGMENT_HEAD_BYTES;
        loop {
            let rest = bytes.get(at..).unwrap_or_default();
            let (head, payload, size) = match record::read(rest) {
                Found::Record { head, payload, bytes } if head.seq == self.seq + 1 => (head, payload.len(), bytes),
                Found::Nothing if rest.chunks(ZEROS.len()).all(|c| *c == ZEROS[..c.len()]) => break,
                Found::Record { .. } | Found::Nothing | Found::Unreadable => {
                    let lost = self.seq + 1;
                    let accepted = mutant!(ShorterAccepted | LogReversion);
                    if !accepted && (!newest || acked >= lost || record::says_durable(rest, lost)) {
                        return Err(damaged(format!(
                            "record {lost}, at byte {at}, is unreadable, and it was acknowledged"
                        )));
                    }
                    tracing::warn!(
                        file = name,
                        at,
                        "removed the end of the log, a torn write that was never acknowledged"
                    );
                    zero(&file, at as u64, bytes.len() as u64)?;
                    break;
                }
            };
            match head.kind {
                Kind::Entry => {
                    if let Some(next) = self.next.filter(|next| head.index != *next) {
                        return Err(damaged(format!(
                            "the log is out of order: found entry {}, expected entry {next}",
                            head.index
                        )));
                    }
                    let Some(next) = head.index.checked_add(1) else {
                        return Err(damaged(format!("no entry can have the index {}", head.index)));
                    };
                    self.next = Some(next);
                    end = end.max(next);
                    let position = EntryPosition {
                        file: file.clone(),
                        offset: at as u64,
                        bytes: payload,
                        seq: head.seq,
                        term: head.term,
                    };
                    self.positions.lock().insert(head.index, position);
                }
                Kind::Truncation => {
                    self.next = Some(head.index);
                    self.positions.lock().split_off(&head.index);
                }
            }
            self.seq = head.seq;
            at += size;
        }
        if newest && let Some(read) = bytes.get(..at) {
            // Write the records again and sync: they may be only in the page cache. After a failed sync the kernel
            // marks the pages as clean, and a new process would report entries that a power cut then removes.
            file.write_at(read, 0)?;
            file.sync()?;
        }
        self.offset = at as u64;
        self.segments.push(Segment { first_seq: number, file, end });
        Ok(())
    }

    pub(crate) fn positions(&self) -> EntryIndex {
        self.positions.clone()
    }

    /// The number of the last durable record.
    pub(super) fn synced(&self) -> u64 {
        self.synced
    }

    /// `first` is the first entry that must be in the log, if a snapshot contains the earlier ones. An installed
    /// snapshot may reach beyond the end of the log, which then continues behind the snapshot.
    pub(super) fn append(&mut self, entries: &[Pending], first: Option<u64>) -> io::Result<()> {
        let mut written = Vec::with_capacity(entries.len());
        for entry in entries {
            if let Some(next) = self.next.or(first)
                && entry.index != next
            {
                if first != Some(entry.index) || next > entry.index {
                    return Err(io::Error::other(format!(
                        "cannot append entry {} to the log: expected entry {next}",
                        entry.index
                    )));
                }
                self.record(Kind::Truncation, entry.index, 0, &[])?;
            }
            self.next = Some(entry.index + 1);
            let payload = self.disk.key.seal(&entry.payload)?;
            let offset = self.record(Kind::Entry, entry.index, entry.term, &payload)?;
            let active = self.active()?;
            active.end = active.end.max(entry.index + 1);
            let file = active.file.clone();
            let position = EntryPosition { file, offset, bytes: payload.len(), seq: self.seq, term: entry.term };
            written.push((entry.index, position));
        }
        self.write()?;
        // Publish the positions only after the write, or readers would find zeros.
        self.positions.lock().extend(written);
        Ok(())
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) -> io::Result<()> {
        self.record(Kind::Truncation, index, 0, &[])?;
        self.next = Some(index);
        self.positions.lock().split_off(&index);
        self.write()
    }

    /// Makes all appended records durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.synced < self.seq {
            self.active()?.file.sync()?;
            self.synced = self.seq;
        }
        Ok(())
    }

    /// The first record of the oldest segment that is still needed when a snapshot contains the entries before `first`.
    pub(super) fn needed_from(&self, first: u64) -> u64 {
        let needed = self.segments.iter().find(|s| s.end > first).or(self.segments.last());
        needed.map_or(1, |s| s.first_seq)
    }

    /// Removes the segments before `kept_from`. The mark with this `kept_from` must be durable.
    pub(super) fn purge(&mut self, kept_from: u64) -> io::Result<()> {
        while self.segments.first().is_some_and(|s| s.first_seq < kept_from) {
            self.disk.remove(&name(self.segments[0].first_seq))?;
            self.segments.remove(0);
        }
        Ok(())
    }

    pub(super) fn forget_before(&self, first: u64) {
        let mut positions = self.positions.lock();
        *positions = positions.split_off(&first);
    }

    /// Prepares the next segment if there is none yet.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        if self.spare.is_none() {
            self.spare = Some(prepare(&self.disk)?);
        }
        Ok(())
    }

    /// Whether a good part of the current segment is left.
    pub(super) fn has_reserve(&self) -> bool {
        SEGMENT_BYTES.saturating_sub(self.offset) >= SEGMENT_BYTES / 16
    }

    fn active(&mut self) -> io::Result<&mut Segment> {
        self.segments.last_mut().ok_or_else(|| io::Error::other("the managers' log has no open file to write to"))
    }

    /// Adds a record to the buffer, and returns its future offset.
    fn record(&mut self, kind: Kind, index: u64, term: u64, payload: &[u8]) -> io::Result<u64> {
        let room = SEGMENT_BYTES.saturating_sub(self.offset + self.buffer.len() as u64);
        if (record::size(payload.len()) as u64) > room {
            self.write()?;
            if self.offset > SEGMENT_HEAD_BYTES as u64 {
                self.rotate()?;
            }
        }
        let offset = self.offset + self.buffer.len() as u64;
        let head = Head { seq: self.seq + 1, synced: self.synced, index, term, kind };
        record::write(&mut self.buffer, head, payload)?;
        self.seq += 1;
        Ok(offset)
    }

    fn write(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let (bytes, offset) = (std::mem::take(&mut self.buffer), self.offset);
            self.active()?.file.write_at(&bytes, offset)?;
            self.offset += bytes.len() as u64;
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.sync()?;
        let file = match self.spare.take() {
            Some(file) => file,
            None => prepare(&self.disk)?,
        };
        begin(&self.disk, &file, self.seq + 1, &self.incarnation)?;
        self.segments.push(Segment { first_seq: self.seq + 1, file, end: 0 });
        self.offset = SEGMENT_HEAD_BYTES as u64;
        Ok(())
    }
}

/// Creates a file of zeros that are really on the disk. Records written over them need no new block and no new file
/// size, so their sync does not wait for the journal. If the disk is full, it already fails here.
fn prepare(disk: &Disk) -> io::Result<Handle> {
    let file = disk.create(SPARE)?;
    file.allocate(SEGMENT_BYTES)?;
    zero(&file, 0, SEGMENT_BYTES)?;
    Ok(file)
}

fn zero(file: &Handle, mut from: u64, to: u64) -> io::Result<()> {
    while from < to {
        let bytes = ZEROS.len().min(usize::try_from(to - from).unwrap_or(usize::MAX));
        file.write_at(&ZEROS[..bytes], from)?;
        from += bytes as u64;
    }
    file.sync()
}

/// Turns the spare file into the segment that begins with this record.
fn begin(disk: &Disk, file: &Handle, first_seq: u64, incarnation: &str) -> io::Result<()> {
    file.write_at(&record::segment_head(first_seq, incarnation)?, 0)?;
    file.sync()?;
    disk.rename(SPARE, &name(first_seq))
}

const _: () = assert!(SEGMENT_HEAD_BYTES.is_multiple_of(8) && HEAD_BYTES.is_multiple_of(8));
