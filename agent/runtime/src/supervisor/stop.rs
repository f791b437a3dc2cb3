//! How a supervisor ends its process by itself: with a signal, and with SIGKILL after a grace period.

use nix::{
    sys::{
        signal::{SigSet, Signal, kill, killpg},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::Pid,
};
use std::{
    io,
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use crate::process;

/// Receives the SIGTERMs to this process. At the end of a shutdown, systemd sends one to every process, and a SIGHUP
/// too.
#[derive(Debug)]
pub(crate) struct Terminations(SignalFd);

impl Terminations {
    /// Blocks SIGTERM and SIGHUP, so that neither ends this process. Its children inherit the block.
    pub(crate) fn catch() -> io::Result<Self> {
        (Signal::SIGTERM | Signal::SIGHUP).thread_block()?;
        Ok(Self(SignalFd::with_flags(&SigSet::from(Signal::SIGTERM), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?))
    }
}

#[derive(Debug)]
pub(crate) struct Stop {
    signal: i32,
    grace: Duration,
    state: State,
}

#[derive(Debug)]
enum State {
    UntilTerminated(Terminations),
    Until(Instant),
    /// The stop signal was sent. The deadline is `None` once SIGKILL is sent, or if the grace period never ends.
    Signalled {
        kill_at: Option<Instant>,
    },
}

impl Stop {
    pub(crate) fn when_terminated(terminations: Terminations, signal: i32, grace: Duration) -> Self {
        Self { signal, grace, state: State::UntilTerminated(terminations) }
    }

    /// Schedules the stop after `limit`. Returns `None` if that time is too far away to represent.
    pub(crate) fn after(limit: Duration, signal: i32, grace: Duration) -> Option<Self> {
        Some(Self { signal, grace, state: State::Until(Instant::now().checked_add(limit)?) })
    }

    /// Call [`Self::advance`] when this is readable, or at [`Self::due`].
    pub(crate) fn descriptor(&self) -> Option<&SignalFd> {
        match &self.state {
            State::UntilTerminated(Terminations(signals)) => Some(signals),
            State::Until(_) | State::Signalled { .. } => None,
        }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        match self.state {
            State::UntilTerminated(_) => None,
            State::Until(at) => Some(at),
            State::Signalled { kill_at } => kill_at,
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        matches!(self.state, State::Signalled { .. })
    }

    /// Sends the signal that is due, if any. The process has not been reaped yet, so its pid cannot have been reused.
    pub(crate) fn advance(&mut self, pid: i32, pidfd: &OwnedFd) {
        let now = Instant::now();
        let is_terminated = self.descriptor().is_some_and(|signals| matches!(signals.read_signal(), Ok(Some(_))));
        if !is_terminated && self.due().is_none_or(|due| now < due) {
            return;
        }
        let kill_at = if self.has_begun() {
            // If the process leads a group, the whole group is killed.
            let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL).or_else(|_| kill(Pid::from_raw(pid), Signal::SIGKILL));
            None
        } else {
            // If this fails, SIGKILL follows.
            let _ = process::send(pidfd, self.signal);
            now.checked_add(self.grace)
        };
        self.state = State::Signalled { kill_at };
    }
}
