//! The files that hold log, vote and snapshots, behind a trait. Production uses the real ones ([`os::Os`]). The simulation
//! uses model files, which lose any subset of the unsynced writes, tear writes and flip bits.
//!
//! An implementation promises this, and nothing more:
//! - A write is visible to every reader at once. It survives a power cut only after a later [`File::sync`] of that
//!   file returned `Ok`. Without one, any subset of the 512-byte sectors of the writes since the last sync may survive.
//! - A created, renamed or removed name survives a power cut only after a later [`Files::sync_names`] returned `Ok`.
//! - A rename is atomic: after a power cut the name leads to the old file or to the new one, whole.
//! - A failed sync is final for the process ([`Files::failure`]): the kernel reports it once, and then drops the pages
//!   that it could not write (errseq, "fsyncgate").

use futures::future::BoxFuture;
use std::{fmt, io, sync::Arc};

use crate::seal::Key;

pub mod os;

pub use crate::failure::Failure;

/// One directory without subdirectories. All calls block.
pub trait Files: fmt::Debug + Send + Sync + 'static {
    /// The names of the files, in order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file to read and write.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Creates an empty file. An existing file of this name is emptied.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Replaces `to` if it exists. Open handles keep reading the old file.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Open handles keep reading the file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes every creation, rename and removal before it durable.
    fn sync_names(&self) -> io::Result<()>;

    /// The size of the file system, and how much of it can still be written.
    fn space(&self) -> io::Result<Space>;

    /// The first failed sync on this directory. All handles share it for the life of the process.
    fn failure(&self) -> Failure;

    /// Creates the key that encrypts the files, unless there is one. A simulation has none, so that a seed always gives the
    /// same bytes.
    fn create_key(&self) -> io::Result<()> {
        Ok(())
    }

    fn key(&self) -> io::Result<Key> {
        Ok(Key::default())
    }

    /// Runs a job that blocks. Production runs it on another thread, unless the current one may block. A simulation
    /// runs it in place, possibly after a pause.
    fn work(&self, job: Job) -> BoxFuture<'static, ()>;
}

pub type Job = Box<dyn FnOnce() + Send>;

/// An open file. All calls block.
pub trait File: fmt::Debug + Send + Sync + 'static {
    /// Reads up to the buffer's length; fewer bytes only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all bytes, also beyond the end of the file. A gap is filled with zeros.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    fn size(&self) -> io::Result<u64>;

    /// Makes the file at least this long and reserves the space: later writes below this size cannot fail because of a
    /// full disk. New bytes are zero.
    fn allocate(&self, size: u64) -> io::Result<()>;

    /// Makes every write before it durable.
    fn sync(&self) -> io::Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

/// Runs a job that blocks through [`Files::work`], and returns its result.
pub(crate) async fn blocking<T: Send + 'static>(
    files: &Arc<dyn Files>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (tx, rx) = futures::channel::oneshot::channel();
    files
        .work(Box::new(move || {
            // This fails only if nobody waits for the result any more.
            let _ = tx.send(work());
        }))
        .await;
    rx.await.unwrap_or_else(|_| Err(io::Error::other("a disk operation was dropped before it finished")))
}
