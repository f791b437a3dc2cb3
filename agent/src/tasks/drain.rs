//! The time between a task's removal from VIPs and names and its stop signal, so that no client is sent to a container
//! that is ending.
//!
//! The drain ends when a manager confirms that no host sends the task new connections ([`crate::session::departures`]).

use shoal_common::Generation;
use std::time::Duration;
use tokio::time::Instant;

/// Extra time for clients that have just resolved the task's name, and connect a moment later.
const SETTLE: Duration = Duration::from_millis(100);
/// The longest drain. A task must end even if no manager answers, or if the kernel cannot be changed.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct Drain {
    /// The first generation in which the task gets no new connections.
    pub(super) left_with: Generation,
    asked: Instant,
    since: Option<Instant>,
}

impl Drain {
    pub(super) fn begin(left_with: Generation, now: Instant) -> Self {
        Self { left_with, asked: now, since: None }
    }

    /// Whether the task gets no new connections in this generation.
    pub(super) fn is_left(&self, seen: Generation) -> bool {
        seen >= self.left_with
    }

    /// Whether the task may be stopped. `has_left` says that no host sends it new connections.
    pub(super) fn is_over(&mut self, has_left: bool, now: Instant) -> bool {
        if has_left || now >= self.asked + TIMEOUT {
            self.since.get_or_insert(now);
        }
        self.since.is_some_and(|since| now >= since + SETTLE)
    }

    /// When to check again, if nothing happens before.
    pub(super) fn due(&self) -> Instant {
        self.since.map_or(self.asked + TIMEOUT, |since| since + SETTLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_ends_after_its_host_sends_it_no_more_connections() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut drain = Drain::begin(Generation(7), begun);
        assert!(!drain.is_left(Generation(6)) && drain.is_left(Generation(7)));
        assert!(!drain.is_over(false, at(400)), "this host still sends it connections");
        assert_eq!(drain.due(), at(5_000));
        assert!(!drain.is_over(true, at(500)));
        assert_eq!(drain.due(), at(600));
        // A newer assignment may not be applied yet.
        assert!(!drain.is_over(false, at(599)) && drain.is_over(false, at(600)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_kernel_that_cannot_be_changed_does_not_keep_a_task_from_ending() {
        let begun = Instant::now();
        let mut drain = Drain::begin(Generation(7), begun);
        assert!(!drain.is_over(false, begun + TIMEOUT));
        assert!(drain.is_over(false, begun + TIMEOUT + SETTLE));
    }
}
