//! Delays the pass that follows a notification of the kernel, so that one pass handles many.

use std::time::Duration;
use tokio::time::Instant;

/// The pause between the first notification of the kernel and the pass: one change causes several notifications.
const SETTLE: Duration = Duration::from_millis(20);
/// The pause after the reconciler's own changes, which cause notifications too. It is longer, so that a series of changes causes
/// few passes.
const OWN_SETTLE: Duration = Duration::from_millis(200);
/// After our own changes, the pause is this many times as long as an observation, so observing takes at most 1 % of the
/// time. With thousands of endpoints, one observation takes tens of milliseconds.
const PAUSE_FACTOR: u32 = 100;
/// The longest pause. Another program may have changed something too, and on a busy host a single observation may take
/// long by chance.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Our last change of the kernel, and the cost of an observation.
#[derive(Debug, Default)]
pub(crate) struct Debounce {
    acted: Option<Instant>,
    observation_time: Duration,
}

impl Debounce {
    pub(crate) fn acted(&mut self, now: Instant) {
        self.acted = Some(now);
    }

    pub(crate) fn observation_time(&mut self, time: Duration) {
        self.observation_time = time;
    }

    /// When to run the pass for a notification that arrives `now`.
    pub(crate) fn until(&self, now: Instant) -> Instant {
        let pause = OWN_SETTLE.max(self.observation_time * PAUSE_FACTOR).min(MAX_DELAY);
        let soon = now + SETTLE;
        self.acted.map_or(soon, |acted| soon.max(acted + pause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_observation_delays_the_next_one_for_a_moment_only() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let mut settle = Debounce::default();
        assert_eq!(settle.until(now), now + SETTLE);
        settle.acted(now);
        assert_eq!(settle.until(now), now + OWN_SETTLE);
        assert_eq!(settle.until(now + ms(500)), now + ms(500) + SETTLE);
        for (observation_time, pause) in
            [(ms(1), OWN_SETTLE), (ms(5), ms(500)), (ms(90), MAX_DELAY), (ms(9_000), MAX_DELAY)]
        {
            settle.observation_time(observation_time);
            assert_eq!(settle.until(now), now + pause);
        }
    }
}
