//! Notices that the connection for assignments has died, while that for heartbeats lives. A firewall that loses one flow does that.

use std::time::Duration;
use tokio::time::Instant;

/// For how many heartbeat periods a message may be on its way.
const PERIODS: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// Whether the session waits for a message, and is not busy with one.
    is_waiting: bool,
    /// Since when the manager has said that something is missing.
    missing_since: Option<Instant>,
}

impl Arrivals {
    /// Records that the session begins to wait, or that a part of a message has arrived.
    pub(super) fn set_waiting(&mut self, is_waiting: bool) {
        *self = Self { is_waiting, missing_since: None };
    }

    /// Records whether the answer to a heartbeat names an assignment that the host lacks, or a stream that the manager has
    /// closed. Returns whether that is overdue.
    pub(super) fn is_overdue(&mut self, is_missing: bool, period: Duration, now: Instant) -> bool {
        self.missing_since = (is_missing && self.is_waiting).then(|| self.missing_since.unwrap_or(now));
        self.missing_since.is_some_and(|since| now >= since + period * PERIODS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_overdue_only_if_the_host_waits_and_nothing_arrives() {
        let (start, period) = (Instant::now(), Duration::from_secs(1));
        for (is_waiting, part_at, overdue_at) in [(true, 0, Some(10)), (true, 8, Some(18)), (false, 0, None)] {
            let mut arrivals = Arrivals::default();
            let found = (0..30).find(|second| {
                if [0, part_at].contains(second) {
                    arrivals.set_waiting(is_waiting);
                }
                arrivals.is_overdue(true, period, start + period * *second)
            });
            assert_eq!(found, overdue_at);
        }
    }
}
