//! `lab down`. Removes what it finds, not what should exist, so it also works after a crash.

use nix::mount::{MntFlags, umount2};
use rustix::process::Signal;
use std::{fs, path::Path, time::Duration};

use super::{
    cgroup,
    host::{end, kill_all},
    init,
    layout::{self, Layout, cannot, init_pid},
    state::{Lock, no_lab},
};
use crate::failure::Failure;

const KILL_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn down(layout: &Layout) -> Result<(), Failure> {
    // Check before taking the lock, which would create a file.
    if !layout.dir().exists() {
        return Err(no_lab(layout));
    }
    let lock = Lock::take(layout)?;
    if !layout.dir().exists() {
        lock.remove()?;
        return Err(no_lab(layout));
    }
    remove(layout, lock)
}

/// Tries every step. Removes the directory last, and only if all other steps succeeded, because its files name what
/// else there is to remove.
pub(super) fn remove(layout: &Layout, lock: Lock) -> Result<(), Failure> {
    let hosts = layout.hosts();
    let names = layout::names(&hosts)?;
    // Keep these locks until the end, so that an interrupted `lab up` that still runs cannot start another process.
    let dirs = names.iter().map(|name| hosts.join(name)).chain([layout.switch()]);
    let locks: Result<Vec<_>, Failure> = dirs.filter(|dir| dir.exists()).map(|dir| Ok(init::lock_dir(&dir)?)).collect();
    let _locks = locks?;
    let ended = super::each(names, |name| kill_all(&hosts.join(&name), layout.lab_cgroup().as_deref(), &name));
    let switch = end(&init_pid(&layout.switch()), Signal::KILL, KILL_TIMEOUT, "the switch");
    ended.and(switch)?;
    let cgroups = layout.lab_cgroup().map_or(Ok(()), |cgroup| cgroup::remove(&cgroup));
    let mounts = unmount_below(&layout.dir());
    cgroups.and(mounts)?;
    let dir = layout.dir();
    fs::remove_dir_all(&dir).map_err(|e| cannot("remove", &dir, &e))?;
    lock.remove()?;
    // Remove the directory of all labs too. This fails if it contains another lab.
    if let Some(root) = dir.parent() {
        let _ = fs::remove_dir(root);
    }
    Ok(())
}

/// Unmounts everything below `dir`. There is rarely anything, because hosts mount in their own namespaces.
fn unmount_below(dir: &Path) -> Result<(), Failure> {
    let table = Path::new("/proc/self/mountinfo");
    let text = fs::read(table).map_err(|e| cannot("read", table, &e))?;
    let mut first = Ok(());
    // In reverse order, because later mounts may lie on earlier ones.
    let points = shoal_runtime::MountEntry::parse_all(&text).into_iter().map(|mount| mount.point);
    for point in points.rev().filter(|point| point.starts_with(dir)) {
        if let Err(e) = umount2(&point, MntFlags::MNT_DETACH) {
            first = first.and(Err(cannot("unmount", &point, &e.into())));
        }
    }
    first
}
