//! A process of ours that stays in the container, as the parent of a program.
//!
//! As PID 1, an ordinary program ignores the signals that it has no handler for, and never reaps orphans. Only a parent inside
//! the container can pass on signals and reap for it.

#![allow(unsafe_code, reason = "fork(2), sigwait(3) and their like have no safe interface")]

pub(crate) mod open;

use nix::{
    libc,
    sys::{
        prctl,
        signal::{SigSet, Signal, kill},
        wait::wait,
    },
    unistd::{ForkResult, Pid, fork, getpid, setpgid, tcsetpgrp},
};
use std::{
    fs,
    io::{self, Read as _},
    os::fd::AsRawFd as _,
    process::exit,
};

use crate::process::{self, user::Environment};

/// Tells a [`Parent::Check`] that the time is up.
pub(crate) const TIME_IS_UP: i32 = libc::SIGALRM;

/// The limit up to which descriptors are closed one by one. A supervisor opens only a few dozen.
const DESCRIPTORS_MAX: u32 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parent {
    /// The first process, with `--init`. It passes signals on. For `is_open`, see [`mod@open`].
    Init { is_open: bool },
    /// The parent of a health check. When the time is up, it kills and reaps all processes of the check. Otherwise the first
    /// process would inherit them, and their zombies would pile up until the container cannot fork.
    Check,
}

impl Parent {
    /// Forks, and returns only in the child, which becomes the user's program and must unblock its signals. The parent
    /// stays, and exits with the program's status. The process must have only one thread. `env` is the program's.
    pub(crate) fn stay_behind(self, env: &Environment) -> io::Result<()> {
        // A signal that comes before the program exists waits until it does.
        SigSet::all().thread_set_mask()?;
        prctl::set_child_subreaper(true)?;
        let (mut is_ready, ready) = io::pipe()?;
        // SAFETY: there is only one thread, so the child can go on like any other process.
        if let ForkResult::Parent { child } = unsafe { fork() }? {
            // The parent never calls execve(2), so it must close its inherited descriptors itself. Other processes wait for them
            // to close.
            let kept = ready.as_raw_fd().cast_unsigned();
            close(3, kept - 1);
            close(kept + 1, u32::MAX);
            let _ = prctl::set_name(if self == Self::Check { c"health-check" } else { c"init" });
            if self == (Self::Init { is_open: true }) {
                open::open(env);
            }
            drop(ready);
            self.serve(child)
        }
        drop(ready);
        is_ready.read_to_end(&mut Vec::new())?;
        if self != Self::Check {
            // The program gets its own process group, so that a terminal signals only the program, and not its parent too.
            setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
            // This fails harmlessly if there is no terminal.
            let _ = tcsetpgrp(io::stdin(), getpid());
        }
        Ok(())
    }

    fn serve(self, program: Pid) -> ! {
        let signals = SigSet::all();
        loop {
            let mut signal = 0;
            // SAFETY: both pointers are valid during the call.
            if unsafe { libc::sigwait(signals.as_ref(), &raw mut signal) } != 0 {
                continue;
            }
            match (signal, self) {
                (libc::SIGCHLD, _) => {
                    let ended = std::iter::from_fn(|| process::reap().ok().flatten());
                    if let Some((_, ended)) = ended.filter(|(pid, _)| *pid == program.as_raw()).last() {
                        exit(ended.code);
                    }
                }
                (TIME_IS_UP, Self::Check) => kill_descendants(),
                // SAFETY: kill(2) takes no pointer. nix knows no real-time signals.
                _ => _ = unsafe { libc::kill(program.as_raw(), signal) },
            }
        }
    }
}

/// Kills all descendants. This process inherits the children of each killed one, even those that have left its group.
fn kill_descendants() -> ! {
    while let Ok(children) = fs::read_to_string("/proc/thread-self/children") {
        for child in children.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()) {
            let _ = kill(Pid::from_raw(child), Signal::SIGKILL);
        }
        if wait() == Err(nix::Error::ECHILD) {
            exit(128 + libc::SIGKILL);
        }
    }
    // The kernel does not list children. This kills our group, and so this process too.
    let _ = kill(Pid::from_raw(0), Signal::SIGKILL);
    exit(128 + libc::SIGKILL)
}

fn close(first: u32, last: u32) {
    // SAFETY: nothing here uses these descriptors any more.
    if unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } != 0 {
        for descriptor in first..=last.min(DESCRIPTORS_MAX) {
            // SAFETY: the same. Linux has close_range(2) since 5.9.
            unsafe { libc::close(descriptor.cast_signed()) };
        }
    }
}
