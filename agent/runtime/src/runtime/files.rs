//! Reads and writes the files of containers. The work is done by a thread whose root is the container's, so that no link in
//! the container leads to the host's files.

use nix::sched::{CloneFlags, setns, unshare};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind_recursive, mount_remount, unmount};
use shoal_image::{ids::Ids, paths::resolve};
use std::{env, fs::File, io, os::unix::fs::chroot, path::Path, thread};

use super::{Runtime, blocking};
use crate::{
    ContainerState, Error, mounts,
    record::{Dir, Record},
    rootfs,
};

impl Runtime {
    /// Runs `work` among the files of a container. One that has ended cannot be started meanwhile.
    pub async fn among_files(
        &self,
        id: &str,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<(), Error> {
        let (this, container, state) = (self.clone(), id.to_owned(), self.status(id)?.state);
        let (record, dir) = (self.record(id)?, self.dir(id));
        blocking("copy files", move || {
            let done = if let ContainerState::Running { pid, .. } = state {
                inside(|| enter(pid), work)
            } else {
                let lock = this.0.locks.take(&container).map_err(Error::file("lock", this.0.locks.path(&container)))?;
                let _lock = lock.ok_or_else(|| Error::Exists(container.clone()))?;
                inside(|| assemble(&record, &dir), work)
            };
            done.map_err(|source| Error::Copy { container, source })
        })
        .await
    }

    /// The same for a container that has never been started, and so has only the files of its image. They are read-only.
    pub async fn among_files_of_image(
        &self,
        id: &str,
        image: &str,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<(), Error> {
        let (container, image, layers) = (id.to_owned(), self.0.images.inspect(image)?, self.0.images.layers_dir());
        blocking("copy files", move || {
            let enter = || {
                rootfs::leave_host_mounts()?;
                rootfs::mount_image(&layers, &image.layers)?;
                change_root(&layers)
            };
            inside(enter, work).map_err(|source| Error::Copy { container, source })
        })
        .await
    }
}

/// The thread ends afterwards, and its mounts with it.
fn inside(
    enter: impl FnOnce() -> io::Result<()> + Send,
    work: impl FnOnce() -> io::Result<()> + Send,
) -> io::Result<()> {
    let apart = || {
        unshare(CloneFlags::CLONE_FS)?;
        enter()?;
        work()
    };
    thread::scope(|scope| scope.spawn(apart).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Takes a copy of a running container's mounts, without `/proc`: its links lead to the files of other processes.
#[allow(clippy::disallowed_methods, reason = "the thread is its own, and ends afterwards")]
fn enter(pid: i32) -> io::Result<()> {
    setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
    rootfs::leave_host_mounts()?;
    unmount("/proc", UnmountFlags::DETACH)?;
    // Some of its files cannot be read, which would end a copy of the whole container.
    let _ = unmount("/sys", UnmountFlags::DETACH);
    Ok(())
}

/// Mounts what an ended container has had, except what was in memory.
fn assemble(record: &Record, dir: &Dir) -> io::Result<()> {
    rootfs::leave_host_mounts()?;
    rootfs::mount_overlay(record, dir, &Ids::read()?)?;
    mounts::attach(record, dir).map_err(|failure| io::Error::other(failure.to_string()))?;
    let (root, read_only) = (dir.at("rootfs"), MountFlags::BIND | MountFlags::RDONLY);
    for mount in mounts::specified(record, dir).iter().filter(|mount| mount["type"] == "bind") {
        let path = |key: &str| Path::new(mount[key].as_str().unwrap_or_default());
        let place = root.join(resolve(&root, path("destination"))?);
        mount_bind_recursive(path("source"), &place)?;
        if mount["options"].as_array().is_some_and(|options| options.contains(&"ro".into())) {
            mount_remount(&place, read_only, "")?;
        }
    }
    if record.options.read_only {
        mount_remount(&root, read_only, "")?;
    }
    change_root(&root)
}

fn change_root(root: &Path) -> io::Result<()> {
    chroot(root)?;
    env::set_current_dir("/")
}
