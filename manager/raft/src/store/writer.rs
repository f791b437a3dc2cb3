//! The only task that writes log and mark, in the order of the requests.
//!
//! Group commit: all waiting requests are written, and one sync covers them. Callers wait for the disk only where Raft
//! demands it (a vote, a truncation). No caller waits for a purge, a new segment, or the mark of what was acknowledged.

use futures::channel::oneshot;
use openraft::{Instant as _, storage::IOFlushed};
use parking_lot::Mutex;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::mpsc;

use super::{
    disk::Disk,
    mark::{Mark, MarkFile},
    segments::{EntryIndex, Pending, Segments},
};
use crate::{
    rt::{self, Instant},
    types::{LogId, TypeConfig, Vote},
};

/// How many writes may wait. openraft has far fewer at a time.
const WAITING_WRITES: usize = 4096;
/// How much one sync covers at most. An entry never waits for more than this, which takes 160 ms on a disk of 50 MB/s.
const GROUP_BYTES: usize = 8 << 20;
/// How long the mark may lag behind the acknowledged records. Damage to records that the mark does not cover yet looks
/// like a torn write. A shorter delay would cost more syncs.
const MARK_DELAY: Duration = Duration::from_millis(100);

/// The time between attempts to prepare a segment on a full disk.
const SPACE_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) enum Op {
    Append {
        entries: Vec<Pending>,
        last: LogId,
    },
    /// Removes the entries after this one.
    Truncate(Option<LogId>),
    Vote(Vote),
    /// The entries up to this one are in a durable snapshot.
    Purge(LogId),
    /// Ends the writer.
    Close,
}

impl Op {
    fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|e| e.payload.len()).sum(),
            Self::Truncate(_) | Self::Vote(_) | Self::Purge(_) | Self::Close => 0,
        }
    }
}

/// What to notify when a write is durable.
pub(crate) enum Done {
    Raft(IOFlushed<TypeConfig>),
    Caller(oneshot::Sender<io::Result<()>>),
    Nobody,
}

impl Done {
    fn tell(self, done: &io::Result<()>) {
        // An `io::Error` cannot be cloned.
        let done = match done {
            Ok(()) => Ok(()),
            Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
        };
        match self {
            Self::Raft(callback) => callback.io_completed(done),
            // This fails only if the caller no longer waits.
            Self::Caller(caller) => drop(caller.send(done)),
            Self::Nobody => {}
        }
    }
}

struct Asked {
    op: Op,
    done: Done,
}

/// Sends requests to the writer. Clones use the same writer.
#[derive(Debug, Clone)]
pub(crate) struct Writes {
    queue: mpsc::Sender<Asked>,
    /// The committed index bypasses the queue, and is stored with the next write.
    committed: Arc<Mutex<Option<LogId>>>,
    short_of_space: Arc<AtomicBool>,
    busy_since: BusySince,
}

/// When the work on the disk began that is under way.
type BusySince = Arc<Mutex<Option<Instant>>>;

impl std::fmt::Debug for Asked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.op.fmt(f)
    }
}

impl Writes {
    pub(crate) async fn ask(&self, op: Op, done: Done) -> io::Result<()> {
        self.queue.send(Asked { op, done }).await.map_err(|_| ended())
    }

    /// Like [`Self::ask`], but returns when the write is durable.
    pub(crate) async fn wait(&self, op: Op) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.ask(op, Done::Caller(tx)).await?;
        rx.await.unwrap_or_else(|_| Err(ended()))
    }

    pub(crate) fn short_of_space(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.short_of_space)
    }

    pub(crate) fn busy_for(&self) -> Duration {
        self.busy_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Records the committed index lazily. If it is lost, the member starts from an older value and learns the newer
    /// one from the leader.
    pub(crate) fn committed(&self, committed: Option<LogId>) {
        *self.committed.lock() = committed;
    }
}

fn ended() -> io::Error {
    io::Error::other("the task that writes the log has ended")
}

#[derive(Debug)]
pub(crate) struct Writer {
    mark: MarkFile,
    log: Segments,
    /// Whether the segments before the mark's `kept_from` can be removed.
    purge: bool,
    /// The next segment could not be prepared, most likely because the disk is full. The current one still has room,
    /// which is the reserve: enough to hand leadership over.
    short_of_space: Arc<AtomicBool>,
    busy_since: BusySince,
}

impl Writer {
    pub(super) fn new(mark: MarkFile, log: Segments, is_short_of_space: bool) -> Self {
        Self { mark, log, purge: false, short_of_space: Arc::new(is_short_of_space.into()), busy_since: Arc::default() }
    }

    pub(crate) fn mark(&self) -> &Mark {
        &self.mark.mark
    }

    pub(crate) fn positions(&self) -> EntryIndex {
        self.log.positions()
    }

    /// The task ends when the last of the [`Writes`] is dropped. It has its own thread, because each write needs the disk.
    pub(crate) fn start(self, disk: Disk) -> io::Result<Writes> {
        let (queue, asked) = mpsc::channel(WAITING_WRITES);
        let committed = Arc::default();
        let (short_of_space, busy_since) = (Arc::clone(&self.short_of_space), Arc::clone(&self.busy_since));
        let writes = Writes { queue, committed: Arc::clone(&committed), short_of_space, busy_since };
        // The task ends with the queue, and so with the log store. Waiting callers then get an error.
        rt::spawn_apart("log", run(self, disk, asked, committed))?;
        Ok(writes)
    }

    /// Everything is durable when this returns. After an error, nothing may be written any more.
    pub(super) fn write(&mut self, ops: Vec<Op>, committed: Option<LogId>) -> io::Result<()> {
        let mut voted = false;
        for op in ops {
            let mark = &mut self.mark.mark;
            match op {
                Op::Append { entries, last } => {
                    self.log.append(&entries, mark.purged.map(|p| p.index + 1))?;
                    mark.acked = Some(last);
                }
                Op::Truncate(last) => {
                    self.log.truncate(last.map_or(0, |l| l.index + 1))?;
                    mark.acked = last;
                }
                Op::Vote(vote) => {
                    mark.vote = Some(vote);
                    voted = true;
                }
                Op::Purge(upto) => {
                    mark.purged = Some(upto);
                    mark.kept_from = self.log.needed_from(upto.index + 1);
                    self.purge = true;
                    self.log.forget_before(upto.index + 1);
                    if mark.acked.is_none_or(|acked| acked.index < upto.index) {
                        // An installed snapshot reaches beyond the end of the log, so the log will have a gap. Only the
                        // mark explains the gap, so write it durably now.
                        mark.acked = Some(upto);
                        self.log.sync()?;
                        self.mark.mark.acked_seq = self.log.synced();
                        self.mark.keep()?;
                    }
                }
                Op::Close => {}
            }
        }
        self.log.sync()?;
        // The mark is never ahead of the log.
        let mark = &mut self.mark.mark;
        mark.acked_seq = self.log.synced();
        if committed.is_some_and(|c| mark.acked.is_some_and(|acked| c.index <= acked.index)) {
            mark.committed = committed;
        }
        if voted && !mutant!(VoteUnsynced) { self.mark.keep() } else { self.mark.write() }
    }

    /// Work that no caller waits for.
    pub(super) fn tidy(&mut self) -> io::Result<()> {
        self.mark.sync()?;
        if std::mem::take(&mut self.purge) {
            let kept_from = self.mark.mark.kept_from;
            self.log.purge(kept_from)?;
        }
        match self.log.prepare() {
            Ok(()) => self.short_of_space.store(false, Ordering::Relaxed),
            Err(error) => {
                if !self.short_of_space.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "cannot reserve space for more of the log");
                }
            }
        }
        Ok(())
    }
}

async fn run(mut writer: Writer, disk: Disk, mut asked: mpsc::Receiver<Asked>, committed: Arc<Mutex<Option<LogId>>>) {
    let mut tidied = Instant::now();
    let mut tidy = true;
    let mut open = true;
    while open {
        let short = writer.short_of_space.load(Ordering::Relaxed);
        let first = if tidy || short {
            match rt::timeout(if tidy { MARK_DELAY } else { SPACE_PAUSE }, asked.recv()).await {
                Ok(first) => {
                    open = first.is_some();
                    first
                }
                Err(_) => None,
            }
        } else {
            let first = asked.recv().await;
            open = first.is_some();
            first
        };
        let mut ops = Vec::new();
        let mut waiting = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while let Some(Asked { op, done }) = next {
            bytes += op.bytes();
            ops.push(op);
            waiting.push(done);
            next = if bytes < GROUP_BYTES { asked.try_recv().ok() } else { None };
        }
        let wrote = !ops.is_empty();
        let closes = ops.iter().any(|op| matches!(op, Op::Close));
        if mutant!(CallbackBeforeSync) {
            waiting.drain(..).for_each(|who| who.tell(&Ok(())));
        }
        let known = *committed.lock();
        let (back, done) =
            work(&disk, writer, move |writer| if wrote { writer.write(ops, known) } else { Ok(()) }).await;
        for who in waiting {
            who.tell(&done);
        }
        if closes {
            return;
        }
        tidy |= wrote;
        let due = (tidy || short) && (!wrote || Instant::now() >= tidied + MARK_DELAY);
        writer = match (back, done) {
            (Some(writer), Ok(())) if due => {
                tidied = Instant::now();
                tidy = false;
                match work(&disk, writer, Writer::tidy).await {
                    (Some(writer), Ok(())) => writer,
                    (_, Err(error)) => return refuse_all(asked, &error).await,
                    (None, Ok(())) => return,
                }
            }
            (Some(writer), Ok(())) => writer,
            (_, Err(error)) => return refuse_all(asked, &error).await,
            (None, Ok(())) => return,
        };
    }
}

/// Runs `f` on the writer, and returns the writer unless `f` panicked.
async fn work(
    disk: &Disk,
    mut writer: Writer,
    f: impl FnOnce(&mut Writer) -> io::Result<()> + Send + 'static,
) -> (Option<Writer>, io::Result<()>) {
    let done = disk.blocking(move || {
        *writer.busy_since.lock() = Some(Instant::now());
        let done = f(&mut writer);
        *writer.busy_since.lock() = None;
        Ok((writer, done))
    });
    match done.await {
        Ok((writer, done)) => (Some(writer), done),
        Err(panicked) => (None, Err(panicked)),
    }
}

/// After a failed write the content of the disk is unknown, so nothing more is written.
async fn refuse_all(mut asked: mpsc::Receiver<Asked>, error: &io::Error) {
    tracing::error!(%error, "the log cannot be written: this manager ends");
    while let Some(Asked { done, .. }) = asked.recv().await {
        done.tell(&Err(io::Error::new(error.kind(), format!("an earlier write to the log has failed: {error}"))));
    }
}
