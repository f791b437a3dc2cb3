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
    unistd::{ForkResult, Pid, fork, geteuid, getpid, setpgid, tcsetpgrp},
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
use std::{
    fs,
    io::{self, Read as _},
    process::exit,
};

use crate::process::{self, user::Environment};

/// Tells a [`Parent::Check`] that the time is up.
pub(crate) const TIME_IS_UP: i32 = libc::SIGALRM;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parent {
    /// The first process, with `--init`. It passes signals on. For `is_open`, see [`mod@open`].
    Init { is_open: bool },
    /// The parent of a health check. When the time is up, it kills and reaps all processes of the check. Otherwise the first
    /// process would inherit them, and their zombies would pile up until the container cannot fork.
    Check,
}

impl Parent {
    /// Forks, and returns only in the child, which becomes the user's program. The parent stays, and exits with the program's
    /// status. The process must have only one thread, only its standard streams, and all signals blocked. `env` is the program's.
    pub(crate) fn stay_behind(self, env: &Environment) -> io::Result<()> {
        prctl::set_child_subreaper(true)?;
        if self != Self::Check {
            // Docker's init is a program of its own, so its child does not inherit them either.
            drop_permitted()?;
        }
        let (mut is_ready, ready) = io::pipe()?;
        // SAFETY: there is only one thread, so the child can go on like any other process.
        if let ForkResult::Parent { child } = unsafe { fork() }? {
            drop(is_ready);
            drop_permitted()?;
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

/// execve(2) takes the capabilities from every user but root, and a parent never calls it.
fn drop_permitted() -> io::Result<()> {
    if !geteuid().is_root() {
        let none = CapabilitySet::empty();
        set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    }
    Ok(())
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
