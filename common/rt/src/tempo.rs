//! How long a host waits for its managers, and how soon it tries again.
//!
//! The managers of a large cluster set a longer heartbeat period, and all other times grow with it. Otherwise one busy
//! moment would end thousands of sessions, and their handshakes would keep the managers busy indefinitely.

use std::{ops::Range, time::Duration};
use tokio::time::Instant;

use crate::Backoff;

/// The heartbeat period of a small cluster. All times below apply at this period, and scale with a longer one.
const PERIOD: Duration = Duration::from_secs(1);
/// The shortest and the longest period that a manager may set.
const PERIODS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(60));
/// How long to wait for a connection, at first and at most. The first timeout is short: hosts of one cluster are near
/// each other, and the managers mark a host as down if it takes too long.
const TIMEOUT_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// The first and the longest pause after a round in which no manager could be used.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
/// A session must last this long to reset the backoff.
const SETTLED: Duration = Duration::from_secs(2);
/// When the hosts of a large cluster reconnect after a session has failed. The managers first need their cores for an
/// election. The end leaves enough of the node timeout (10 s or more) and of a lease (15 s).
const SPREAD: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(4);

/// The current timeouts and backoff of a host. They carry over from one session to the next.
#[derive(Debug)]
pub struct Tempo {
    period: Duration,
    /// When a manager last answered a heartbeat.
    answered: Instant,
    patience: Duration,
    pauses: Backoff,
}

impl Default for Tempo {
    fn default() -> Self {
        let pauses = Backoff::new(PAUSES.0, PAUSES.1);
        Self { period: PERIOD, answered: Instant::now(), patience: TIMEOUT_RANGE.0, pauses }
    }
}

impl Tempo {
    /// The time between two heartbeats.
    pub fn period(&self) -> Duration {
        self.period
    }

    /// Adopts the heartbeat period that a manager has asked for. Zero means the period of a small cluster.
    pub fn follow(&mut self, asked: Duration) {
        self.answered = Instant::now();
        self.period = if asked.is_zero() { PERIOD } else { asked.clamp(PERIODS.0, PERIODS.1) };
    }

    /// How long to wait for a connection before trying the next manager.
    pub fn connect_timeout(&self) -> Duration {
        self.scaled(self.patience)
    }

    /// Records how long a session with a manager lasted, not counting the time to connect. Returns whether the host
    /// should begin a new round, after [`Tempo::session_failed`].
    pub fn served(&mut self, lasted: Duration) -> bool {
        self.patience = TIMEOUT_RANGE.0;
        let is_settled = lasted > self.scaled(SETTLED);
        if is_settled {
            self.pauses.reset();
        }
        is_settled
    }

    /// A session that had served has failed. Returns the pause before the next one, so that the thousand hosts of a dead
    /// manager do not all connect at once. The time for which the next heartbeat is overdue counts as part of it.
    pub fn session_failed(&self) -> Duration {
        if self.period <= PERIOD {
            return Duration::ZERO;
        }
        rand::random_range(SPREAD).saturating_sub(self.answered.elapsed().saturating_sub(self.period))
    }

    /// All managers were tried. Returns the pause before the next round.
    pub fn round_failed(&mut self) -> Duration {
        self.patience = (self.patience * 2).min(TIMEOUT_RANGE.1);
        let pause = self.pauses.delay();
        self.scaled(pause)
    }

    fn scaled(&self, time: Duration) -> Duration {
        time.mul_f64(self.period.div_duration_f64(PERIOD).max(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_hosts_of_a_large_cluster_spread_out_and_none_for_long() {
        let mut tempo = Tempo::default();
        assert_eq!(tempo.session_failed(), Duration::ZERO);
        tempo.follow(PERIOD * 2);
        let pauses = |tempo: &Tempo| std::collections::BTreeSet::from_iter((0..100).map(|_| tempo.session_failed()));
        let fresh = pauses(&tempo);
        assert!(fresh.len() > 1 && fresh.iter().all(|pause| SPREAD.contains(pause)), "{fresh:?}");
        // A silent manager is noticed only after up to three periods.
        tokio::time::advance(tempo.period() * 3).await;
        assert_eq!(pauses(&tempo), [Duration::ZERO].into());
    }

    #[test]
    fn all_times_grow_with_failures_and_with_the_cluster() {
        for factor in [1, 5] {
            let mut tempo = Tempo::default();
            tempo.follow(PERIOD * factor);
            assert_eq!(tempo.connect_timeout(), TIMEOUT_RANGE.0 * factor);
            let pause = (0..8).map(|_| tempo.round_failed()).max().unwrap();
            assert!(pause >= PAUSES.1 * factor / 2, "{pause:?}");
            assert_eq!(tempo.connect_timeout(), TIMEOUT_RANGE.1 * factor);
            assert!(!tempo.served(SETTLED * factor));
            assert!(tempo.round_failed() >= PAUSES.1 * factor / 2);
            assert!(tempo.served(SETTLED * factor * 2));
            assert!(tempo.round_failed() <= PAUSES.0 * factor);
        }
    }
}
