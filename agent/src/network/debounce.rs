//! Delays the pass that follows a notification of the kernel, so that one pass handles many.

use std::time::Duration;
use tokio::time::Instant;

/// The pause between the first notification of the kernel and the pass: one change causes several notifications.
const SETTLE: Duration = Duration::from_millis(20);
/// The pause after a change of our own, which causes notifications too. It is longer, so that a series of changes
/// causes few passes.
const OWN_SETTLE: Duration = Duration::from_millis(200);
/// After our own changes, the pause is this many times as long as an observation, so observing takes at most 1 % of the
/// time. With thousands of endpoints, one observation takes tens of milliseconds.
const LOOKING_PART: u32 = 100;
/// The longest pause. Another program may have changed something too, and on a busy host a single observation may take
/// long by chance.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Our last change of the kernel, and the cost of an observation.
#[derive(Debug, Default)]
pub(crate) struct Settle {
    acted: Option<Instant>,
    looked_for: Duration,
}

impl Settle {
    pub(crate) fn acted(&mut self, now: Instant) {
        self.acted = Some(now);
    }

    pub(crate) fn looked_for(&mut self, time: Duration) {
        self.looked_for = time;
    }

    /// When to run the pass for a notification that arrives `now`.
    pub(crate) fn until(&self, now: Instant) -> Instant {
        let pause = OWN_SETTLE.max(self.looked_for * LOOKING_PART).min(MAX_DELAY);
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
        let mut settle = Settle::default();
        assert_eq!(settle.until(now), now + SETTLE);
        settle.acted(now);
        assert_eq!(settle.until(now), now + OWN_SETTLE);
        assert_eq!(settle.until(now + ms(500)), now + ms(500) + SETTLE);
        for (looked_for, pause) in [(ms(1), OWN_SETTLE), (ms(5), ms(500)), (ms(90), MAX_DELAY), (ms(9_000), MAX_DELAY)]
        {
            settle.looked_for(looked_for);
            assert_eq!(settle.until(now), now + pause);
        }
    }
}
