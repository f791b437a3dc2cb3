//! Lets a container join the IPC namespace and the `/dev/shm` of another one.

use rustix::{
    fs::CWD,
    mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};
use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
};

use crate::{
    container::{record::Dir, rootfs},
    process::{
        self,
        failure::{Failure, os},
    },
    spec::{SHARED_IPC, SHARED_SHM, SHM},
};

/// Mounts both in the directory `dir` of this container, where its configuration names them.
pub(super) fn borrow(other: &str, dir: &Dir) -> Result<(), Failure> {
    let gone = || Failure::NoIpc(other.to_owned());
    let started = Dir(dir.path().with_file_name(other)).started()?.ok_or_else(gone)?;
    let [ipc, mounts] = ["ipc", "mnt"].map(|kind| File::open(format!("/proc/{}/ns/{kind}", started.pid)));
    // This check comes after the files are open, because the pid may belong to another process by now.
    let is_its = process::open(&started).map_err(os("check the container whose IPC namespace is shared"))?.is_some();
    let (Ok(ipc), Ok(mounts), true) = (ipc, mounts, is_its) else { return Err(gone()) };
    let attach = || {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        File::create(dir.at(SHARED_IPC))?;
        fs::create_dir_all(dir.at(SHARED_SHM))?;
        for (tree, name) in [(open_tree(&ipc, "", flags)?, SHARED_IPC), (shm_of(&mounts)?, SHARED_SHM)] {
            move_mount(&tree, "", CWD, dir.at(name), MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        }
        io::Result::Ok(())
    };
    attach().map_err(os("share the IPC namespace of another container"))
}

/// A copy of the mount `/dev/shm` of a mount namespace. Only a thread inside the namespace may make one.
fn shm_of(mounts: &File) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_SYMLINK_NOFOLLOW;
    rootfs::inside(|| rootfs::enter_mounts(mounts), || Ok(open_tree(CWD, SHM, flags)?))
}
