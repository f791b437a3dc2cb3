//! Unpacks one layer: an untrusted archive becomes a directory that overlayfs can stack on others. The result depends on
//! no other layer. No name or link in an archive may lead out of the directory.

pub(crate) mod bounds;
pub mod implied;
pub mod listing;
mod pack;
mod tree;

use shoal_archive::{Reader, decompress};
use shoal_rt::{Hasher, chunks::CHUNK_BYTES};
use std::{
    cell::RefCell,
    io::{self, BufReader, Read},
    path::Path,
};

use crate::{Error, files::ids::Ids};
use bounds::{Bounds, Unpacked, check_disk};
pub(crate) use pack::pack_layer;
pub use pack::pack_volume;
use tree::Tree;

/// Hashes everything that is read through it.
pub(crate) struct Hashing<R> {
    inner: R,
    sha256: Hasher,
}

impl<R: Read> Hashing<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self { inner, sha256: Hasher::default() }
    }

    /// Reads to the end and returns the digest of everything.
    pub(crate) fn finish(mut self) -> io::Result<String> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.sha256.finish().to_string())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.sha256.update(&buffer[..n]);
        Ok(n)
    }
}

/// Returns the digest in the form `sha256:…`.
pub(crate) fn digest(bytes: &[u8]) -> String {
    let mut sha256 = Hasher::default();
    sha256.update(bytes);
    sha256.finish().to_string()
}

/// Unpacks into `root`, which must be empty. Returns the digest of the uncompressed archive.
pub(crate) fn unpack(archive: impl Read, root: &Path, layer: &str, ids: &Ids) -> Result<String, Error> {
    let fail = |entry: &str, source| Error::Unpack { layer: layer.to_owned(), entry: entry.to_owned(), source };
    check_disk(root).map_err(|e| fail("the beginning", e))?;
    let bounds = RefCell::new(Bounds::new(root));
    let packed = bounds.borrow().packed(archive);
    let inner = decompress(packed).map_err(|e| fail("the beginning", e))?;
    let mut hashing = Hashing::new(Unpacked { inner, bounds: &bounds });
    let mut entries = Reader::new(BufReader::with_capacity(CHUNK_BYTES, &mut hashing));
    let mut tree = Tree::new(root, ids);
    while let Some(entry) = entries.next_entry().map_err(|e| fail("a damaged entry", e))? {
        let path = entry.path.clone();
        let added = tree.add(entry, &mut entries, &mut || bounds.borrow_mut().file());
        added.map_err(|e| fail(&path.display().to_string(), e))?;
    }
    tree.finish().and_then(|()| hashing.finish()).map_err(|e| fail("the end", e))
}

/// Unpacks the content of a volume into `root`, which must be empty. Only the free space limits it, and no name has a
/// special meaning. No digest proves that the archive is complete, so it must have its end marker.
pub fn unpack_volume(archive: impl Read, root: &Path, ids: &Ids) -> io::Result<()> {
    check_disk(root)?;
    let bounds = RefCell::new(Bounds::of_disk(root));
    let mut unpacked = Unpacked { inner: decompress(archive)?, bounds: &bounds };
    let mut entries = Reader::new(BufReader::with_capacity(CHUNK_BYTES, &mut unpacked));
    let mut tree = Tree::of_volume(root, ids);
    while let Some(entry) = entries.next_entry()? {
        let path = entry.path.clone();
        let added = tree.add(entry, &mut entries, &mut || Ok(()));
        added.map_err(|e| io::Error::new(e.kind(), format!("{path:?}: {e}")))?;
    }
    if !entries.has_end() {
        return Err(invalid("the archive is cut off"));
    }
    // The checksum of a compressed archive comes last.
    io::copy(&mut unpacked, &mut io::sink())?;
    tree.finish()
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
