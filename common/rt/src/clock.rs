//! The wall clock, as a [`Timestamp`], and the ticks of periodic work.

use shoal_common::Timestamp;
use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};
use tokio::time::{Instant, Sleep, sleep_until};

/// A longer period is cut to this one, because an [`Instant`] can overflow.
const PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);

pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Sleeps until the next multiple of `period` on a clock that the whole process shares, so for at most that long.
///
/// Waking a thread costs more than most periodic checks do. Loops that wait in this way are woken together.
pub fn tick(period: Duration) -> Sleep {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    sleep_until(next_tick(*ORIGIN, Instant::now(), period))
}

fn next_tick(origin: Instant, now: Instant, period: Duration) -> Instant {
    let period = period.min(PERIOD_MAX);
    let late = now.duration_since(origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or_default();
    now + period - Duration::from_nanos(u64::try_from(late).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_that_begin_at_different_times_are_woken_together_and_never_at_once() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        let woken = |now, period| (next_tick(origin, origin + ms(now), ms(period)) - origin).as_millis();
        assert_eq!([woken(1_001, 1_000), woken(1_999, 1_000), woken(300, 2_000), woken(1_500, 500)], [2_000; 4]);
        assert_eq!(next_tick(origin, origin, Duration::MAX), origin + PERIOD_MAX);
    }
}
