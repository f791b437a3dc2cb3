//! Writes a tar archive in the PAX format, which GNU tar reads too.

use rustix::fs::{FileType, major, minor};
use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Write},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};
use tar::{EntryType, Header};

use crate::{BLOCK_BYTES, Entry, Kind, pax};

/// Only [`Self::finish`] writes the end marker, so an archive that an error cuts short does not look complete.
#[derive(Debug)]
pub struct Writer<W>(W);

impl<W: Write> Writer<W> {
    pub fn new(to: W) -> Self {
        Self(to)
    }

    /// Writes an entry that has no data.
    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        self.head(Head::new(entry)?, 0)
    }

    /// Writes an entry of the kind [`Kind::File`], and its data from `file`.
    pub fn append_file(&mut self, entry: &Entry, mut file: &File) -> io::Result<()> {
        let Kind::File(content) = &entry.kind else { return self.append(entry) };
        let (mut head, mut map) = (Head::new(entry)?, Vec::new());
        if content.is_sparse() {
            head.record(b"GNU.sparse.major", b"1");
            head.record(b"GNU.sparse.minor", b"0");
            head.record(b"GNU.sparse.name", entry.path.as_os_str().as_bytes());
            head.record(b"GNU.sparse.realsize", content.size.to_string().as_bytes());
            writeln!(map, "{}", content.extents.len() + 1)?;
            // GNU tar takes the size of the file from the last extent, so an empty one follows the data.
            for (offset, length) in content.extents.iter().chain([&(content.size, 0)]) {
                writeln!(map, "{offset}\n{length}")?;
            }
            map.resize(map.len().next_multiple_of(BLOCK_BYTES as usize), 0);
        }
        let stored = map.len() as u64 + content.data_bytes();
        self.head(head, stored)?;
        self.0.write_all(&map)?;
        for &(offset, length) in &content.extents {
            file.seek(SeekFrom::Start(offset))?;
            if io::copy(&mut file.take(length), &mut self.0)? < length {
                return Err(io::Error::other("the file became shorter while it was read"));
            }
        }
        self.pad(stored)
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.0.write_all(&[0; 2 * BLOCK_BYTES as usize])?;
        self.0.flush()
    }

    fn head(&mut self, Head { mut header, records }: Head, size: u64) -> io::Result<()> {
        let mut extension = Header::new_ustar();
        extension.set_path("PaxHeader")?;
        extension.set_entry_type(EntryType::XHeader);
        extension.set_mode(0o644);
        extension.set_size(records.len() as u64);
        extension.set_cksum();
        self.0.write_all(extension.as_bytes())?;
        self.0.write_all(&records)?;
        self.pad(records.len() as u64)?;
        header.set_size(size);
        header.set_cksum();
        self.0.write_all(header.as_bytes())
    }

    fn pad(&mut self, written: u64) -> io::Result<()> {
        io::copy(&mut io::repeat(0).take(written.wrapping_neg() % BLOCK_BYTES), &mut self.0).map(drop)
    }
}

/// The header of an entry, and the PAX records for what does not fit into it.
struct Head {
    header: Header,
    records: Vec<u8>,
}

impl Head {
    fn new(entry: &Entry) -> io::Result<Self> {
        let (kind, device) = match entry.kind {
            Kind::File(_) => (EntryType::Regular, 0),
            Kind::Directory => (EntryType::Directory, 0),
            Kind::Symlink(_) => (EntryType::Symlink, 0),
            Kind::HardLink(_) => (EntryType::Link, 0),
            Kind::Node(FileType::CharacterDevice, device) => (EntryType::Char, device),
            Kind::Node(FileType::BlockDevice, device) => (EntryType::Block, device),
            Kind::Node(..) => (EntryType::Fifo, 0),
        };
        let mut head = Self { header: Header::new_ustar(), records: Vec::new() };
        head.header.set_entry_type(kind);
        head.header.set_mode(entry.mode);
        head.header.set_uid(entry.owner.0.into());
        head.header.set_gid(entry.owner.1.into());
        head.header.set_mtime(entry.modified.tv_sec.max(0).unsigned_abs());
        head.header.set_device_major(major(device))?;
        head.header.set_device_minor(minor(device))?;
        put_start(&mut head.header.as_old_mut().name, &entry.path);
        head.record(b"path", entry.path.as_os_str().as_bytes());
        let nanos = i128::from(entry.modified.tv_sec) * 1_000_000_000 + i128::from(entry.modified.tv_nsec);
        let (sign, nanos) = (if nanos < 0 { "-" } else { "" }, nanos.unsigned_abs());
        head.record(b"mtime", format!("{sign}{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000).as_bytes());
        for (key, value) in &entry.extended {
            head.record(&[pax::XATTR, &pax::escaped(key)[..]].concat(), value);
        }
        if let Kind::Symlink(target) | Kind::HardLink(target) = &entry.kind {
            put_start(&mut head.header.as_old_mut().linkname, target);
            head.record(b"linkpath", target.as_os_str().as_bytes());
        }
        Ok(head)
    }

    /// Adds `LENGTH KEY=VALUE\n`. The length includes its own digits.
    fn record(&mut self, key: &[u8], value: &[u8]) {
        let rest = key.len() + value.len() + 3;
        let length = rest + (rest + rest.to_string().len()).to_string().len();
        self.records.extend([format!("{length} ").as_bytes(), key, b"=", value, b"\n"].concat());
    }
}

/// Fills a field of a header with as much of the path as fits. A PAX record has the whole path.
fn put_start(field: &mut [u8], path: &Path) {
    field.iter_mut().zip(path.as_os_str().as_bytes()).for_each(|(to, from)| *to = *from);
}
