//! Keeps blocks of answers on the disk until their clients take them.
//!
//! The proxy cannot open files, so all answers share one. It has no name, and so ends with the process. One thread does all
//! reads and writes, so that a slow disk stops no other request.

use crc32c::crc32c;
use rustix::fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate, fstatfs};
use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{Limits, budget::Holder};

pub(crate) const BLOCK_BYTES: usize = 64 << 10;
/// The most that all answers have together: 2 GiB.
const MAX_BLOCKS: u64 = 32 << 10;
/// They also have at most this part of the space that would else be free.
const FREE_SHARE: u64 = 4;
/// How many writes may wait for the disk.
const MAX_WRITES: usize = 16;
/// Unwritten pages count against the proxy's memory limit, so the file is synced after 8 MiB.
const SYNC_BLOCKS: u64 = 128;
/// Cached pages count against that limit too. The kernel cannot free them while it receives a packet, so at the limit it may
/// drop packets. The cache is therefore emptied when it may have reached this part of the limit.
const CACHE_SHARE: u64 = 16;
/// Giving space back may take milliseconds. So it waits for such a pause in the jobs, and then frees at most 8 MiB.
const PUNCH_AFTER: Duration = Duration::from_millis(20);
const PUNCH_BYTES: u64 = 8 << 20;

/// Creates the file in this directory.
pub fn open(dir: &Path) -> io::Result<File> {
    let file = rustix::fs::open(dir, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?;
    // TMPFS_MAGIC of statfs(2).
    if fstatfs(&file)?.f_type == 0x0102_1994 {
        return Err(io::Error::other(format!("{} is in memory", dir.display())));
    }
    Ok(file.into())
}

#[derive(Debug, Clone)]
pub struct Spool {
    jobs: mpsc::Sender<Job>,
    writes: Arc<Semaphore>,
}

/// [`BLOCK_BYTES`] of the file. Dropping it frees them.
#[derive(Debug)]
pub(crate) struct Block {
    offset: u64,
    /// A page that the disk has failed to write reads as zeros later, without an error.
    checksum: u32,
    holder: Holder,
    jobs: mpsc::Sender<Job>,
}

pub(crate) type Read = oneshot::Receiver<io::Result<Vec<u8>>>;

#[derive(Debug)]
enum Job {
    Write { bytes: Vec<u8>, holder: Holder, done: oneshot::Sender<Block>, _permit: OwnedSemaphorePermit },
    Read { offset: u64, checksum: u32, done: oneshot::Sender<io::Result<Vec<u8>>> },
    Free { offset: u64, holder: Holder },
}

impl Spool {
    /// Starts the thread, which runs until the process ends.
    pub fn start(file: File, limits: Limits) -> io::Result<Self> {
        #[allow(clippy::disallowed_methods, reason = "MAX_WRITES and MAX_BLOCKS limit it, and a drop must not wait")]
        let (jobs, queue) = mpsc::channel();
        let disk = Disk::new(file, jobs.clone(), limits.memory_bytes / CACHE_SHARE);
        thread::Builder::new().name("spool".to_owned()).spawn(move || disk.serve(&queue))?;
        Ok(Self { jobs, writes: Arc::new(Semaphore::new(MAX_WRITES)) })
    }

    /// Stores one more block for this visitor. `None` if there is no room for it, or the disk fails.
    pub(crate) async fn write(&self, holder: Holder, bytes: impl FnOnce() -> Option<Vec<u8>>) -> Option<Block> {
        let (permit, (done, block)) = (Arc::clone(&self.writes).acquire_owned().await.ok()?, oneshot::channel());
        self.jobs.send(Job::Write { bytes: bytes()?, holder, done, _permit: permit }).ok()?;
        block.await.ok()
    }
}

impl Block {
    pub(crate) fn read(self) -> Read {
        let (done, read) = oneshot::channel();
        let _ = self.jobs.send(Job::Read { offset: self.offset, checksum: self.checksum, done });
        read
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let _ = self.jobs.send(Job::Free { offset: self.offset, holder: self.holder });
    }
}

struct Disk {
    file: File,
    jobs: mpsc::Sender<Job>,
    /// The offsets of the free blocks that still take space, and of those that do not.
    freed: BTreeSet<u64>,
    holes: BTreeSet<u64>,
    /// How many blocks each visitor has.
    held: HashMap<Holder, u64>,
    used: u64,
    written: u64,
    /// What was read and written since the cache was last emptied.
    cached_bytes: u64,
    cache_max_bytes: u64,
}

impl Disk {
    fn new(file: File, jobs: mpsc::Sender<Job>, cache_max_bytes: u64) -> Self {
        let (freed, holes, held) = Default::default();
        Self { file, jobs, freed, holes, held, used: 0, written: 0, cached_bytes: 0, cache_max_bytes }
    }

    fn serve(mut self, queue: &mpsc::Receiver<Job>) {
        loop {
            match queue.recv_timeout(if self.freed.is_empty() { Duration::MAX } else { PUNCH_AFTER }) {
                Ok(job) => self.run(job),
                Err(_) => self.punch_hole(),
            }
        }
    }

    fn punch_hole(&mut self) {
        let Some(&start) = self.freed.first() else { return };
        let mut end = start;
        while end - start < PUNCH_BYTES && self.freed.remove(&end) {
            self.holes.insert(end);
            end += BLOCK_BYTES as u64;
        }
        // Without a hole, the space is still used again.
        let _ = fallocate(&self.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, start, end - start);
    }

    fn count_cached_block(&mut self) {
        self.cached_bytes += BLOCK_BYTES as u64;
        if self.cached_bytes >= self.cache_max_bytes {
            self.cached_bytes = 0;
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
    }

    fn run(&mut self, job: Job) {
        match job {
            Job::Write { bytes, holder, done, _permit } => {
                if let Some(block) = (!done.is_closed()).then(|| self.write(&bytes, holder)).flatten() {
                    drop(done.send(block));
                }
            }
            Job::Read { offset, checksum, done } => {
                let mut bytes = vec![0; BLOCK_BYTES];
                let read = self.file.read_exact_at(&mut bytes, offset);
                let whole = Some(bytes).filter(|bytes| crc32c(bytes) == checksum);
                drop(done.send(
                    read.and_then(|()| whole.ok_or_else(|| io::Error::other("the proxy's disk has lost a part"))),
                ));
                self.count_cached_block();
            }
            Job::Free { offset, holder } => {
                if let Some(held) = self.held.remove(&holder).filter(|held| *held > 1) {
                    self.held.insert(holder, held - 1);
                }
                self.freed.insert(offset);
                self.used -= 1;
            }
        }
    }

    fn write(&mut self, bytes: &[u8], holder: Holder) -> Option<Block> {
        let disk = fstatfs(&self.file).ok()?;
        let available = disk.f_bavail.saturating_mul(disk.f_frsize.unsigned_abs()) / BLOCK_BYTES as u64;
        let held = self.held.get(&holder).copied().unwrap_or(0);
        if !has_room(held, self.used, available + self.freed.len() as u64) {
            return None;
        }
        let offset =
            self.freed.pop_first().or_else(|| self.holes.pop_first()).unwrap_or(self.used * BLOCK_BYTES as u64);
        let block = Block { offset, checksum: crc32c(bytes), holder, jobs: self.jobs.clone() };
        self.held.insert(holder, held + 1);
        (self.used, self.written) = (self.used + 1, self.written + 1);
        self.file.write_all_at(bytes, block.offset).ok()?;
        if self.written.is_multiple_of(SYNC_BLOCKS) {
            self.file.sync_data().ok()?;
        }
        self.count_cached_block();
        Some(block)
    }
}

/// A visitor leaves as many blocks to others as it holds itself. `available` are those that the disk has free.
fn has_room(held: u64, used: u64, available: u64) -> bool {
    used + held < MAX_BLOCKS.min((available + used) / FREE_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the queue gets three jobs")]
    fn blocks_count_for_their_visitor_and_their_space_is_given_back_in_one_piece() {
        let (jobs, queue) = mpsc::channel();
        let (mut disk, holder) = (Disk::new(tempfile::tempfile().unwrap(), jobs, u64::MAX), Holder::of(None));
        let space = |disk: &Disk| std::os::unix::fs::MetadataExt::blocks(&disk.file.metadata().unwrap());
        let blocks = [1, 2, 3].map(|byte| disk.write(&vec![byte; BLOCK_BYTES], holder).unwrap());
        assert_eq!(disk.held[&holder], 3);
        drop(blocks);
        queue.try_iter().for_each(|job| disk.run(job));
        assert!(disk.held.is_empty() && space(&disk) > 0);
        disk.punch_hole();
        assert!(space(&disk) * 512 < BLOCK_BYTES as u64);
    }

    #[test]
    fn each_visitor_takes_half_of_the_room_and_all_leave_most_of_a_small_disk() {
        for (disk, expected) in [(1 << 30, [16_384, 8192, 4096]), (64, [8, 4, 2]), (3, [0; 3])] {
            let mut used = 0;
            let taken = [(); 3].map(|()| {
                let held = (0..MAX_BLOCKS).find(|held| !has_room(*held, used + held, disk - used - held)).unwrap();
                used += held;
                held
            });
            assert_eq!(taken, expected);
        }
    }
}
