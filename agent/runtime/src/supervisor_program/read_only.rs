//! Opens a program so that no process that runs it can be used to change its file.
//!
//! Each process of a container begins as a fork of its supervisor, and some never run another program. The container can open the
//! supervisor's file through their `/proc/PID/exe`, and would write to it as soon as nothing runs it (CVE-2019-5736).

use nix::{
    libc::O_PATH,
    sched::{CloneFlags, unshare},
};
use rustix::{
    fs::{MemfdFlags, SealFlags, StatVfsMountFlags, fcntl_add_seals, fstatvfs, memfd_create, statvfs},
    io::Errno,
    mount::{MountFlags, mount_remount},
};
use std::{
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    thread,
};

/// Opens the file on a read-only mount. Where that fails, as after an upgrade has deleted the file, it returns a sealed copy, which
/// costs its size in memory.
pub(super) fn open(file: &File) -> io::Result<File> {
    // Only this thread enters the new mount namespace, which ends with it. Nobody can make a mount writable that is in none.
    let mounted =
        thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, || remounted(file)).ok()?.join().ok());
    mounted.and_then(Result::ok).map_or_else(|| sealed_copy(file), Ok)
}

/// Opens a file only to name it.
pub(super) fn handle(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(O_PATH).open(path)
}

/// A path that leads to the open file, whatever has happened to its name.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens the file again in a new mount namespace, in which its mount is read-only. The flags of a mount do not propagate.
fn remounted(file: &File) -> io::Result<File> {
    let path = fs::read_link(path_of(file))?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    // In a user namespace, a mount must keep these.
    let kept = [(StatVfsMountFlags::NOSUID, MountFlags::NOSUID), (StatVfsMountFlags::NODEV, MountFlags::NODEV)];
    let has = statvfs(&path)?.f_flag;
    let kept: MountFlags = kept.into_iter().filter(|(flag, _)| has.contains(*flag)).map(|(_, flag)| flag).collect();
    // EINVAL means that a path is not a mount point.
    let mut tries = path.ancestors().map(|at| mount_remount(at, MountFlags::BIND | MountFlags::RDONLY | kept, c""));
    tries.find(|tried| *tried != Err(Errno::INVAL)).transpose()?;

    let again = handle(&path)?;
    let identity = |file: &File| file.metadata().map(|file| (file.dev(), file.ino()));
    match identity(&again)? == identity(file)? && fstatvfs(&again)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        true => Ok(again),
        false => Err(io::Error::other("its path leads to no read-only mount of it")),
    }
}

fn sealed_copy(file: &File) -> io::Result<File> {
    let mut copy = File::from(memfd_create(c"shoal", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    io::copy(&mut File::open(path_of(file))?, &mut copy)?;
    fcntl_add_seals(&copy, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn a_file_cannot_be_changed_through_its_handle_also_if_its_name_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        for is_replaced in [false, true] {
            fs::write(&path, "first").unwrap();
            let file = handle(&path).unwrap();
            if is_replaced {
                fs::remove_file(&path).and_then(|()| fs::write(&path, "second")).unwrap();
            }
            let protected = open(&file).unwrap();
            let written = File::options().write(true).open(path_of(&protected)).and_then(|mut it| it.write(b"x"));
            assert!(written.is_err(), "replaced: {is_replaced}");
            assert_eq!(fs::read_to_string(path_of(&protected)).unwrap(), "first");
        }
    }
}
