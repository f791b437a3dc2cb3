//! Makes the content of a copy equal to that of its file.

use rustix::{
    fs::{SeekFrom, ioctl_ficlone, seek},
    io::Errno,
};
use shoal_image::usage::allocated;
use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
};

/// Both buffers together stay in a processor's cache.
const CHUNK_BYTES: usize = 128 << 10;
/// Only the blocks that differ are written. So a hole of the file stays a hole in a new copy.
const BLOCK_BYTES: usize = 4 << 10;

#[derive(Debug)]
pub(super) struct Buffers([Vec<u8>; 2]);

impl Default for Buffers {
    fn default() -> Self {
        Self([vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]])
    }
}

/// Lets the copy share the blocks of the file. Returns false if the file system cannot do that.
pub(super) fn reflink(file: &File, copy: &File) -> bool {
    // The call replaces only as much of the copy as the file is long.
    let is_longer = copy.metadata().and_then(|own| Ok(own.size() > file.metadata()?.size())).unwrap_or(true);
    (!is_longer || copy.set_len(0).is_ok()) && ioctl_ficlone(copy, file).is_ok()
}

impl Buffers {
    /// Compares the two, and writes what differs. `progress` gets the size of each piece that was compared.
    pub(super) fn update(&mut self, file: &File, copy: &File, mut progress: impl FnMut(u64)) -> io::Result<()> {
        let (about, [new, old]) = (file.metadata()?, &mut self.0);
        if copy.metadata()?.size() != about.size() {
            copy.set_len(about.size())?;
        }
        let (is_sparse, mut offset) = (allocated(&about) < about.size(), 0);
        while offset < about.size() {
            if is_sparse {
                offset = next_data(file, offset)?.min(next_data(copy, offset)?).min(about.size());
            }
            let wanted = usize::try_from(about.size() - offset).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            // A running task may have cut the file. Its change time then tells the next pass.
            let count @ 1.. = file.read_at(&mut new[..wanted], offset)? else { break };
            copy.read_exact_at(&mut old[..count], offset)?;
            let differs = |at: usize| new[at..count.min(at + BLOCK_BYTES)] != old[at..count.min(at + BLOCK_BYTES)];
            let mut blocks = (0..count).step_by(BLOCK_BYTES);
            while let Some(start) = blocks.find(|at| differs(*at)) {
                let end = blocks.find(|at| !differs(*at)).unwrap_or(count);
                copy.write_all_at(&new[start..end], offset + start as u64)?;
            }
            offset += count as u64;
            progress(count as u64);
        }
        Ok(())
    }
}

/// Where the next part of a file begins that is no hole.
fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => Ok(found?),
    }
}
