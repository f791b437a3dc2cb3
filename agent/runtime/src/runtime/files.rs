//! Reads and writes the files of containers. The work is done by a thread whose root is the container's, so that no link in
//! the container leads to the host's files.

use rustix::mount::{UnmountFlags, unmount};
use shoal_image::{ids::Ids, paths::make_directory};
use std::{env, fs::File, io, os::unix::fs::chroot, path::Path, thread, time::Duration};

use super::{Runtime, blocking};
use crate::{
    ContainerState, Error, Exit,
    container::{
        mount::{Depth, Tree},
        record::{Dir, Record, now_ms},
        rootfs::{self, inside},
    },
    spec::{mounts, trees::Trees},
};

/// How often a copy tries to lock a container that does not run, and the pause between two attempts.
const LOCK_ATTEMPTS: usize = 250;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

impl Runtime {
    /// Runs `work` on a thread whose root is the container's. A container that has ended cannot be started meanwhile.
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
                let _lock = this.lock_for_copy(&container)?;
                inside(|| assemble(&record, &dir), work)
            };
            done.map_err(|source| Error::Copy { container, source })
        })
        .await
    }

    /// Waits for the lock of a container that does not run. `docker cp` reads a path and then writes to it at once,
    /// while the first copy may still hold the lock.
    fn lock_for_copy(&self, id: &str) -> Result<File, Error> {
        for _ in 0..LOCK_ATTEMPTS {
            if let Some(lock) = self.0.locks.take(id).map_err(Error::file("lock", self.0.locks.path(id)))? {
                return Ok(lock);
            }
            thread::sleep(LOCK_PAUSE);
        }
        Err(Error::Exists(id.to_owned()))
    }
}

impl Exit {
    /// The exit reason of a container that has only been created. It is stored, so it must not change.
    pub const UNSTARTED: &str = "it has never been started";

    pub fn is_unstarted(&self) -> bool {
        self.reason.as_deref() == Some(Self::UNSTARTED)
    }
}

/// Creates the files of a container before its first start.
pub(super) fn make_files(record: &Record, dir: &Dir) -> Result<(), Error> {
    let complete = || {
        let ids = Ids::read()?;
        rootfs::mount_overlay(record, dir, &ids)?;
        rootfs::complete(record, dir, &ids)?;
        make_directory(&dir.at("rootfs"), &record.cwd).map(drop)
    };
    inside(rootfs::leave_host_mounts, complete).map_err(Error::file("create the root file system in", dir.path()))?;
    dir.write_exit(&Exit {
        code: 0,
        signal: None,
        oom: false,
        finished_at_ms: now_ms(),
        reason: Some(Exit::UNSTARTED.to_owned()),
    })
}

/// Enters a copy of a running container's mounts. `/proc` is unmounted, because its links lead to other processes' files.
fn enter(pid: i32) -> io::Result<()> {
    rootfs::enter_mounts(&File::open(format!("/proc/{pid}/ns/mnt"))?)?;
    rootfs::leave_host_mounts()?;
    unmount("/proc", UnmountFlags::DETACH)?;
    // Some files in `/sys` cannot be read, which would abort a copy of the whole container.
    let _ = unmount("/sys", UnmountFlags::DETACH);
    // The daemon has no device filter, and the container may exchange a file for a device during the copy.
    Tree::at(Path::new("/"))?.forbid_devices(Depth::All)
}

/// Mounts the file systems that a container has while it runs, except those in memory.
fn assemble(record: &Record, dir: &Dir) -> io::Result<()> {
    rootfs::leave_host_mounts()?;
    rootfs::mount_overlay(record, dir, &Ids::read()?)?;
    let root = dir.at("rootfs");
    let attached = mounts::attach(record, dir).and_then(|()| Trees::at_rest(record, dir)?.attach(&root, None));
    attached.map_err(|failure| io::Error::other(failure.to_string()))?;
    change_root(&root)
}

fn change_root(root: &Path) -> io::Result<()> {
    chroot(root)?;
    env::set_current_dir("/")
}
