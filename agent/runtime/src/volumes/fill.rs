//! Fills a new volume with the files that the image has at its mount point.

use rustix::{
    fs::{CWD, FileType, FlockOperation, Mode, OFlags, SeekFrom, flock, mknodat, seek},
    io::Errno,
};
use shoal_image::attributes::{Attributes, Xattrs};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, OpenOptionsExt as _, symlink},
    },
    path::{Path, PathBuf},
};

use super::aside;
use crate::container::rootfs;

/// The copies of files with several names, by the device and inode of the original.
type Linked = BTreeMap<(u64, u64), PathBuf>;

/// Copies the image's content at `target` into an empty volume, with all attributes. `mounted` says that the volume is
/// a separate file system, or a part of one.
pub(crate) fn fill(dir: &Path, name: &str, rootfs: &Path, target: &Path, mounted: bool) -> io::Result<()> {
    let volume = dir.join(name);
    // If two containers start with the same new volume, it is filled only once.
    let lock = File::open(&volume)?;
    flock(&lock, FlockOperation::LockExclusive)?;
    if fs::read_dir(&volume)?.next().is_some() {
        return Ok(());
    }
    let image = match rootfs::open_inside(rootfs, target, OFlags::PATH | OFlags::DIRECTORY) {
        Ok(fd) => fd,
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(()),
        Err(e) => return Err(e),
    };
    // The path goes through the descriptor, so that no symbolic link in the image leads elsewhere.
    let image = PathBuf::from(format!("/proc/self/fd/{}/.", image.as_raw_fd()));
    // A file can be moved only within one mount.
    let new = match if mounted { tempfile::tempdir_in(&volume) } else { aside(dir) } {
        Err(e) if e.kind() == io::ErrorKind::ReadOnlyFilesystem => return Ok(()),
        new => new?,
    };
    copy_below(&image, new.path(), &mut Linked::new())?;
    // The volume gets all files or none, unless the power fails between two renames.
    for entry in fs::read_dir(new.path())? {
        let entry = entry?;
        fs::rename(entry.path(), volume.join(entry.file_name()))?;
    }
    // The temporary directory is removed first, because that may change the volume's time.
    drop(new);
    Attributes::read(&image, &fs::metadata(&image)?, Xattrs::OfImages)?.apply(&volume, Xattrs::OfImages)
}

/// Copies a directory to the file system of the volumes, durably. Returns the guard of the copy, and its path.
pub(crate) fn copy_aside(dir: &Path, from: &Path) -> Result<(tempfile::TempDir, PathBuf), crate::Error> {
    let copied = || {
        let aside = aside(dir)?;
        let to = aside.path().join("content");
        copy(from, &to, &mut Linked::new())?;
        rustix::fs::syncfs(File::open(&to)?)?;
        Ok((aside, to))
    };
    copied().map_err(crate::Error::file("copy", from))
}

fn copy_below(from: &Path, to: &Path, linked: &mut Linked) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()), linked)?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path, linked: &mut Linked) -> io::Result<()> {
    let metadata = match fs::symlink_metadata(from) {
        // overlayfs lists a whiteout if its directory is in only one layer, and has no origin.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    let inode = (metadata.dev(), metadata.ino());
    // A file system without hard links gets another copy.
    if linked.get(&inode).is_some_and(|first| fs::hard_link(first, to).is_ok()) {
        return Ok(());
    }
    match FileType::from_raw_mode(metadata.mode()) {
        FileType::Directory => fs::create_dir(to).and_then(|()| copy_below(from, to, linked))?,
        FileType::Symlink => symlink(fs::read_link(from)?, to)?,
        FileType::RegularFile => copy_content(from, to, metadata.len())?,
        kind => match mknodat(CWD, to, kind, Mode::empty(), metadata.rdev()) {
            // The volume's file system does not support this type of file, or only root on the host may create it.
            Err(Errno::PERM | Errno::OPNOTSUPP) => return Ok(()),
            created => created?,
        },
    }
    if !metadata.is_dir() && metadata.nlink() > 1 {
        linked.insert(inode, to.to_owned());
    }
    Attributes::read(from, &metadata, Xattrs::OfImages)?.apply(to, Xattrs::OfImages)
}

/// Holes stay holes. Otherwise a small image could fill the disk.
fn copy_content(from: &Path, to: &Path, size: u64) -> io::Result<()> {
    let (from, mut to) = (File::open(from)?, File::options().write(true).create_new(true).mode(0o600).open(to)?);
    let mut end = 0;
    while end < size {
        let start = match seek(&from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(size),
            found => found?,
        };
        end = seek(&from, SeekFrom::Hole(start))?;
        seek(&from, SeekFrom::Start(start))?;
        seek(&to, SeekFrom::Start(start))?;
        io::copy(&mut (&from).take(end - start), &mut to)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::{make_directory, names, open, remove},
        *,
    };
    use crate::Error;
    use std::os::unix::fs::{FileExt as _, PermissionsExt};

    #[test]
    fn an_empty_volume_is_filled_and_one_with_content_is_left_alone() {
        let host = tempfile::tempdir().unwrap();
        let (volumes, image) = (host.path().join("volumes"), host.path().join("image"));
        fs::create_dir_all(image.join("srv/data/below")).unwrap();
        fs::write(image.join("srv/data/below/file"), "first").unwrap();
        fs::set_permissions(image.join("srv/data/below/file"), PermissionsExt::from_mode(0o640)).unwrap();
        symlink("/etc/passwd", image.join("srv/data/link")).unwrap();
        open(&volumes).unwrap();
        make_directory(&volumes, "v").unwrap();

        fill(&volumes, "v", &image, Path::new("/srv/data"), false).unwrap();
        assert_eq!(fs::read_to_string(volumes.join("v/below/file")).unwrap(), "first");
        assert_eq!(fs::metadata(volumes.join("v/below/file")).unwrap().mode() & 0o7777, 0o640);
        assert_eq!(fs::read_link(volumes.join("v/link")).unwrap(), Path::new("/etc/passwd"));

        fs::write(volumes.join("v/below/file"), "second").unwrap();
        fill(&volumes, "v", &image, Path::new("/srv/data"), false).unwrap();
        assert_eq!(fs::read_to_string(volumes.join("v/below/file")).unwrap(), "second");

        make_directory(&volumes, "other").unwrap();
        fill(&volumes, "other", &image, Path::new("/not/there"), false).unwrap();
        assert_eq!(names(&volumes).unwrap(), ["other", "v"]);
        drop(remove(&volumes, "v").unwrap());
        assert!(matches!(remove(&volumes, "v"), Err(Error::NoSuchVolume(_))));
        assert_eq!(names(&volumes).unwrap(), ["other"]);
    }

    /// GNU tar is the independent check: it must write the same archive for both trees.
    #[test]
    fn a_new_volume_is_a_faithful_copy() {
        let host = tempfile::tempdir().unwrap();
        let (volumes, image) = (host.path().join("volumes"), host.path().join("image"));
        let app = image.join("app");
        fs::create_dir_all(app.join("shared")).unwrap();
        let sparse = File::create(app.join("sparse")).unwrap();
        sparse.write_all_at(b"middle", 1 << 30).and_then(|()| sparse.set_len(2 << 30)).unwrap();
        let sh = |script: &str, dir: &Path| {
            let done = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
            assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
            done.stdout
        };
        sh(
            "echo program >ping; ln ping shared/ping; ln -s /nowhere link; mkfifo pipe; mknod null c 1 3
             chown -hR 1000:1001 .; chmod 4750 ping; chmod 3770 shared .; touch -hd @1000000000.5 * .",
            &app,
        );
        // The values are CAP_NET_RAW, and an access control list that lets user 7 read.
        let capability = [[1, 0, 0, 2], [0, 0x20, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
        let entry = |tag: u8, id: u32| [[tag, 0, 4, 0], id.to_le_bytes()].concat();
        let acl =
            [vec![2, 0, 0, 0], entry(1, !0), entry(2, 7), entry(4, !0), entry(0x10, !0), entry(0x20, !0)].concat();
        for (path, name, value) in [
            ("ping", "security.capability", &capability[..]),
            ("shared", "system.posix_acl_default", &acl),
            ("pipe", "system.posix_acl_access", &acl),
            (".", "user.note", b"root"),
        ] {
            rustix::fs::lsetxattr(app.join(path), name, value, rustix::fs::XattrFlags::empty()).unwrap();
        }
        open(&volumes).unwrap();
        let archive = "tar -cf- --format=pax --sort=name --sparse --sparse-version=0.0 --xattrs --xattrs-include='*' \
                       --pax-option=delete=atime,delete=ctime,exthdr.name=pax,exthdr.mtime=0 .";
        for (name, mounted) in [("plain", false), ("mounted", true)] {
            make_directory(&volumes, name).unwrap();
            fill(&volumes, name, &image, Path::new("/app"), mounted).unwrap();
            assert!(sh(archive, &volumes.join(name)) == sh(archive, &app), "{name}");
        }
    }

    #[test]
    fn an_image_cannot_have_a_volume_filled_from_the_host() {
        let host = tempfile::tempdir().unwrap();
        let (volumes, image) = (host.path().join("volumes"), host.path().join("image"));
        fs::create_dir_all(&image).unwrap();
        fs::create_dir_all(host.path().join("secret/inner")).unwrap();
        symlink(host.path().join("secret"), image.join("data")).unwrap();
        open(&volumes).unwrap();
        make_directory(&volumes, "v").unwrap();
        fill(&volumes, "v", &image, Path::new("/data"), false).unwrap();
        assert_eq!(fs::read_dir(volumes.join("v")).unwrap().count(), 0);
    }
}
