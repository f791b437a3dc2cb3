//! Gives a lab the privileges that it needs: those of root, or those of a user namespace in which the user is root.
//!
//! This namespace maps only the user, to uid 0, so neither root nor `newuidmap` is needed. The kernel lets its owner
//! create the namespaces, links and mounts of a lab. The namespace exists as long as one process of the lab runs, and
//! later commands join it through such a process. If none runs, a new namespace works as well, because all files belong
//! to the user.
//!
//! A daemon does not ask whether it has root on the machine. It detects which users exist
//! (`agent/image/src/files/ids.rs`), and whether there are cgroups (`agent/runtime/src/cgroup.rs`).

use nix::{
    errno::Errno,
    sched::{CloneFlags, setns, unshare},
    unistd::{getegid, geteuid},
};
use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};

use super::{
    host::living,
    layout::{self, Layout, cannot, init_pid},
    process::Process,
};
use crate::failure::{Exit, Failure};

/// Sysctls that can forbid user namespaces, with the value that forbids them and one that allows them.
const SWITCHES: &[(&str, &str, &str)] = &[
    ("user.max_user_namespaces", "0", "15000"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
];

/// Only the owner may use a lab, because its records name processes to kill and paths to remove.
pub(super) fn check_owner(layout: &Layout) -> Result<(), Failure> {
    let dir = layout.dir();
    let owner = match fs::metadata(&dir) {
        Ok(found) => found.uid(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(cannot("look at", &dir, &e)),
    };
    if owner == geteuid().as_raw() {
        return Ok(());
    }
    let message =
        format!("lab {} in {} belongs to user {owner}: only that user may use it", layout.lab(), dir.display());
    Err(Failure::new(Exit::NotAllowed, message))
}

/// Enters the lab's user namespace, unless the caller is root. The caller must have a single thread.
pub(super) fn become_root(layout: &Layout) -> Result<(), Failure> {
    if geteuid().is_root() {
        return Ok(());
    }
    match member(layout)? {
        Some(member) => join(&member).map_err(|e| {
            let message = format!("cannot join the user namespace of lab {}: {e}", layout.lab());
            Failure::new(Exit::NotAllowed, message)
        }),
        None => make().map_err(|e| refused(&e)),
    }
}

/// Whether [`become_root`] has entered a user namespace.
pub(super) fn is_rootless() -> bool {
    fs::read_to_string("/proc/self/setgroups").is_ok_and(|it| it.trim() == "deny")
}

/// Finds a running process in the lab's user namespace.
fn member(layout: &Layout) -> Result<Option<Process>, Failure> {
    let hosts = layout::names(&layout.hosts())?.into_iter().map(|name| layout.hosts().join(name));
    for dir in [layout.switch()].into_iter().chain(hosts) {
        if let Some(process) = living(&init_pid(&dir))? {
            return Ok(Some(process));
        }
    }
    Ok(None)
}

#[allow(clippy::disallowed_methods, reason = "in a process of one thread, without an async runtime")]
fn join(member: &Process) -> io::Result<()> {
    let handle = member.open()?.ok_or_else(|| io::Error::other("its last process has just ended"))?;
    Ok(setns(handle, CloneFlags::CLONE_NEWUSER)?)
}

fn make() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER)?;
    // user_namespaces(7): an unprivileged user may map its group only after giving up setgroups(2). Otherwise it could
    // drop a group that denies access.
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("0 {user} 1\n"))?;
    fs::write("/proc/self/gid_map", format!("0 {group} 1\n"))
}

/// Explains the kernel's error, with its likely cause and a remedy.
fn refused(e: &io::Error) -> Failure {
    let read = |name: &str| fs::read_to_string(Path::new("/proc/sys").join(name.replace('.', "/"))).ok();
    Failure::new(Exit::NotAllowed, refusal(e, read))
}

fn refusal(e: &io::Error, sysctl: impl Fn(&str) -> Option<String>) -> String {
    let off = SWITCHES.iter().filter(|(name, off, _)| sysctl(name).is_some_and(|value| value.trim() == *off));
    let off: Vec<String> =
        off.map(|(name, off, on)| format!("{name} is {off}; 'sysctl {name}={on}' as root allows it")).collect();
    let why = match e.raw_os_error().map(Errno::from_raw) {
        _ if !off.is_empty() => off.join(", "),
        Some(Errno::ENOSPC) => "there are too many of them, or they are nested too deep".to_owned(),
        Some(Errno::EINVAL | Errno::ENOSYS) => "it was built without CONFIG_USER_NS".to_owned(),
        Some(Errno::EPERM | Errno::EACCES) => {
            "a security module, a seccomp filter (such as a container's) or a chroot forbids it".to_owned()
        }
        Some(_) | None => "the cause is unknown".to_owned(),
    };
    format!(
        "a lab without root needs a user namespace, but the kernel refuses one ({e}): {why}; or run the command as root"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_user_namespace_is_reported_with_the_sysctl_that_allows_it() {
        let said = |errno: Errno, set: &[(&str, &str)]| {
            let sysctl = |name: &str| set.iter().find(|(n, _)| *n == name).map(|(_, value)| format!("{value}\n"));
            refusal(&errno.into(), sysctl)
        };
        let none = said(Errno::ENOSPC, &[("user.max_user_namespaces", "0")]);
        assert!(none.contains("sysctl user.max_user_namespaces=15000"), "{none}");
        let debian =
            said(Errno::EPERM, &[("user.max_user_namespaces", "999"), ("kernel.unprivileged_userns_clone", "0")]);
        assert!(debian.contains("kernel.unprivileged_userns_clone=1") && !debian.contains("max_user"), "{debian}");
        let nothing = said(Errno::EPERM, &[("kernel.unprivileged_userns_clone", "1")]);
        assert!(nothing.contains("security module") && nothing.contains("as root"), "{nothing}");
    }
}
