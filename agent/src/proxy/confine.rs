//! Takes from the proxy's process all that it does not need, before it reads a byte from the internet. The process must have
//! only one thread meanwhile.

mod filter;

use nix::{
    errno::Errno,
    sys::prctl,
    unistd::{Gid, Uid, chdir, chroot, close, setgroups, setresgid, setresuid},
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
use shoal_runtime::{enter_limited_cgroup, remove_empty_cgroups};
use std::{fs, io, os::fd::RawFd, path::Path};

/// The proxy's user and group. Containers share the host's ids, and their images use those of system users, 65532 and 65534.
/// Neither `useradd` nor systemd gives out this one, and a user namespace with 65,536 ids has it.
const ID: u32 = 65_523;
/// Each process has a cgroup of its own, because a retiring one must not take memory from its successor.
const CGROUP_PREFIX: &str = "proxy-";
/// The default limit is one such part of the host's memory, or else the floor.
const MEMORY_PARTS: u64 = 4;
const MEMORY_FLOOR_BYTES: u64 = 256 << 20;
const OOM_SCORE_ADJ: &str = "/proc/self/oom_score_adj";

/// The memory limit on a host with so much memory, unless its settings have one.
pub(crate) fn default_memory_bytes(of_host: u64) -> u64 {
    (of_host / MEMORY_PARTS).max(MEMORY_FLOOR_BYTES) >> 20 << 20
}

/// Removes the cgroups of the processes that have ended.
pub(crate) fn remove_cgroups(parent: &str) {
    if remove_empty_cgroups(parent, CGROUP_PREFIX) {
        tracing::warn!("the kernel has ended a proxy of this host for lack of memory: see the setting proxy-memory");
    }
}

/// Closes all descriptors but the standard streams. Call it before the process opens any.
pub(super) fn close_inherited() -> io::Result<()> {
    let names = fs::read_dir("/proc/self/fd")?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    for fd in names.iter().filter_map(|name| name.to_str()?.parse::<RawFd>().ok()).filter(|fd| *fd > 2) {
        // One of them was the directory, which is closed by now.
        let _ = close(fd);
    }
    Ok(())
}

/// Limits the process's memory, and gives up the daemon's protection from the out-of-memory killer. A host that allows
/// neither still serves its routes.
pub(super) fn limit_memory(cgroup_parent: &str, bytes: u64) {
    remove_cgroups(cgroup_parent);
    let cgroup = format!("{cgroup_parent}/{CGROUP_PREFIX}{:08x}", rand::random::<u32>());
    if let Err(error) = enter_limited_cgroup(&cgroup, bytes) {
        tracing::warn!(%error, "the kernel does not limit the proxy's memory");
    }
    if fs::read_to_string(OOM_SCORE_ADJ).is_ok_and(|score| score.starts_with('-'))
        && let Err(error) = fs::write(OOM_SCORE_ADJ, "0")
    {
        tracing::warn!(%error, "the proxy keeps the daemon's out-of-memory score");
    }
}

/// Afterwards the process has no capabilities, sees no files, cannot be traced by other processes of its user, and has only
/// the system calls of [`filter`].
pub(super) fn drop_privileges(root: &Path) -> io::Result<()> {
    chroot(root)?;
    chdir("/")?;
    let (user, group) = (Uid::from_raw(ID), Gid::from_raw(ID));
    match setresgid(group, group, group).and_then(|()| setgroups(&[])).and_then(|()| setresuid(user, user, user)) {
        // A user namespace may have no other user than its root.
        Ok(()) | Err(Errno::EINVAL) => {}
        Err(errno) => return Err(errno.into()),
    }
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    prctl::set_dumpable(false)?;
    prctl::set_no_new_privs()?;
    filter::load().map_err(|error| io::Error::other(format!("cannot load the seccomp filter: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_limit_follows_the_host_down_to_a_floor() {
        for (host_mib, limit_mib) in [(470, 256), (1001, 256), (2001, 500), (65_536, 16_384)] {
            assert_eq!(default_memory_bytes(host_mib << 20), limit_mib << 20);
        }
    }
}
