//! The cgroups of a lab's containers, in all mounted hierarchies (version 1, 2 or both).

use rustix::{
    fs::{Access, AtFlags, CWD, accessat},
    process::{Pid, Signal, kill_process},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use super::layout::cannot;
use crate::failure::Failure;

const ROOT: &str = "/sys/fs/cgroup";
/// The parent cgroup of all labs.
const ABOVE_LABS: &str = "shoal";

/// How often to try removing a cgroup. A killed process leaves its cgroup only when the kernel has cleaned up.
const EMPTY_TRIES: u32 = 400;
const EMPTY_PAUSE: Duration = Duration::from_millis(5);

/// True if this user may create cgroups in every hierarchy. A container needs a cgroup in all of them.
pub(super) fn are_ours() -> bool {
    hierarchies().iter().all(|root| accessat(CWD, root, Access::WRITE_OK, AtFlags::EACCESS).is_ok())
}

/// Kills all processes in the cgroup and below it, and removes the cgroups from all hierarchies.
pub(super) fn remove(cgroup: &str) -> Result<(), Failure> {
    let mut first = Ok(());
    for root in hierarchies() {
        let dir = root.join(cgroup.trim_start_matches('/'));
        if let Err(e) = remove_tree(&dir) {
            first = first.and(Err(cannot("remove the cgroup", &dir, &e)));
        }
        // This fails if other labs still use the directory.
        let _ = fs::remove_dir(root.join(ABOVE_LABS));
    }
    first
}

/// Thaws the cgroup and all below it. On version 1, a frozen process does not even die of SIGKILL.
pub(super) fn thaw(cgroup: &str) {
    thaw_tree(&Path::new(ROOT).join("freezer").join(cgroup.trim_start_matches('/')));
}

fn thaw_tree(dir: &Path) {
    // If this fails, the caller reports the processes that do not end.
    let _ = fs::write(dir.join("freezer.state"), "THAWED");
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|t| t.is_dir())).for_each(|entry| thaw_tree(&entry.path()));
}

fn hierarchies() -> Vec<PathBuf> {
    let root = Path::new(ROOT);
    if root.join("cgroup.controllers").exists() {
        return vec![root.to_owned()];
    }
    fs::read_dir(root).into_iter().flatten().flatten().map(|e| e.path()).filter(|dir| dir.is_dir()).collect()
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    let gone = |result: io::Result<()>| match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    // Usually the cgroup does not exist or is empty.
    if gone(fs::remove_dir(dir)).is_ok() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)?.flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    let mut last = Ok(());
    for _ in 0..EMPTY_TRIES {
        for pid in fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default().lines() {
            if let Some(pid) = pid.parse().ok().filter(|pid| *pid > 0).and_then(Pid::from_raw) {
                // An error is ignored: if the process survives, removing the directory fails below.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        last = gone(fs::remove_dir(dir));
        if last.is_ok() {
            break;
        }
        thread::sleep(EMPTY_PAUSE);
    }
    last
}
