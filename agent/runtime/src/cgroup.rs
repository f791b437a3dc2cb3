//! Finds the out-of-memory kills in a container's cgroup, and removes it, on v1 and v2.
//! libcontainer creates the cgroup itself.
//!
//! Containers run outside the daemon's systemd unit. With cgroup v2 and systemd before 254, their cgroups inside it
//! would block restarts of the daemon.

mod devices;
pub(crate) mod helper;
pub(crate) mod stats;

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use crate::Error;
pub(crate) use devices::Filter;

pub(crate) const ROOT: &str = "/sys/fs/cgroup";

/// How often a cgroup is checked before its removal fails. It becomes empty only when the kernel has finished with its
/// killed processes.
const EMPTY_TRIES: u32 = 200;
const EMPTY_PAUSE: Duration = Duration::from_millis(5);

/// The cgroup versions that a host has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cgroups {
    /// The host has no cgroups, so nothing can be limited.
    None,
    /// Version 1, perhaps with a version 2 hierarchy without controllers beside it.
    V1,
    /// Only version 2.
    Unified,
}

impl Cgroups {
    pub(crate) fn of_host() -> Self {
        if is_unified() {
            Self::Unified
        } else if hierarchies().is_empty() {
            Self::None
        } else {
            Self::V1
        }
    }
}

fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

fn hierarchies() -> Vec<PathBuf> {
    if is_unified() {
        vec![PathBuf::from(ROOT)]
    } else {
        fs::read_dir(ROOT).into_iter().flatten().flatten().map(|e| e.path()).collect()
    }
}

/// The paths at which a container sees the hierarchies of version 1, and their common directory. Each hierarchy is a
/// separate mount that must be made read-only by itself: libcontainer 0.9 ignores the `ro` option of these mounts, so a
/// container could lift its own `-m 64m`.
pub(crate) fn read_only_paths(cgroups: Cgroups) -> Vec<PathBuf> {
    match cgroups {
        Cgroups::V1 => {
            let is_mount = |path: &PathBuf| fs::symlink_metadata(path).is_ok_and(|there| there.is_dir());
            [PathBuf::from(ROOT)].into_iter().chain(hierarchies().into_iter().filter(is_mount)).collect()
        }
        // There is a single mount, and it is read-only.
        Cgroups::Unified | Cgroups::None => Vec::new(),
    }
}

/// Whether the number of processes can be limited.
pub(crate) fn limits_pids() -> bool {
    if is_unified() {
        let controllers = fs::read_to_string(Path::new(ROOT).join("cgroup.controllers")).unwrap_or_default();
        controllers.split_whitespace().any(|one| one == "pids")
    } else {
        Path::new(ROOT).join("pids/cgroup.procs").exists()
    }
}

/// The directories of this cgroup in all mounted hierarchies.
pub(crate) fn directories(cgroup: &str) -> Vec<PathBuf> {
    let relative = cgroup.trim_start_matches('/');
    if relative.is_empty() {
        return Vec::new();
    }
    hierarchies().into_iter().map(|root| root.join(relative)).filter(|dir| dir.is_dir()).collect()
}

/// The cgroup of a container's process, relative to the container's own, if the process has moved below that. Version 2 refuses
/// further processes in a cgroup whose children have controllers.
pub(crate) fn below(cgroup: &str, pid: i32) -> Option<String> {
    let table = is_unified().then(|| fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()).flatten()?;
    let own = Path::new(table.lines().find_map(|line| line.strip_prefix("0::"))?);
    let below = own.strip_prefix(Path::new("/").join(cgroup)).ok()?.to_str()?;
    (!below.is_empty()).then(|| below.to_owned())
}

/// Limits memory and swap together to `both`, or else to twice the memory, as Docker does. This is not left to libcontainer,
/// which fails on a kernel without swap accounting.
pub(crate) fn limit_swap(cgroup: &str, memory_bytes: u64, both: Option<u64>) -> io::Result<()> {
    let both = both.unwrap_or(memory_bytes.saturating_mul(2));
    if memory_bytes == 0 || both == u64::MAX {
        return Ok(());
    }
    // Version 1 limits the sum of memory and swap, and version 2 the swap alone.
    let (hierarchy, file, bytes) = match is_unified() {
        true => ("", "memory.swap.max", both.saturating_sub(memory_bytes)),
        false => ("memory", "memory.memsw.limit_in_bytes", both),
    };
    let path = Path::new(ROOT).join(hierarchy).join(cgroup.trim_start_matches('/')).join(file);
    if path.exists() { fs::write(path, bytes.to_string()) } else { Ok(()) }
}

/// The file of a cgroup's freezer, with its values for frozen and for thawed.
fn freezer(cgroup: &str) -> (PathBuf, &'static str, &'static str) {
    let (hierarchy, file, on, off) =
        if is_unified() { ("", "cgroup.freeze", "1", "0") } else { ("freezer", "freezer.state", "FROZEN", "THAWED") };
    (Path::new(ROOT).join(hierarchy).join(cgroup.trim_start_matches('/')).join(file), on, off)
}

pub(crate) fn has_freezer(cgroup: &str) -> bool {
    freezer(cgroup).0.exists()
}

pub(crate) fn freeze(cgroup: &str, frozen: bool) -> io::Result<()> {
    let (file, on, off) = freezer(cgroup);
    if !has_freezer(cgroup) {
        return Err(io::Error::other("this host has no freezer for cgroups"));
    }
    fs::write(file, if frozen { on } else { off })
}

pub(crate) fn is_frozen(cgroup: &str) -> bool {
    let (file, _, off) = freezer(cgroup);
    fs::read_to_string(file).is_ok_and(|state| state.trim() != off)
}

/// Whether all processes have stopped. [`is_frozen`] is already true while the kernel is still stopping them.
pub(crate) fn has_stopped(cgroup: &str) -> bool {
    let (file, on, _) = freezer(cgroup);
    match is_unified() {
        true => {
            fs::read_to_string(file.with_file_name("cgroup.events")).is_ok_and(|events| events.contains("frozen 1"))
        }
        false => fs::read_to_string(file).is_ok_and(|state| state.trim() == on),
    }
}

/// Thaws a cgroup. A frozen process handles no signal; on version 1, not even SIGKILL.
pub(crate) fn thaw(cgroup: &str) {
    if is_frozen(cgroup) {
        // If the thaw fails, the processes do not end, and the caller reports that.
        let _ = freeze(cgroup, false);
    }
}

/// Whether the kernel killed a process in this cgroup because of its memory limit.
pub(crate) fn oom_killed(cgroup: &str) -> bool {
    oom_kills(cgroup) > 0
}

pub(crate) fn oom_kills(cgroup: &str) -> u64 {
    let relative = cgroup.trim_start_matches('/');
    let file = if is_unified() {
        Path::new(ROOT).join(relative).join("memory.events")
    } else {
        Path::new(ROOT).join("memory").join(relative).join("memory.oom_control")
    };
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
}

/// Sends SIGKILL to all processes in the cgroup and below it. Frozen ones then run no more code of their own.
pub(crate) fn kill(cgroup: &str) {
    directories(cgroup).iter().for_each(|dir| kill_tree(dir));
}

fn kill_tree(dir: &Path) {
    kill_all(dir);
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|t| t.is_dir())).for_each(|entry| kill_tree(&entry.path()));
}

/// Kills all processes in the cgroup and removes it from all hierarchies. Does nothing if it does not exist.
pub(crate) fn remove(cgroup: &str) -> Result<(), Error> {
    if is_frozen(cgroup) {
        kill(cgroup);
        thaw(cgroup);
    }
    let mut first = None;
    for dir in directories(cgroup) {
        if let Err(source) = remove_tree(&dir) {
            first.get_or_insert(Error::File { doing: "remove the cgroup", path: dir, source });
        }
    }
    first.map_or(Ok(()), Err)
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    // Usually the cgroup has no processes and no child cgroups, so this succeeds.
    match fs::remove_dir(dir) {
        Ok(()) => return Ok(()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(_) => {}
    }
    for entry in fs::read_dir(dir)?.flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    let mut last = Ok(());
    for _ in 0..EMPTY_TRIES {
        kill_all(dir);
        last = fs::remove_dir(dir);
        match &last {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(_) => thread::sleep(EMPTY_PAUSE),
            Ok(()) => return Ok(()),
        }
    }
    last
}

fn kill_all(dir: &Path) {
    // If a process cannot be killed, the directory stays busy, and the caller reports that.
    for pid in fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default().lines() {
        if let Some(pid) = pid.parse().ok().filter(|pid| *pid > 0).and_then(rustix::process::Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }
}
