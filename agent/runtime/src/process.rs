//! Identifies a process reliably, although pids are reused.

pub(crate) mod ends;
pub(crate) mod failure;
pub(crate) mod family;
pub(crate) mod inherited;
pub(crate) mod limits;
pub(crate) mod program;
pub(crate) mod stat;
pub(crate) mod user;

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, pidfd_open, pidfd_send_signal, wait},
};
use std::{fs, io, num::NonZeroI32, os::fd::OwnedFd};

use crate::container::record::Started;

/// A pidfd of the process with this pid, or `None` if there is none.
pub fn open_pid(pid: i32) -> io::Result<Option<OwnedFd>> {
    match Pid::from_raw(pid.max(0)).map(|pid| pidfd_open(pid, PidfdFlags::empty())).transpose() {
        // A thread may have got the number of a process that has ended. Older kernels then say EINVAL, and newer ones ENOENT.
        Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => Ok(None),
        opened => Ok(opened?),
    }
}

/// A handle on the first process of a container, or `None` if it is gone.
pub(crate) fn open(started: &Started) -> io::Result<Option<OwnedFd>> {
    let Some(fd) = open_pid(started.pid)? else { return Ok(None) };
    // The handle was opened first. If the start time still matches, the handle refers to that process.
    let same = start_ticks(started.pid)? == Some(started.start_ticks) && boot_id()? == started.boot_id;
    Ok(same.then_some(fd))
}

/// Whether all threads of a process have ended, also if its parent has not collected it yet.
pub fn has_ended(pid: i32) -> bool {
    pid > 0 && open_pid(pid).is_ok_and(|fd| fd.as_ref().is_none_or(is_over))
}

/// Like [`has_ended`], for a pidfd.
pub(crate) fn is_over(process: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(process, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
}

/// Returns the ID of this host's current boot (random(4)).
pub fn boot_id() -> io::Result<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|id| id.trim().to_owned())
}

/// Sends a signal. False if the process is gone.
pub(crate) fn signal(started: &Started, signal: i32) -> io::Result<bool> {
    let Some(fd) = open(started)? else {
        return Ok(false);
    };
    match send(&fd, signal) {
        Ok(()) => Ok(true),
        Err(Errno::SRCH) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// Sends any signal. The types of rustix and nix have no real-time signals.
#[allow(unsafe_code, reason = "rustix has no safe way to name a real-time signal")]
pub(crate) fn send(process: &OwnedFd, signal: i32) -> rustix::io::Result<()> {
    let signal = NonZeroI32::new(signal).ok_or(Errno::INVAL)?;
    // SAFETY: the signal goes to another process, so it cannot disturb our C library. The kernel checks the number.
    pidfd_send_signal(process, unsafe { Signal::from_raw_nonzero_unchecked(signal) })
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ended {
    /// The exit code as a shell reports it: after a signal, 128 plus its number.
    pub(crate) code: i32,
    pub(crate) signal: Option<i32>,
}

/// Reaps a child that has ended, and returns its pid. Returns `None` if all children still run, and ECHILD if there are
/// none. nix is not used, because it loses the status of a child that a real-time signal has ended.
pub(crate) fn reap() -> rustix::io::Result<Option<(i32, Ended)>> {
    let ended = |status: WaitStatus| {
        let signal = status.terminating_signal();
        Ended { code: status.exit_status().unwrap_or(128 + signal.unwrap_or(0)), signal }
    };
    Ok(wait(WaitOptions::NOHANG)?.map(|(pid, status)| (pid.as_raw_pid(), ended(status))))
}

/// When a process started, in clock ticks since boot; `None` if there is no such process.
pub(crate) fn start_ticks(pid: i32) -> io::Result<Option<u64>> {
    Ok(stat::ProcessStat::read(pid)?.and_then(|stat| stat.start_ticks()))
}

/// Returns the free memory of the system's allocator to the kernel. A start needs much more than the wait that follows.
#[allow(unsafe_code, reason = "malloc_trim(3) has no safe interface")]
pub(crate) fn release_memory() {
    // SAFETY: The function has no precondition.
    #[cfg(target_env = "gnu")]
    unsafe {
        nix::libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_that_a_thread_has_got_is_that_of_no_process() {
        let as_thread = || {
            let pid = rustix::thread::gettid().as_raw_pid();
            assert!(open_pid(pid).unwrap().is_none() && has_ended(pid));
        };
        std::thread::spawn(as_thread).join().unwrap();
    }

    #[test]
    fn a_reused_pid_is_not_taken_for_the_process_that_had_it() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let me = Started {
            pid,
            start_ticks: start_ticks(pid).unwrap().unwrap(),
            boot_id: boot_id().unwrap(),
            started_at_ms: 0,
        };
        assert!(open(&me).unwrap().is_some());
        assert!(open(&Started { start_ticks: me.start_ticks + 1, ..me.clone() }).unwrap().is_none());
        assert!(open(&Started { boot_id: String::new(), ..me }).unwrap().is_none());
    }
}
