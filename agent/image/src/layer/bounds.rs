//! Limits how much an archive may unpack onto this host's disk, which also holds the managers' log. A small file can
//! unpack to thousands of times its size.

use std::{
    cell::Cell,
    io::{self, Read},
    path::{Path, PathBuf},
    rc::Rc,
};

use crate::files::space::Space;

/// The limit of the uncompressed size of one archive. The largest layers in use contain machine learning models of tens
/// of GiB.
const UNPACKED_MAX_BYTES: u64 = 128 << 30;

/// The limit of entries in one archive. A whole distribution with its sources has several hundred thousand.
const FILES_MAX: u64 = 2_000_000;

/// The limit of uncompressed bytes per compressed byte. Programs and text reach about 10, gzip can reach 1,032, and
/// zstd far more.
const RATIO_MAX: u64 = 100;

/// Up to this size any ratio is accepted: an empty file system image is harmless. Tests use a smaller value, because
/// they have to write that much.
const RATIO_FREE_BYTES: u64 = if cfg!(test) { 8 << 20 } else { 1 << 30 };

/// Bytes to unpack between two checks of the free disk space.
const DISK_CHECK_BYTES: u64 = 16 << 20;

/// The limit that an archive exceeds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Excess {
    #[error("it is larger than {} GiB uncompressed, which is the limit", UNPACKED_MAX_BYTES >> 30)]
    Bytes,
    #[error("it has more than {FILES_MAX} entries, which is the limit")]
    Files,
    #[error(
        "it unpacks to more than {RATIO_MAX} times its size, like an archive that is made to fill a disk (any ratio is \
         accepted up to {} GiB)",
        RATIO_FREE_BYTES >> 30
    )]
    Ratio,
    #[error(
        "only {free} MiB are free in {path}, and {reserve} MiB must stay free for the rest of this host: free some \
         space (shoal system df, shoal system prune)"
    )]
    Disk { path: PathBuf, free: u64, reserve: u64 },
    #[error("only {free} inodes are free in {path}: remove files that are not needed (df -i, shoal system prune)")]
    Inodes { path: PathBuf, free: u64 },
}

impl From<Excess> for io::Error {
    fn from(excess: Excess) -> Self {
        let kind = match excess {
            Excess::Disk { .. } | Excess::Inodes { .. } => io::ErrorKind::StorageFull,
            Excess::Bytes | Excess::Files | Excess::Ratio => io::ErrorKind::FileTooLarge,
        };
        io::Error::new(kind, excess)
    }
}

/// Fails if the disk of `path` has less free space than the reserve.
pub(crate) fn check_disk(path: &Path) -> io::Result<()> {
    let space = Space::of(path)?;
    if space.is_exhausted() {
        let (free, reserve) = (space.free_bytes >> 20, space.reserve_bytes() >> 20);
        return Err(Excess::Disk { path: path.to_owned(), free, reserve }.into());
    }
    if space.lacks_inodes() {
        return Err(Excess::Inodes { path: path.to_owned(), free: space.free_inodes }.into());
    }
    Ok(())
}

/// Counts the bytes and files that one archive has unpacked so far.
#[derive(Debug)]
pub(crate) struct Bounds {
    /// The directory into which the archive is unpacked.
    path: PathBuf,
    packed: Rc<Cell<u64>>,
    unpacked: u64,
    files: u64,
    checked_at: u64,
    /// If this is false, only the free space limits the archive.
    is_image: bool,
}

impl Bounds {
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), packed: Rc::default(), unpacked: 0, files: 0, checked_at: 0, is_image: true }
    }

    /// Limits only by the free space. This is for the user's own data, such as a volume.
    pub(crate) fn of_disk(path: &Path) -> Self {
        Self { is_image: false, ..Self::new(path) }
    }

    /// Counts the bytes before decompression.
    pub(crate) fn packed<R>(&self, inner: R) -> Packed<R> {
        Packed { inner, bytes: Rc::clone(&self.packed) }
    }

    /// Counts another entry.
    pub(crate) fn file(&mut self) -> io::Result<()> {
        self.files += 1;
        if self.files > FILES_MAX { Err(Excess::Files.into()) } else { Ok(()) }
    }

    fn bytes(&mut self, n: usize) -> io::Result<()> {
        self.unpacked += n as u64;
        if self.is_image && self.unpacked > UNPACKED_MAX_BYTES {
            return Err(Excess::Bytes.into());
        }
        if self.is_image && self.unpacked > RATIO_FREE_BYTES && self.unpacked / RATIO_MAX > self.packed.get() {
            return Err(Excess::Ratio.into());
        }
        if self.unpacked - self.checked_at >= DISK_CHECK_BYTES {
            self.checked_at = self.unpacked;
            check_disk(&self.path)?;
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Packed<R> {
    inner: R,
    bytes: Rc<Cell<u64>>,
}

impl<R: Read> Read for Packed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.bytes.set(self.bytes.get() + n as u64);
        Ok(n)
    }
}

/// Counts the bytes after decompression, and fails when a limit is exceeded.
#[derive(Debug)]
pub(crate) struct Unpacked<'a, R> {
    pub(crate) inner: R,
    pub(crate) bounds: &'a std::cell::RefCell<Bounds>,
}

impl<R: Read> Read for Unpacked<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.bounds.borrow_mut().bytes(n)?;
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(packed: u64, unpacked: u64) -> Result<(), io::ErrorKind> {
        let dir = tempfile::tempdir().unwrap();
        let mut bounds = Bounds::new(dir.path());
        bounds.packed.set(packed);
        // Start near the end, as if everything before had been read.
        bounds.unpacked = unpacked - 1;
        bounds.checked_at = unpacked;
        bounds.bytes(1).map_err(|e| e.kind())
    }

    #[test]
    fn each_limit_has_its_own_error() {
        const BIG: u64 = 10 << 30;
        assert_eq!(counted(1, RATIO_FREE_BYTES), Ok(()), "little is unpacked whatever the ratio");
        assert_eq!(counted(BIG / 10, BIG), Ok(()));
        assert_eq!(counted(BIG / 101, BIG), Err(io::ErrorKind::FileTooLarge));
        assert_eq!(counted(UNPACKED_MAX_BYTES, UNPACKED_MAX_BYTES + 1), Err(io::ErrorKind::FileTooLarge));
        let mut bounds = Bounds::new(Path::new("/"));
        bounds.files = FILES_MAX;
        assert_eq!(bounds.file().map_err(|e| e.to_string()), Err(Excess::Files.to_string()));
        for (excess, says) in
            [(Excess::Bytes, "128 GiB"), (Excess::Files, "2000000 entries"), (Excess::Ratio, "100 times its size")]
        {
            assert!(excess.to_string().contains(says), "{excess}");
        }
    }
}
