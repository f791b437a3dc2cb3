//! A layer that is being downloaded. It is stored in an unnamed file, and hashed as it arrives.

use bytes::Bytes;
use shoal_rt::{Hasher, chunks::CHUNK_BYTES};
use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{Error, error::blocking, layer::bounds::check_disk};

/// The downloaded part of a blob. A cancelled call leaves it consistent, so another pull can resume it.
#[derive(Debug)]
pub(crate) struct Spool {
    file: Arc<File>,
    /// The directory of the file, for error messages.
    dir: PathBuf,
    /// The hash of the bytes in the file.
    sha256: Hasher,
    written: u64,
    batch: Vec<u8>,
    /// Publishes [`Self::len`] for progress reports.
    meter: Arc<AtomicU64>,
}

impl Spool {
    pub(crate) fn new(dir: &Path) -> Result<Self, Error> {
        let file = Arc::new(tempfile::tempfile_in(dir).map_err(Error::file("create a file in", dir))?);
        Ok(Self {
            file,
            dir: dir.to_owned(),
            sha256: Hasher::default(),
            written: 0,
            batch: vec![],
            meter: Arc::default(),
        })
    }

    pub(crate) fn report_to(&mut self, meter: Arc<AtomicU64>) {
        meter.store(self.len(), Ordering::Relaxed);
        self.meter = meter;
    }

    pub(crate) fn len(&self) -> u64 {
        self.written + self.batch.len() as u64
    }

    pub(crate) async fn append(&mut self, piece: &Bytes) -> Result<(), Error> {
        self.batch.extend_from_slice(piece);
        self.meter.store(self.len(), Ordering::Relaxed);
        if self.batch.len() >= CHUNK_BYTES { self.write().await } else { Ok(()) }
    }

    /// The digest of all that was appended.
    pub(super) async fn digest(&mut self) -> Result<String, Error> {
        self.write().await?;
        Ok(self.sha256.clone().finish().to_string())
    }

    /// Discards the content. It creates a new file, because a write of a cancelled call may still reach the old one.
    pub(super) fn clear(&mut self) -> Result<(), Error> {
        let meter = Arc::clone(&self.meter);
        *self = Self::new(&self.dir)?;
        self.report_to(meter);
        Ok(())
    }

    /// Returns the file, positioned at its start.
    pub(crate) fn into_file(self) -> Arc<File> {
        self.file
    }

    /// Writes what was appended to the file.
    pub(crate) async fn write(&mut self) -> Result<(), Error> {
        let (file, dir, at, mut sha256) = (Arc::clone(&self.file), self.dir.clone(), self.written, self.sha256.clone());
        let mut batch = std::mem::take(&mut self.batch);
        let write = blocking("write a layer", move || {
            let written = check_disk(&dir).and_then(|()| file.write_all_at(&batch, at));
            written.map_err(Error::file("write a layer in", dir))?;
            sha256.update(&batch);
            let end = at + batch.len() as u64;
            batch.clear();
            Ok((sha256, end, batch))
        });
        (self.sha256, self.written, self.batch) = write.await?;
        Ok(())
    }
}
