//! How a helper is started, and how long the daemon waits before it starts one again.

use shoal_rt::Backoff;
use std::{path::Path, process::Stdio, time::Duration};
use tokio::{process::Command, time::Instant};

/// The command `shoal VERB`, to which the caller adds its arguments. The process gets its own process group, so that a
/// signal to the daemon's group does not end it. tokio reaps it if it ends before the daemon.
pub fn command(program: &Path, verb: &str) -> Command {
    let mut command = Command::new(program);
    command.arg0("shoal").arg(verb).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
    command
}

/// The pauses between the processes of one helper. They grow while each process fails early.
#[derive(Debug)]
pub struct Restarts {
    backoff: Backoff,
    stable_after: Duration,
    up_since: Option<Instant>,
}

impl Restarts {
    /// The pause is `first` again after a process has been up for `stable_after`.
    pub fn new((first, longest): (Duration, Duration), stable_after: Duration) -> Self {
        Self { backoff: Backoff::new(first, longest), stable_after, up_since: None }
    }

    /// Records that the present process is up. Only the first call for each process counts.
    pub fn note_up(&mut self) {
        self.up_since.get_or_insert_with(Instant::now);
    }

    /// Records that the process has ended or has not started. Returns how long to wait before the next start.
    pub fn pause(&mut self) -> Duration {
        if self.up_since.take().is_some_and(|since| since.elapsed() >= self.stable_after) {
            self.backoff.reset();
        }
        self.backoff.delay()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_was_up_for_long_enough_shortens_the_pause() {
        let (first, longest) = (Duration::from_millis(10), Duration::from_secs(1));
        for (stable_after, is_stable) in [(Duration::ZERO, true), (Duration::from_secs(3600), false)] {
            let mut restarts = Restarts::new((first, longest), stable_after);
            let failed_starts = [(); 10].map(|()| restarts.pause());
            assert!(failed_starts[9] >= longest / 2);
            restarts.note_up();
            assert_eq!(restarts.pause() <= first, is_stable);
        }
    }
}
