//! What a new process would inherit from the daemon, and must not.

#![allow(unsafe_code, reason = "close_range(2), rt_sigaction(2) and keyctl(2) have no safe interface")]

use nix::libc;
use std::ffi::CString;

/// The limit up to which descriptors are closed one by one. A supervisor opens only a few dozen, and one for each mount.
const DESCRIPTORS_MAX: i32 = 1024;

/// All rights for a process that has the keyring. Its owner may view, read, search and link it, and joining needs the search.
const KEYRING_RIGHTS: libc::c_ulong = 0x3f1b_0000;

/// Closes all but the standard streams. Close-on-exec would not do: execve(2) could still find a program of the host through
/// `/proc/self/fd` (CVE-2024-21626). The caller must never return to code that owns a descriptor.
pub(crate) fn close_descriptors() {
    // SAFETY: nothing uses these descriptors any more.
    if unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) } != 0 {
        for descriptor in 3..=DESCRIPTORS_MAX {
            // SAFETY: the same.
            unsafe { libc::close(descriptor) };
        }
    }
}

/// A signal stays ignored across execve(2), as SIGHUP would be after `nohup shoal daemon`.
pub(crate) fn heed_signals() {
    // The kernel's `struct sigaction` for the default action. glibc refuses the two signals that it uses itself.
    let default = [0_u64; 4];
    for signal in 1..=libc::SIGRTMAX() {
        // SAFETY: the kernel only reads `default`, and that action runs no code of ours.
        unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), 0_usize, size_of::<u64>()) };
    }
}

/// Joins the session keyring of this name, which is created if there is none. Where the kernel has no keyrings, or does not let the
/// daemon use them, there is nothing to leave.
pub(crate) fn join_keyring(name: &str) {
    let Ok(name) = CString::new(name) else { return };
    // SAFETY: the kernel only reads the name.
    let keyring = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, name.as_ptr()) };
    if keyring > 0 {
        // SAFETY: this call takes no pointer.
        unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_SETPERM, keyring, KEYRING_RIGHTS) };
    }
}
