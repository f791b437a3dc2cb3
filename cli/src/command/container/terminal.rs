//! This terminal while it is connected to a process: its raw mode and its size.

use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal as _};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::Failure;

/// The terminal's previous settings. Restored when this is dropped.
pub(super) struct Raw(Termios);

impl Raw {
    pub(super) fn enter() -> Result<Self, Failure> {
        let stdin = io::stdin();
        let before = tcgetattr(&stdin).map_err(io::Error::from)?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&stdin, SetArg::TCSANOW, &raw).map_err(io::Error::from)?;
        Ok(Self(before))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // An error is ignored: the terminal may be gone.
        let _ = tcsetattr(io::stdin(), SetArg::TCSADRAIN, &self.0);
    }
}

/// Rows and columns, if stdin or stdout is a terminal.
pub(super) fn size() -> Option<(u16, u16)> {
    let of = rustix::termios::tcgetwinsize(io::stdout()).or_else(|_| rustix::termios::tcgetwinsize(io::stdin()));
    of.ok().filter(|_| io::stdin().is_terminal() || io::stdout().is_terminal()).map(|s| (s.ws_row, s.ws_col))
}

/// A stream of events for changes of the terminal's size (SIGWINCH).
pub(super) fn sizes() -> Option<Signal> {
    signal(SignalKind::window_change()).ok()
}
