//! Reads and writes the files of containers. The work is done by a thread whose root is the container's, so that no link in
//! the container leads to the host's files.

use nix::sched::{CloneFlags, setns, unshare};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind_recursive, mount_remount, unmount};
use shoal_image::{
    ids::Ids,
    paths::{make_directory, resolve},
};
use std::{
    env,
    fs::File,
    io,
    os::unix::fs::chroot,
    path::{Path, PathBuf},
    thread,
};

use super::{Runtime, blocking};
use crate::{
    ContainerConfig, ContainerState, Error, Exit, mounts,
    record::{Dir, Record, now_ms},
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

    /// Gives a container its files and volumes without starting it. It then counts as ended, with the reason
    /// [`Exit::UNSTARTED`], so its first start keeps its files like any restart. Does nothing if it exists.
    pub async fn create(&self, config: ContainerConfig) -> Result<(), Error> {
        self.check_new(&config.id)?;
        if self.status(&config.id).is_ok() {
            return Ok(());
        }
        let (this, image) = (self.clone(), self.0.images.inspect(&config.spec.image)?);
        // On a separate task, so that a caller that goes away does not leave it half done.
        let whole = tokio::spawn(async move {
            let (id, runtime) = (config.id.clone(), this.clone());
            let (dir, lock) = blocking("prepare a container", move || runtime.prepare(config, &image, None)).await?;
            let record = this.record(&id)?;
            let made = blocking("create a container", move || make_files(&record, &dir)).await;
            drop(lock);
            this.end_start(&id).await?;
            if made.is_err() {
                this.remove(&id).await?;
            }
            made
        });
        whole.await.map_err(|_| Error::Worker("create a container"))?
    }
}

impl Exit {
    /// The reason of a container that has only been created. It is stored, so it must not change.
    pub const UNSTARTED: &str = "it has never been started";

    pub fn is_unstarted(&self) -> bool {
        self.reason.as_deref() == Some(Self::UNSTARTED)
    }
}

fn make_files(record: &Record, dir: &Dir) -> Result<(), Error> {
    let complete = || {
        let ids = Ids::read()?;
        rootfs::mount_overlay(record, dir, &ids)?;
        rootfs::complete(record, dir, &ids)
    };
    inside(rootfs::leave_host_mounts, complete).map_err(Error::file("create the root file system in", dir.path()))?;
    dir.write_exit(&Exit { code: 0, oom: false, finished_at_ms: now_ms(), reason: Some(Exit::UNSTARTED.to_owned()) })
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

/// Mounts what a container has while it runs, except what was in memory.
fn assemble(record: &Record, dir: &Dir) -> io::Result<()> {
    rootfs::leave_host_mounts()?;
    rootfs::mount_overlay(record, dir, &Ids::read()?)?;
    mounts::attach(record, dir).map_err(|failure| io::Error::other(failure.to_string()))?;
    let (root, read_only) = (dir.at("rootfs"), MountFlags::BIND | MountFlags::RDONLY);
    for mount in mounts::specified(record, dir).iter().filter(|mount| mount["type"] == "bind") {
        let path = |key: &str| Path::new(mount[key].as_str().unwrap_or_default());
        let place = mount_point(&root, path("destination"), path("source").is_dir())?;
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

/// Before the first start, it exists only if the image has it.
fn mount_point(root: &Path, target: &Path, is_directory: bool) -> io::Result<PathBuf> {
    if is_directory {
        return make_directory(root, target);
    }
    let target = resolve(root, target)?;
    make_directory(root, target.parent().unwrap_or(&target))?;
    let place = root.join(target);
    if !place.exists() {
        File::create_new(&place)?;
    }
    Ok(place)
}

fn change_root(root: &Path) -> io::Result<()> {
    chroot(root)?;
    env::set_current_dir("/")
}
