//! Creates directories in a volume, for mounts with the label [`shoal_common::setting::CREATE_SUBPATH`].

use rustix::{
    fs::{Gid, Mode, OFlags, Uid, fchmod, fchown, fstat, mkdirat},
    io::Errno,
    process::geteuid,
};
use std::{
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use crate::container::rootfs::open_inside;

const NEW_MODE: u32 = 0o755;

/// Creates `path` and the directories above it, unless something is there. No link in the volume leads out of it.
pub(crate) fn create(volume: &Path, path: &Path) -> io::Result<()> {
    let mut above = PathBuf::from(".");
    for name in path {
        let (parent, here) = (open_inside(volume, &above, OFlags::PATH | OFlags::DIRECTORY)?, above.join(name));
        if open_inside(volume, &here, OFlags::PATH).is_err() {
            match mkdirat(parent, name, Mode::from_raw_mode(NEW_MODE)) {
                // The mode must not depend on the umask, because `hand_over` looks for it.
                Ok(()) => fchmod(directory(volume, &here)?, Mode::from_raw_mode(NEW_MODE))?,
                // Another container has just created it.
                Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        above = here;
    }
    Ok(())
}

/// Creates an empty file, unless something is there.
pub(crate) fn create_file(volume: &Path, path: &Path) -> io::Result<()> {
    let (above, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
    create(volume, above)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match rustix::fs::openat(directory(volume, &Path::new(".").join(above))?, name, flags, Mode::from_raw_mode(0o644)) {
        Ok(_) | Err(Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Lets the container write to a directory that is still as it was created, possibly for another container. It gets the
/// owner and the mode that the image has at `target`. If those are as plain, it goes to `user`, a uid and a gid.
pub(crate) fn hand_over(volume: &Path, path: &Path, rootfs: &Path, target: &Path, user: (u32, u32)) -> io::Result<()> {
    let attributes = |dir: &OwnedFd| fstat(dir).map(|it| (it.st_uid, it.st_gid, it.st_mode & 0o7777));
    let is_plain = |(uid, _, mode): &(u32, u32, u32)| *uid == geteuid().as_raw() && *mode == NEW_MODE;
    // The subpath may be a file.
    let Ok(dir) = directory(volume, &Path::new(".").join(path)) else { return Ok(()) };
    if !is_plain(&attributes(&dir)?) {
        return Ok(());
    }
    let of_image = directory(rootfs, target).ok().map(|it| attributes(&it)).transpose()?;
    let (uid, gid, mode) = of_image.filter(|it| !is_plain(it)).unwrap_or((user.0, user.1, NEW_MODE));
    fchown(&dir, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
    Ok(fchmod(&dir, Mode::from_raw_mode(mode))?)
}

fn directory(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    open_inside(root, path, OFlags::RDONLY | OFlags::DIRECTORY)
}
