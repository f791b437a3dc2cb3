//! Writes the content of a volume, or a layer, as a tar archive.
//!
//! The archive keeps types, modes, owners, times, hard links, holes and the extended attributes of [`Xattrs::OfVolumes`]. Sockets
//! are left out: they mean nothing without their process.

use rustix::fs::{FileType, Mode, OFlags, Timespec, lgetxattr};
use shoal_archive::{Content, Entry, Kind, Writer};
use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File, Metadata},
    io::{self, Write},
    os::{
        fd::AsRawFd as _,
        unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use super::{
    implied,
    tree::{OPAQUE, WHITEOUT, is_whiteout},
};
use crate::files::{
    attributes::{Attributes, Xattrs},
    ids::Ids,
};

/// `PATH_MAX`, less an allowance for the path of the volume. It also limits the depth of the walk.
const PATH_MAX_BYTES: usize = 3_500;

/// Writes a volume. After the last file it asks `is_consistent`. If that is false, or after any error, the archive gets
/// no end marker, so no reader takes it for complete.
pub fn pack_volume(volume: &Path, to: impl Write, is_consistent: impl FnOnce() -> bool) -> io::Result<()> {
    let mut archive = Packer { to: Writer::new(to), linked: BTreeMap::new(), of_layer: None };
    archive.add(&volume.join("."), Path::new("."))?;
    if !is_consistent() {
        return Err(io::Error::other("a container that mounts the volume was started during the export"));
    }
    archive.to.finish()
}

/// Writes an unpacked layer, with its whiteouts as `.wh.` files. The archive has the same files as the original, but
/// other bytes.
pub(crate) fn pack_layer(layer: &Path, to: impl Write, ids: &Ids) -> io::Result<()> {
    let mut archive = Packer { to: Writer::new(to), linked: BTreeMap::new(), of_layer: Some(ids.clone()) };
    archive.add(&layer.join("."), Path::new(""))?;
    archive.to.finish()
}

struct Packer<W> {
    to: Writer<W>,
    of_layer: Option<Ids>,
    /// The first name of each file that has several, by its device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Adds the file at `place`, and all below it.
    fn add(&mut self, place: &Path, name: &Path) -> io::Result<()> {
        let named = |e: io::Error| io::Error::new(e.kind(), format!("{name:?}: {e}"));
        let Some(directory) = self.entry(place, name).map_err(named)? else { return Ok(()) };
        // The walk goes through the descriptor, because a container may replace the directory with a link to the host's
        // files.
        let inside = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
        let below = fs::read_dir(&inside).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
        let mut below: Vec<_> = below.map_err(named)?;
        below.sort();
        below.iter().try_for_each(|one| self.add(&inside.join(one), &name.join(one)))
    }

    /// Writes the entry of one file. If the file is a directory, this returns it open.
    fn entry(&mut self, place: &Path, name: &Path) -> io::Result<Option<File>> {
        if name.as_os_str().len() > PATH_MAX_BYTES {
            return Err(io::Error::other(format!("the path has more than {PATH_MAX_BYTES} bytes")));
        }
        let metadata = match fs::symlink_metadata(place) {
            // A running container has removed the file meanwhile.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        if self.of_layer.is_some() && is_whiteout(&metadata) {
            let hidden = [WHITEOUT, name.file_name().unwrap_or_default().as_bytes()].concat();
            return self.marker(&name.with_file_name(OsStr::from_bytes(&hidden)), &metadata).map(|()| None);
        }
        let open = |flags: OFlags| {
            let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            rustix::fs::open(place, flags, Mode::empty()).map(File::from)
        };
        let xattrs = if self.of_layer.is_some() { Xattrs::OfImages } else { Xattrs::OfVolumes };
        let entry = |kind| -> io::Result<Entry> {
            Ok(Entry { extended: Attributes::read(place, &metadata, xattrs)?.extended, ..entry(name, kind, &metadata) })
        };
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            FileType::Socket | FileType::Unknown => return Ok(None),
            FileType::Directory => Kind::Directory,
            kind => match (self.earlier_name(name, &metadata), kind) {
                (Some(earlier), _) => Kind::HardLink(earlier),
                (None, FileType::RegularFile) => {
                    let file = open(OFlags::RDONLY)?;
                    let entry = entry(Kind::File(Content::of(&file, metadata.len())?))?;
                    return self.to.append_file(&entry, &file).map(|()| None);
                }
                (None, FileType::Symlink) => Kind::Symlink(fs::read_link(place)?),
                (None, node) => Kind::Node(node, metadata.rdev()),
            },
        };
        let of_layer = self.of_layer.as_ref().filter(|_| metadata.is_dir());
        let has_no_entry = of_layer.is_some_and(|ids| name.as_os_str().is_empty() || implied::is_implied(place, ids));
        let is_opaque =
            of_layer.is_some_and(|ids| lgetxattr(place, ids.overlay_attribute("opaque"), &mut [0][..]).is_ok());
        if !has_no_entry {
            self.to.append(&entry(kind)?)?;
        }
        if is_opaque {
            self.marker(&name.join(OsStr::from_bytes(OPAQUE)), &metadata)?;
        }
        Ok(metadata.is_dir().then(|| open(OFlags::DIRECTORY)).transpose()?)
    }

    /// Writes an empty file whose name says that files of lower layers are hidden.
    fn marker(&mut self, name: &Path, of: &Metadata) -> io::Result<()> {
        self.to.append(&entry(name, Kind::File(Content::default()), of))
    }

    /// Returns the name under which the archive already has this file. Otherwise it remembers this name.
    fn earlier_name(&mut self, name: &Path, file: &Metadata) -> Option<PathBuf> {
        if file.nlink() < 2 {
            return None;
        }
        let first = self.linked.entry((file.dev(), file.ino())).or_insert_with(|| name.to_owned());
        (first != name).then(|| first.clone())
    }
}

/// The entry of a file, without its extended attributes.
fn entry(name: &Path, kind: Kind, file: &Metadata) -> Entry {
    let (owner, mode) = ((file.uid(), file.gid()), file.mode() & 0o7777);
    let modified = Timespec { tv_sec: file.mtime(), tv_nsec: file.mtime_nsec() };
    Entry { path: name.to_owned(), kind, owner, mode, modified, extended: BTreeMap::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{files::ids::Ids, layer::unpack_volume};
    use std::{os::unix::fs::FileExt as _, process::Command};

    fn sh(script: &str, dir: &Path) -> Vec<u8> {
        let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    }

    /// GNU tar is the independent check: with these options, it writes equal archives for equal trees.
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
        // The values are CAP_NET_RAW, and an access control list that new files would inherit.
        let capability = [[1, 0, 0, 2], [0, 0x20, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
        let entry = |tag: u8, id: u32| [[tag, 0, 4, 0], id.to_le_bytes()].concat();
        let acl =
            [vec![2, 0, 0, 0], entry(1, !0), entry(2, 10), entry(4, !0), entry(0x10, !0), entry(0x20, !0)].concat();
        let set = |path: &str, name: &str, value: &[u8]| {
            rustix::fs::lsetxattr(from.join(path), name, value, rustix::fs::XattrFlags::empty()).unwrap();
        };
        set("ping", "security.capability", &capability);
        set(".", "user.note", b"two\nlines");
        // Nested Docker and Samba set such attributes. They are sorted, because the order in which ext4 lists them
        // depends on it.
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
        for length in (0..=archive.len() - 1024).step_by(256) {
            let to = tempfile::tempdir().unwrap();
            assert!(unpack_volume(&archive[..length], to.path(), &Ids::read().unwrap()).is_err(), "{length} bytes");
        }
    }
}
