//! What an archive says about one file.

use rustix::{
    fs::{Dev, FileType, SeekFrom, Timespec, seek},
    io::Errno,
};
use std::{collections::BTreeMap, fs::File, io, path::PathBuf};

use crate::pax;

/// The limit of the extents of one sparse file. Their list is kept in memory.
pub(crate) const EXTENTS_MAX: usize = 1 << 18;

#[derive(Debug)]
pub struct Entry {
    /// The name in the archive. It may be absolute, and may contain `..`.
    pub path: PathBuf,
    pub kind: Kind,
    /// The IDs of the user and the group.
    pub owner: (u32, u32),
    pub mode: u32,
    pub modified: Timespec,
    /// The extended attributes, by name.
    pub extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Entry {
    /// Decodes the names of extended attributes, which GNU tar and [`crate::Writer`] escape. Docker does not escape them.
    pub fn unescape_attribute_names(&mut self) {
        let escaped = std::mem::take(&mut self.extended);
        self.extended = escaped.into_iter().map(|(key, value)| (pax::unescaped(&key), value)).collect();
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    File(Content),
    Directory,
    Symlink(PathBuf),
    HardLink(PathBuf),
    /// A device or a FIFO.
    Node(FileType, Dev),
}

/// Where the data of an entry belongs in its file. The rest of the file is holes. The default is an empty file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Content {
    pub(crate) size: u64,
    /// The offset and the length of each part that has data.
    pub(crate) extents: Vec<(u64, u64)>,
}

impl Content {
    /// A file that is stored with its holes, so that the archive does not depend on the file system.
    pub fn whole(size: u64) -> Self {
        Self { size, extents: Vec::from_iter((size > 0).then_some((0, size))) }
    }

    /// Finds the data in the first `size` bytes of a file. If there are too many extents, the last one includes the holes
    /// after it.
    pub fn of(file: &File, size: u64) -> io::Result<Self> {
        let (mut extents, mut end) = (Vec::new(), 0);
        while end < size {
            let start = match seek(file, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => break,
                found => found?.min(size),
            };
            end = if extents.len() + 2 < EXTENTS_MAX { seek(file, SeekFrom::Hole(start))?.min(size) } else { size };
            extents.push((start, end - start));
        }
        Ok(Self { size, extents })
    }

    /// The size of the file, including its holes.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn is_sparse(&self) -> bool {
        self.data_bytes() < self.size
    }

    pub(crate) fn data_bytes(&self) -> u64 {
        self.extents.iter().map(|(_, length)| length).sum()
    }
}
