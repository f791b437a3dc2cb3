//! Reads the entries of a tar archive: ustar, with the extensions of PAX and of GNU tar.
//!
//! The reader of the crate `tar` is not enough. It loads extended headers of any size, and does not know sparse files in
//! PAX. It also splits PAX records at newlines, which capabilities and access control lists contain, and then misses the
//! name, size and owner after them.

use rustix::fs::{Dev, FileType, Timespec, makedev};
use std::{
    ffi::OsString,
    fs::File,
    io::{self, BufRead, Read},
    os::unix::{ffi::OsStringExt as _, fs::FileExt as _},
    path::PathBuf,
};
use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use crate::{
    BLOCK_BYTES, Content, Entry, Kind,
    entry::EXTENTS_MAX,
    invalid,
    pax::{self, Records},
};

/// The limit of the PAX records, or of the long name, of one entry. Go's reader, which other runtimes use, has the same.
const EXTENSION_MAX_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub struct Reader<R> {
    archive: R,
    /// The bytes of the last entry's data that were not read yet. Its padding follows them.
    unread: u64,
    padding: u64,
    has_end: bool,
}

impl<R: BufRead> Reader<R> {
    pub fn new(archive: R) -> Self {
        Self { archive, unread: 0, padding: 0, has_end: false }
    }

    /// Whether the end marker of the archive, an empty block, has been read.
    pub fn has_end(&self) -> bool {
        self.has_end
    }

    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let (mut records, mut long_name, mut long_link) = (None, None, None);
        loop {
            let Some(header) = self.header()? else {
                let is_cut = records.is_some() || long_name.is_some() || long_link.is_some();
                return if is_cut { Err(cut()) } else { Ok(None) };
            };
            match header.as_old().linkflag[0] {
                b'x' => records = Some(Records::parse(&self.extension(&header)?)?),
                b'L' => long_name = Some(until_nul(self.extension(&header)?)),
                b'K' => long_link = Some(until_nul(self.extension(&header)?)),
                // Global records: `git archive` notes its commit there. No runtime applies them.
                b'g' => self.expect(unsigned(&header.as_old().size)?),
                _ => return self.entry(&header, records.unwrap_or_default(), long_name, long_link).map(Some),
            }
        }
    }

    /// Writes the data of the last entry into an empty file.
    pub fn copy(&mut self, content: &Content, file: &File) -> io::Result<()> {
        let mut written_to = 0;
        for &(mut offset, length) in content.extents.iter().filter(|(_, length)| *length > 0) {
            written_to = offset + length;
            while offset < written_to {
                let piece = self.archive.fill_buf()?;
                let length = piece.len().min(usize::try_from(written_to - offset).unwrap_or(usize::MAX));
                if length == 0 {
                    return Err(cut());
                }
                file.write_all_at(&piece[..length], offset)?;
                self.archive.consume(length);
                offset += length as u64;
                self.unread -= length as u64;
            }
        }
        if written_to < content.size { file.set_len(content.size) } else { Ok(()) }
    }

    /// Returns `None` at the end. Some builders leave out the padding of the last file, and the empty blocks behind it.
    fn header(&mut self) -> io::Result<Option<Header>> {
        let rest = self.unread.saturating_add(self.padding);
        if io::copy(&mut self.archive.by_ref().take(rest), &mut io::sink())? < self.unread {
            return Err(cut());
        }
        self.expect(0);
        if self.archive.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut header = Header::new_old();
        self.read(header.as_mut_bytes())?;
        let bytes = header.as_bytes();
        if bytes.iter().all(|byte| *byte == 0) {
            self.has_end = true;
            return Ok(None);
        }
        // The field of the checksum counts as spaces. Old programs add signed bytes.
        let summed = || bytes[..148].iter().chain(&[b' '; 8]).chain(&bytes[156..]);
        let sums = [summed().map(|b| i64::from(*b)).sum(), summed().map(|b| i64::from(b.cast_signed())).sum()];
        match number(&header.as_old().cksum) {
            Ok(sum) if sums.contains(&sum) => Ok(Some(header)),
            Ok(_) | Err(_) => Err(invalid("a header has the wrong checksum: this is no tar archive, or a damaged one")),
        }
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.archive.read_exact(buffer).map_err(|e| if e.kind() == io::ErrorKind::UnexpectedEof { cut() } else { e })
    }

    /// Notes how much data follows the header.
    fn expect(&mut self, size: u64) {
        (self.unread, self.padding) = (size, size.wrapping_neg() % BLOCK_BYTES);
    }

    fn data(&mut self, length: u64) -> io::Result<Vec<u8>> {
        self.unread = self.unread.checked_sub(length).ok_or_else(cut)?;
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    fn extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = unsigned(&header.as_old().size)?;
        if size > EXTENSION_MAX_BYTES {
            return Err(invalid(format!(
                "an extended header or long name has {size} bytes, and the limit is {EXTENSION_MAX_BYTES}"
            )));
        }
        self.expect(size);
        self.data(size)
    }

    fn entry(
        &mut self,
        header: &Header,
        records: Records,
        long_name: Option<Vec<u8>>,
        long_link: Option<Vec<u8>>,
    ) -> io::Result<Entry> {
        let old = header.as_old();
        let text = |key| records.get(key).map(<[u8]>::to_vec);
        let field = |key, field: &[u8]| records.get(key).map_or_else(|| unsigned(field), pax::decimal);
        let name = text("GNU.sparse.name").or(long_name).or_else(|| text("path"));
        let name = name.unwrap_or_else(|| header.path_bytes().into_owned());
        let link = || path(long_link.or_else(|| text("linkpath")).unwrap_or_else(|| until_nul(old.linkname.to_vec())));
        // Only files have data, whatever size the others claim.
        let kind = match old.linkflag[0] {
            b'1' => Kind::HardLink(link()),
            b'2' => Kind::Symlink(link()),
            b'3' => Kind::Node(FileType::CharacterDevice, device(header)?),
            b'4' => Kind::Node(FileType::BlockDevice, device(header)?),
            b'5' => Kind::Directory,
            0 if name.ends_with(b"/") => Kind::Directory,
            b'6' => Kind::Node(FileType::Fifo, 0),
            // POSIX: an unknown type counts as a regular file.
            _ => {
                self.expect(field("size", &old.size)?);
                Kind::File(self.content(header, &records)?)
            }
        };
        Ok(Entry {
            path: path(name),
            kind,
            owner: (narrow(field("uid", &old.uid)?)?, narrow(field("gid", &old.gid)?)?),
            mode: narrow(unsigned(&old.mode)? & 0o7777)?,
            modified: match records.get("mtime") {
                Some(time) => pax::time(time)?,
                None => Timespec { tv_sec: number(&old.mtime)?, tv_nsec: 0 },
            },
            extended: records.extended_attributes(),
        })
    }

    fn content(&mut self, header: &Header, records: &Records) -> io::Result<Content> {
        let real_size = records.get("GNU.sparse.realsize").or_else(|| records.get("GNU.sparse.size"));
        let (size, numbers) = match (header.as_gnu().filter(|_| header.entry_type().is_gnu_sparse()), real_size) {
            (Some(gnu), _) => (unsigned(&gnu.realsize)?, self.map_in_headers(&gnu.sparse, gnu.is_extended())?),
            (None, Some(size)) if records.get("GNU.sparse.major") == Some(b"1") => {
                (pax::decimal(size)?, self.map_in_data()?)
            }
            (None, Some(size)) => (pax::decimal(size)?, records.sparse_map()?),
            (None, None) => (self.unread, vec![0, self.unread]),
        };
        let extents: Vec<(u64, u64)> = numbers.as_chunks().0.iter().map(|&[offset, length]| (offset, length)).collect();
        let end =
            extents.iter().try_fold(0, |end, (offset, length)| offset.checked_add(*length).filter(|_| *offset >= end));
        if end.is_none_or(|end| end > size) || extents.iter().map(|(_, length)| length).sum::<u64>() != self.unread {
            return Err(invalid("the map of a sparse file does not fit its data"));
        }
        Ok(Content { size, extents })
    }

    /// Reads a sparse map in GNU's old format, which begins in the header and continues in the blocks after it.
    fn map_in_headers(&mut self, first: &[GnuSparseHeader], mut goes_on: bool) -> io::Result<Vec<u64>> {
        let of = |extents: &[GnuSparseHeader]| -> io::Result<Vec<u64>> {
            let used = extents.iter().filter(|extent| !extent.is_empty());
            used.flat_map(|extent| [unsigned(&extent.offset), unsigned(&extent.numbytes)]).collect()
        };
        let mut numbers = of(first)?;
        while goes_on {
            let mut block = GnuExtSparseHeader::new();
            self.read(block.as_mut_bytes())?;
            numbers.extend(of(&block.sparse)?);
            check_extents(numbers.len() as u64 / 2)?;
            goes_on = block.is_extended();
        }
        Ok(numbers)
    }

    /// Reads a sparse map in GNU's format 1.0. The data begins with lines: the number of extents, then each offset and length.
    fn map_in_data(&mut self) -> io::Result<Vec<u64>> {
        let mut text = Vec::new();
        let mut line = || loop {
            if let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                return pax::decimal(&text.drain(..=end).as_slice()[..end]);
            }
            if text.len() as u64 >= BLOCK_BYTES {
                return Err(invalid("the map of a sparse file is damaged"));
            }
            text.extend(self.data(BLOCK_BYTES)?);
        };
        let count = line()?;
        check_extents(count)?;
        (0..2 * count).map(|_| line()).collect()
    }
}

fn check_extents(count: u64) -> io::Result<()> {
    if count > EXTENTS_MAX as u64 {
        return Err(invalid(format!("a sparse file has more than {EXTENTS_MAX} extents, which is the limit")));
    }
    Ok(())
}

fn device(header: &Header) -> io::Result<Dev> {
    // The numbers have the same offset in the headers of ustar and of GNU tar.
    let (major, minor) = header.as_bytes()[329..345].split_at(8);
    Ok(makedev(narrow(unsigned(major)?)?, narrow(unsigned(minor)?)?))
}

/// Parses a numeric field. It has octal digits, is empty for 0, or has its highest bit set and a signed number in base 256.
fn number(field: &[u8]) -> io::Result<i64> {
    let number = match field {
        [first, rest @ ..] if first & 0x80 != 0 => {
            let first = i64::from((first << 1).cast_signed() >> 1);
            rest.iter().try_fold(first, |number, byte| number.checked_mul(256)?.checked_add(i64::from(*byte)))
        }
        _ => match str::from_utf8(field).map(|text| text.trim_matches([' ', '\0']).split('\0').next()) {
            Ok(Some("") | None) => Some(0),
            Ok(Some(digits)) => i64::from_str_radix(digits, 8).ok(),
            Err(_) => None,
        },
    };
    number.ok_or_else(|| invalid("a number in a header is damaged"))
}

fn unsigned(field: &[u8]) -> io::Result<u64> {
    u64::try_from(number(field)?).map_err(|_| invalid("a number in a header is negative"))
}

fn narrow(number: u64) -> io::Result<u32> {
    u32::try_from(number).map_err(|_| invalid(format!("the ID {number} has more than 32 bits")))
}

fn until_nul(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len()));
    bytes
}

fn path(bytes: Vec<u8>) -> PathBuf {
    OsString::from_vec(bytes).into()
}

fn cut() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the archive ends in the middle of an entry: it is cut off, or it is no tar archive; create or copy it again",
    )
}
