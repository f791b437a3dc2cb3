//! Writes the content of a volume, or a layer, as a tar archive in the PAX format, which GNU tar reads too.
//!
//! It has types, modes, owners, times, hard links, holes and the extended attributes of [`Kept::ByVolumes`]. Sockets are
//! left out: they mean nothing without their process.

use rustix::{
    fs::{FileType, Mode, OFlags, SeekFrom, lgetxattr, major, minor, seek},
    io::Errno,
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    ffi::OsStr,
    fs::{self, File, Metadata},
    io::{self, Read as _, Write},
    os::{
        fd::AsRawFd as _,
        unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};
use tar::{EntryType, Header};

use super::{
    entries::EXTENTS_MAX,
    pax::escaped,
    tree::{OPAQUE, WHITEOUT, is_whiteout},
};
use crate::{
    attributes::{Attributes, Kept},
    ids::Ids,
    implied,
};

const BLOCK_BYTES: usize = 512;
/// `PATH_MAX`, less room for the directory of the volume. It also limits the depth of the walk.
const PATH_MAX_BYTES: usize = 3_500;

/// An archive that is cut short by an error lacks its end, so nobody takes it for a whole one. The same holds unless it
/// `is_consistent` after its last file.
pub fn pack_volume(volume: &Path, to: impl Write, is_consistent: impl FnOnce() -> bool) -> io::Result<()> {
    let mut archive = Archive { to, linked: BTreeMap::new(), of_layer: None };
    archive.add(&volume.join("."), Path::new("."))?;
    if !is_consistent() {
        return Err(io::Error::other("a container was started with it meanwhile"));
    }
    archive.to.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.to.flush()
}

/// Writes an unpacked layer with the whiteouts of an archive. It has the same files as the one that was unpacked, but other bytes.
pub(crate) fn pack_layer(layer: &Path, to: impl Write, ids: &Ids) -> io::Result<()> {
    let mut archive = Archive { to, linked: BTreeMap::new(), of_layer: Some(ids.clone()) };
    archive.add(&layer.join("."), Path::new(""))?;
    archive.to.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.to.flush()
}

struct Archive<W> {
    to: W,
    of_layer: Option<Ids>,
    /// The first name of each file that has several, by its device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Archive<W> {
    /// Adds the file at `place`, and all below it.
    fn add(&mut self, place: &Path, name: &Path) -> io::Result<()> {
        let named = |e: io::Error| io::Error::new(e.kind(), format!("{name:?}: {e}"));
        let Some(directory) = self.entry(place, name).map_err(named)? else { return Ok(()) };
        // A path through the descriptor. A container may replace a directory with a link to the host's files meanwhile.
        let inside = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
        let below = fs::read_dir(&inside).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
        let mut below: Vec<_> = below.map_err(named)?;
        below.sort();
        below.iter().try_for_each(|one| self.add(&inside.join(one), &name.join(one)))
    }

    /// Returns the open directory, if it is one.
    fn entry(&mut self, place: &Path, name: &Path) -> io::Result<Option<File>> {
        if name.as_os_str().len() > PATH_MAX_BYTES {
            return Err(io::Error::other(format!("the path has more than {PATH_MAX_BYTES} bytes")));
        }
        let metadata = match fs::symlink_metadata(place) {
            // A running container has removed it.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            FileType::RegularFile => EntryType::Regular,
            FileType::Directory => EntryType::Directory,
            FileType::Symlink => EntryType::Symlink,
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            FileType::Socket | FileType::Unknown => return Ok(None),
        };
        let kept = if self.of_layer.is_some() { Kept::ByImages } else { Kept::ByVolumes };
        if self.of_layer.is_some() && is_whiteout(&metadata) {
            let hidden = [WHITEOUT, name.file_name().unwrap_or_default().as_bytes()].concat();
            return self.marker(&name.with_file_name(OsStr::from_bytes(&hidden)), &metadata).map(|()| None);
        }
        let mut head = Head::new(name, kind, &metadata, &Attributes::read(place, &metadata, kept)?)?;
        if !metadata.is_dir() && metadata.nlink() > 1 {
            match self.linked.entry((metadata.dev(), metadata.ino())) {
                Entry::Vacant(first) => drop(first.insert(name.to_owned())),
                Entry::Occupied(first) => {
                    head.header.set_entry_type(EntryType::Link);
                    head.link_to(first.get());
                    return self.head(head, 0).map(|()| None);
                }
            }
        }
        let open = |flags: OFlags| {
            let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            rustix::fs::open(place, flags, Mode::empty()).map(File::from)
        };
        match kind {
            EntryType::Regular => return self.file(head, name, &open(OFlags::RDONLY)?, metadata.len()).map(|()| None),
            EntryType::Symlink => head.link_to(&fs::read_link(place)?),
            _ => {}
        }
        let of_layer = self.of_layer.as_ref().filter(|_| metadata.is_dir());
        let has_no_entry = of_layer.is_some_and(|ids| name.as_os_str().is_empty() || implied::is_implied(place, ids));
        let is_opaque =
            of_layer.is_some_and(|ids| lgetxattr(place, ids.overlay_attribute("opaque"), &mut [0][..]).is_ok());
        if !has_no_entry {
            self.head(head, 0)?;
        }
        if is_opaque {
            self.marker(&name.join(OsStr::from_bytes(OPAQUE)), &metadata)?;
        }
        Ok(metadata.is_dir().then(|| open(OFlags::DIRECTORY)).transpose()?)
    }

    /// An empty file whose name says that files of lower layers are hidden.
    fn marker(&mut self, name: &Path, of: &Metadata) -> io::Result<()> {
        let none = Attributes { owner: None, mode: None, modified: Default::default(), extended: BTreeMap::new() };
        self.head(Head::new(name, EntryType::Regular, of, &none)?, 0)
    }

    fn file(&mut self, mut head: Head, name: &Path, file: &File, size: u64) -> io::Result<()> {
        let mut extents = extents(file, size)?;
        let mut map = Vec::new();
        if extents.iter().map(|(_, length)| length).sum::<u64>() < size {
            // GNU's format 1.0. Its reader takes the size from the last extent.
            extents.push((size, 0));
            head.record(b"GNU.sparse.major", b"1");
            head.record(b"GNU.sparse.minor", b"0");
            head.record(b"GNU.sparse.name", name.as_os_str().as_bytes());
            head.record(b"GNU.sparse.realsize", size.to_string().as_bytes());
            writeln!(map, "{}", extents.len())?;
            extents.iter().try_for_each(|(offset, length)| writeln!(map, "{offset}\n{length}"))?;
            map.resize(map.len().next_multiple_of(BLOCK_BYTES), 0);
        }
        let stored = map.len() as u64 + extents.iter().map(|(_, length)| length).sum::<u64>();
        self.head(head, stored)?;
        self.to.write_all(&map)?;
        for (offset, length) in extents {
            seek(file, SeekFrom::Start(offset))?;
            if io::copy(&mut file.take(length), &mut self.to)? < length {
                return Err(io::Error::other("it became shorter while it was read"));
            }
        }
        self.pad(stored)
    }

    fn head(&mut self, Head { mut header, records }: Head, size: u64) -> io::Result<()> {
        let mut extension = Header::new_ustar();
        extension.set_path("PaxHeader")?;
        extension.set_entry_type(EntryType::XHeader);
        extension.set_mode(0o644);
        extension.set_size(records.len() as u64);
        extension.set_cksum();
        self.to.write_all(extension.as_bytes())?;
        self.to.write_all(&records)?;
        self.pad(records.len() as u64)?;
        header.set_size(size);
        header.set_cksum();
        self.to.write_all(header.as_bytes())
    }

    fn pad(&mut self, written: u64) -> io::Result<()> {
        io::copy(&mut io::repeat(0).take(written.wrapping_neg() % BLOCK_BYTES as u64), &mut self.to).map(drop)
    }
}

/// The header of an entry, and the records with what does not fit into it.
struct Head {
    header: Header,
    records: Vec<u8>,
}

impl Head {
    fn new(name: &Path, kind: EntryType, metadata: &Metadata, attributes: &Attributes) -> io::Result<Self> {
        let mut head = Self { header: Header::new_ustar(), records: Vec::new() };
        head.header.set_entry_type(kind);
        head.header.set_mode(metadata.mode() & 0o7777);
        head.header.set_uid(metadata.uid().into());
        head.header.set_gid(metadata.gid().into());
        head.header.set_mtime(metadata.mtime().max(0).unsigned_abs());
        head.header.set_device_major(major(metadata.rdev()))?;
        head.header.set_device_minor(minor(metadata.rdev()))?;
        put_start(&mut head.header.as_old_mut().name, name);
        head.record(b"path", name.as_os_str().as_bytes());
        let nanos = i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec());
        let (sign, nanos) = (if nanos < 0 { "-" } else { "" }, nanos.unsigned_abs());
        head.record(b"mtime", format!("{sign}{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000).as_bytes());
        for (key, value) in &attributes.extended {
            head.record(&[b"SCHILY.xattr.", &escaped(key)[..]].concat(), value);
        }
        Ok(head)
    }

    fn link_to(&mut self, target: &Path) {
        put_start(&mut self.header.as_old_mut().linkname, target);
        self.record(b"linkpath", target.as_os_str().as_bytes());
    }

    /// `LENGTH KEY=VALUE\n`. The length includes its own digits.
    fn record(&mut self, key: &[u8], value: &[u8]) {
        let rest = key.len() + value.len() + 3;
        let length = rest + (rest + rest.to_string().len()).to_string().len();
        self.records.extend([format!("{length} ").as_bytes(), key, b"=", value, b"\n"].concat());
    }
}

/// Fills a field of a header with as much of the path as fits. A record has all of it.
fn put_start(field: &mut [u8], path: &Path) {
    field.iter_mut().zip(path.as_os_str().as_bytes()).for_each(|(to, from)| *to = *from);
}

/// Offset and length of the parts that have data. If there are too many, the last one includes the holes behind it.
fn extents(file: &File, size: u64) -> io::Result<Vec<(u64, u64)>> {
    let (mut extents, mut end) = (Vec::new(), 0);
    while end < size {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            found => found?.min(size),
        };
        end = if extents.len() + 2 < EXTENTS_MAX { seek(file, SeekFrom::Hole(start))?.min(size) } else { size };
        extents.push((start, end - start));
    }
    Ok(extents)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ids::Ids, layer::unpack_volume};
    use std::{os::unix::fs::FileExt as _, process::Command};

    fn sh(script: &str, dir: &Path) -> Vec<u8> {
        let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    }

    /// GNU tar is the witness: it writes the same archive of equal trees.
    const WITNESS: &str = "tar -cf- --format=pax --sort=name --sparse --sparse-version=0.0 --xattrs \
        --xattrs-include='*' --pax-option=delete=atime,delete=ctime,exthdr.name=pax,exthdr.mtime=0 .";

    #[test]
    fn an_exported_volume_is_the_same_after_our_import_and_after_gnu_tars() {
        let host = tempfile::tempdir().unwrap();
        sh("mkdir from ours theirs", host.path());
        let from = host.path().join("from");
        let sparse = File::create(from.join("sparse")).unwrap();
        sparse.write_all_at(b"middle", 1 << 30).and_then(|()| sparse.set_len(9 << 30)).unwrap();
        sh(
            "long=$(printf %0200d 7); mkdir -p shared $long/$long; echo deep >$long/$long/file; ln -s $long/$long far
             echo program >ping; ln ping shared/ping; mkfifo pipe; mknod null c 1 3; : >empty; echo plain >shared/plain
             echo kept >.wh.ping; : >.wh..wh..opq; echo odd >\"$(printf 'a\\nb\\377')\"; truncate -s 1M hole
             chown -hR 3000000:1001 .; chmod 4750 ping; chmod 3770 shared; chmod 700 .
             touch -hd @1000000000.5 * .; touch -d @-1000.25 empty",
            &from,
        );
        // CAP_NET_RAW, and a list that new files would inherit.
        let capability = [[1, 0, 0, 2], [0, 0x20, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
        let entry = |tag: u8, id: u32| [[tag, 0, 4, 0], id.to_le_bytes()].concat();
        let acl =
            [vec![2, 0, 0, 0], entry(1, !0), entry(2, 10), entry(4, !0), entry(0x10, !0), entry(0x20, !0)].concat();
        let set = |path: &str, name: &str, value: &[u8]| {
            rustix::fs::lsetxattr(from.join(path), name, value, rustix::fs::XattrFlags::empty()).unwrap();
        };
        set("ping", "security.capability", &capability);
        set(".", "user.note", b"two\nlines");
        // Of Docker in a container, and of Samba. Sorted, because ext4 lists them in an order that depends on that.
        for name in
            ["security.NTACL", "trusted.overlay.opaque", "user.%3D", "user.a", "user.a=b", "user.overlay.opaque"]
        {
            set("shared/plain", name, name.as_bytes());
        }

        pack_volume(&from, File::create(host.path().join("all.tar")).unwrap(), || true).unwrap();
        sh("tar -xpf all.tar -C theirs --numeric-owner --xattrs --xattrs-include='*'", host.path());
        assert!(sh(WITNESS, &host.path().join("theirs")) == sh(WITNESS, &from));

        set("shared", "system.posix_acl_default", &acl);
        let mut archive = Vec::new();
        pack_volume(&from, &mut archive, || true).unwrap();
        assert!(archive.len() < 1 << 20, "holes take no room");
        unpack_volume(&archive[..], &host.path().join("ours"), &Ids::read().unwrap()).unwrap();
        assert!(sh(WITNESS, &host.path().join("ours")) == sh(WITNESS, &from));
    }

    #[test]
    fn no_part_of_an_archive_counts_as_a_whole_one() {
        let from = tempfile::tempdir().unwrap();
        sh("mkdir d; echo one >d/a; echo two >b", from.path());
        let mut archive = Vec::new();
        pack_volume(from.path(), &mut archive, || true).unwrap();
        for length in (0..=archive.len() - 2 * BLOCK_BYTES).step_by(BLOCK_BYTES / 2) {
            let to = tempfile::tempdir().unwrap();
            assert!(unpack_volume(&archive[..length], to.path(), &Ids::read().unwrap()).is_err(), "{length} bytes");
        }
    }
}
