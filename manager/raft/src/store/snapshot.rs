//! Snapshots: one file each, written under another name and renamed once it is durable. They are written, sent,
//! received and read in pieces, so that none is ever in memory as a whole beside the state itself.
//!
//! The first [`HEAD_BYTES`] contain magic, format, CRC and length of a head, and the head itself: the snapshot's
//! metadata, length and SHA-256. The encoded state follows.

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shoal_common::Level;
use shoal_state::State;
use std::{
    io::{self, BufReader, BufWriter, Read, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use super::disk::{Disk, Handle};
use crate::{
    codec,
    refusal::damaged,
    seal::Nonce,
    types::{LogId, SnapshotMeta, TypeConfig},
};

pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, Data>;

/// The space for the head, which is enough for hundreds of members.
const HEAD_BYTES: usize = 64 << 10;
const MAGIC: [u8; 8] = *b"SHOALSNP";
/// The format of the head. The state behind it has its own format (`codec.rs`).
const FORMAT: u32 = 1;
const PREFIX: &str = "snapshot-";
/// How much is read or written at once.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// Sync after this many bytes, so that the log's own syncs never wait for all pages of a snapshot.
const SYNC_BYTES: u64 = 4 << 20;
/// Limit for a snapshot from another manager. A state of 5,000 hosts and 50,000 tasks takes about 50 MiB.
pub(crate) const MAX_RECEIVED_BYTES: u64 = 1 << 30;

pub(crate) fn is_snapshot(name: &str) -> bool {
    index_of(name).is_some()
}

fn index_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(PREFIX)?;
    (digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit())).then(|| digits.parse().ok())?
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    meta: SnapshotMeta,
    bytes: u64,
    /// The digest of the state before encryption.
    sha256: [u8; 32],
    /// The nonce of the encryption. `None` if the snapshot is not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nonce: Option<Nonce>,
}

/// The snapshots of one store, of which at most one is current. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Snapshots {
    disk: Disk,
    current: Arc<Mutex<Option<Current>>>,
    /// Numbers the unfinished files.
    written: Arc<AtomicU64>,
    /// Whether another manager is sending a snapshot.
    receiving: Arc<AtomicBool>,
    interrupted: Arc<Mutex<Option<Interrupted>>>,
}

/// What has arrived of a snapshot whose transfer was interrupted. The next transfer continues from there.
#[derive(Debug)]
struct Interrupted {
    sha256: [u8; 32],
    writing: Writing,
}

#[derive(Debug, Clone)]
struct Current {
    name: String,
    meta: SnapshotMeta,
    data: Data,
}

/// The encoded state, in a file that may have been replaced since.
#[derive(Debug, Clone)]
pub(crate) struct Data {
    file: Handle,
    pub(crate) bytes: u64,
    pub(crate) sha256: [u8; 32],
    nonce: Option<Nonce>,
    /// The unfinished file, which is removed when its last user is dropped.
    aside: Option<Arc<Aside>>,
}

#[derive(Debug)]
struct Aside {
    disk: Disk,
    name: String,
    kept: AtomicBool,
}

impl Drop for Aside {
    fn drop(&mut self) {
        if !self.kept.load(Ordering::Relaxed) {
            // If this fails, the file is removed when the store is next opened.
            let _ = self.disk.remove(&self.name);
        }
    }
}

impl Snapshots {
    /// Finds and checks the newest snapshot. Blocks.
    pub(crate) fn open(disk: &Disk) -> io::Result<Self> {
        let mut names: Vec<String> = disk.list()?.into_iter().filter(|name| is_snapshot(name)).collect();
        names.sort();
        let current = names.pop().map(|name| Current::open(disk, name)).transpose()?;
        // The newest one is complete, so the older ones are not needed.
        for name in names {
            disk.remove(&name)?;
        }
        Ok(Self {
            disk: disk.clone(),
            current: Arc::new(Mutex::new(current)),
            written: Arc::default(),
            receiving: Arc::default(),
            interrupted: Arc::default(),
        })
    }

    /// Locks the current snapshot while it is replaced: one may be built while another is installed.
    fn lock_current(&self) -> MutexGuard<'_, Option<Current>> {
        self.current.lock()
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.lock_current().as_ref().and_then(|current| current.meta.last_log_id)
    }

    /// Returns the current snapshot after checking it. Blocks.
    pub(crate) fn current(&self) -> io::Result<Option<(SnapshotMeta, Data)>> {
        let Some(current) = self.lock_current().clone() else { return Ok(None) };
        current.check()?;
        Ok(Some((current.meta, current.data)))
    }

    /// Writes a snapshot of the state and makes it the current one. Blocks.
    pub(crate) fn build(&self, meta: &SnapshotMeta, state: &State) -> io::Result<Data> {
        let mut writing = BufWriter::with_capacity(PIECE_BYTES, self.write()?);
        codec::encode_to(&mut writing, state)?;
        let writing = writing.into_inner().map_err(io::IntoInnerError::into_error)?;
        let data = writing.finish()?;
        self.keep(meta, &data)?;
        Ok(data)
    }

    /// How many bytes an interrupted transfer has left of the snapshot with this digest.
    pub(crate) fn held_of(&self, sha256: [u8; 32]) -> u64 {
        self.interrupted().as_ref().filter(|held| held.sha256 == sha256).map_or(0, |held| held.writing.bytes)
    }

    /// Starts receiving the snapshot with this digest from another manager. `after` is the number of bytes that an
    /// interrupted transfer has already delivered. Only one snapshot can be received at a time.
    pub(crate) fn receive(&self, sha256: [u8; 32], after: u64) -> io::Result<Receiving> {
        if self.receiving.swap(true, Ordering::AcqRel) {
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "another snapshot is being received"));
        }
        let turn = Turn(Arc::clone(&self.receiving));
        let held = self.interrupted().take().filter(|held| held.sha256 == sha256 && held.writing.bytes == after);
        let writing = match held {
            Some(held) => held.writing,
            None if after == 0 => self.write()?,
            None => {
                return Err(io::Error::other(format!(
                    "cannot resume the transfer of the snapshot: its first {after} bytes are no longer here"
                )));
            }
        };
        Ok(Receiving { writing: Some(writing), sha256, interrupted: Arc::clone(&self.interrupted), _turn: turn })
    }

    fn interrupted(&self) -> MutexGuard<'_, Option<Interrupted>> {
        self.interrupted.lock()
    }

    /// Makes this snapshot the current one, durably, and removes the previous one. Blocks.
    pub(crate) fn keep(&self, meta: &SnapshotMeta, data: &Data) -> io::Result<()> {
        let mut held = self.lock_current();
        let before = held.as_ref().and_then(|current| current.meta.last_log_id);
        if held.is_some() && before >= meta.last_log_id {
            // The given snapshot is not newer than the current one. At a start, it is the current one.
            return Ok(());
        }
        // If the file already belongs to a snapshot, here or in another store, it is copied.
        let (data, aside) = match data.aside.as_ref().filter(|aside| !aside.kept.load(Ordering::Relaxed)) {
            Some(aside) => (data.clone(), Arc::clone(aside)),
            None => self.copy(data)?,
        };
        let head = Head { meta: meta.clone(), bytes: data.bytes, sha256: data.sha256, nonce: data.nonce };
        data.file.write_at(&encode_head(&head)?, 0)?;
        if !mutant!(PointerBeforePieces) {
            data.file.sync()?;
        }
        let name = format!("{PREFIX}{:020}", meta.last_log_id.map_or(0, |id| id.index));
        self.disk.rename(&aside.name, &name)?;
        aside.kept.store(true, Ordering::Relaxed);
        let data = Data { aside: None, ..data };
        let replaced = held.replace(Current { name, meta: meta.clone(), data });
        if let Some(replaced) = replaced {
            self.disk.remove(&replaced.name)?;
        }
        drop(self.interrupted().take());
        Ok(())
    }

    fn copy(&self, data: &Data) -> io::Result<(Data, Arc<Aside>)> {
        let mut writing = self.write()?;
        let aside = Arc::clone(&writing.aside);
        io::copy(&mut data.reading(), &mut writing)?;
        let copied = writing.finish()?;
        if copied.sha256 != data.sha256 {
            return Err(damaged("the digest of a snapshot does not match, so it is damaged".to_owned()));
        }
        Ok((copied, aside))
    }

    fn write(&self) -> io::Result<Writing> {
        let nth = self.written.fetch_add(1, Ordering::Relaxed);
        let name = format!("snapshot-{nth}.new");
        let file = self.disk.create(&name)?;
        let aside = Aside { disk: self.disk.clone(), name, kept: AtomicBool::new(false) };
        let nonce = self.disk.key.nonce();
        Ok(Writing { file, bytes: 0, unsynced: 0, sha256: Sha256::new(), nonce, aside: Arc::new(aside) })
    }
}

impl Current {
    fn open(disk: &Disk, name: String) -> io::Result<Self> {
        let file = disk.open(&name)?;
        let head =
            read_head(&file).ok_or_else(|| damaged(format!("the header of the snapshot file {name} is unreadable")))?;
        let data = Data { file, bytes: head.bytes, sha256: head.sha256, nonce: head.nonce, aside: None };
        let current = Self { name, meta: head.meta, data };
        current.check()?;
        Ok(current)
    }

    fn check(&self) -> io::Result<()> {
        if self.data.is_whole()? {
            return Ok(());
        }
        Err(damaged(format!("{}: its digest does not match, so it is damaged", self.name)))
    }
}

impl Data {
    /// The next piece from `at` on, or nothing at the end. Blocks.
    pub(crate) fn piece(&self, at: u64) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.bytes.saturating_sub(at)).unwrap_or(usize::MAX);
        let mut piece = vec![0; left.min(PIECE_BYTES)];
        if self.file.read_at(&mut piece, HEAD_BYTES as u64 + at)? != piece.len() {
            return Err(damaged(format!("a snapshot ends before its {} bytes", self.bytes)));
        }
        self.file.key.stream(self.nonce.as_ref(), at, &mut piece);
        Ok(piece)
    }

    fn is_whole(&self) -> io::Result<bool> {
        let mut reading = self.reading();
        io::copy(&mut reading, &mut io::sink())?;
        Ok(reading.ends_well())
    }

    fn reading(&self) -> Reading<'_> {
        Reading { data: self, at: 0, sha256: Sha256::new() }
    }

    /// The state, after checking its digest. Blocks.
    pub(crate) fn decode(&self) -> io::Result<State> {
        let mut reading = BufReader::with_capacity(PIECE_BYTES, self.reading());
        let state: State = codec::decode_from(&mut reading)?;
        // Read the rest: extra bytes behind the state are damage too.
        let rest = io::copy(&mut reading, &mut io::sink())?;
        if rest > 0 || !reading.into_inner().ends_well() {
            return Err(damaged("the digest of a snapshot does not match, so it is damaged".to_owned()));
        }
        of_known_level(state)
    }
}

/// Writes a state as snapshots contain it.
pub fn write_state(state: &State, mut to: &mut dyn Write) -> io::Result<()> {
    codec::encode_to(&mut to, state)
}

/// Reads what [`write_state`] has written. The caller checks that nothing of it has changed.
pub fn read_state(from: &mut dyn Read) -> io::Result<State> {
    of_known_level(codec::decode_from(from)?)
}

fn of_known_level(state: State) -> io::Result<State> {
    if state.level > Level::KNOWN {
        return Err(codec::newer_needed(&format!("the snapshot is at feature level {}", state.level)));
    }
    Ok(state)
}

struct Reading<'a> {
    data: &'a Data,
    at: u64,
    sha256: Sha256,
}

impl Read for Reading<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.data.bytes - self.at).unwrap_or(usize::MAX);
        let wanted = buffer.len().min(left);
        let read = self.data.file.read_at(&mut buffer[..wanted], HEAD_BYTES as u64 + self.at)?;
        self.data.file.key.stream(self.data.nonce.as_ref(), self.at, &mut buffer[..read]);
        self.sha256.update(&buffer[..read]);
        self.at += read as u64;
        Ok(read)
    }
}

impl Reading<'_> {
    fn ends_well(self) -> bool {
        self.at == self.data.bytes && <[u8; 32]>::from(self.sha256.finalize()) == self.data.sha256
    }
}

/// A snapshot that is being written.
#[derive(Debug)]
pub(crate) struct Writing {
    file: Handle,
    bytes: u64,
    unsynced: u64,
    sha256: Sha256,
    nonce: Option<Nonce>,
    aside: Arc<Aside>,
}

impl Writing {
    fn finish(self) -> io::Result<Data> {
        if !mutant!(PointerBeforePieces) {
            self.file.sync()?;
        }
        let sha256 = self.sha256.finalize().into();
        Ok(Data { file: self.file, bytes: self.bytes, sha256, nonce: self.nonce, aside: Some(self.aside) })
    }
}

impl Write for Writing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut sealed = bytes.to_vec();
        self.file.key.stream(self.nonce.as_ref(), self.bytes, &mut sealed);
        self.file.write_at(&sealed, HEAD_BYTES as u64 + self.bytes)?;
        self.sha256.update(bytes);
        self.bytes += bytes.len() as u64;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync()?;
            self.unsynced = 0;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A snapshot that another manager sends. All calls block.
#[derive(Debug)]
pub(crate) struct Receiving {
    /// The unfinished snapshot. `None` after a failure, and after it is finished.
    writing: Option<Writing>,
    sha256: [u8; 32],
    interrupted: Arc<Mutex<Option<Interrupted>>>,
    _turn: Turn,
}

impl Drop for Receiving {
    fn drop(&mut self) {
        if let Some(writing) = self.writing.take() {
            let held = Interrupted { sha256: self.sha256, writing };
            *self.interrupted.lock() = Some(held);
        }
    }
}

#[derive(Debug)]
struct Turn(Arc<AtomicBool>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Receiving {
    pub(crate) fn push(&mut self, piece: &[u8]) -> io::Result<()> {
        let mut writing = self.take()?;
        if writing.bytes + piece.len() as u64 > MAX_RECEIVED_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("a snapshot of more than {MAX_RECEIVED_BYTES} bytes is refused"),
            ));
        }
        writing.write_all(piece)?;
        self.writing = Some(writing);
        Ok(())
    }

    fn take(&mut self) -> io::Result<Writing> {
        self.writing.take().ok_or_else(|| io::Error::other("the snapshot could not be written"))
    }

    /// The received snapshot, if it is a complete state with the announced digest.
    pub(crate) fn finish(mut self) -> io::Result<Data> {
        let data = self.take()?.finish()?;
        if self.sha256 != data.sha256 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the digest of the received snapshot does not match",
            ));
        }
        // openraft panics on a snapshot that no leader can send, so reject here what does not decode.
        data.decode()?;
        Ok(data)
    }
}

fn encode_head(head: &Head) -> io::Result<Vec<u8>> {
    let body = codec::encode(head)?;
    if 20 + body.len() > HEAD_BYTES {
        return Err(io::Error::other(format!("the header of a snapshot has {} bytes, which is too long", body.len())));
    }
    let mut bytes = Vec::with_capacity(20 + body.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    bytes.extend_from_slice(&u32::try_from(body.len()).map_err(io::Error::other)?.to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

fn read_head(file: &Handle) -> Option<Head> {
    let mut bytes = vec![0; HEAD_BYTES];
    let read = file.read_at(&mut bytes, 0).ok()?;
    let bytes = &bytes[..read];
    let word = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    if bytes.get(..8)? != MAGIC || word(8)? != FORMAT {
        return None;
    }
    let body = bytes.get(20..)?.get(..word(16)? as usize)?;
    (crc32c::crc32c(body) == word(12)?).then(|| codec::decode(body).ok())?
}
