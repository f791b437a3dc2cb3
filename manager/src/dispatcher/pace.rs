//! Limits the rate at which hosts get assignments. While thousands of tasks start, there is a new state every few
//! milliseconds, and each concerns every host on their network. Sending them all would leave no time for heartbeats and
//! Raft. So messages to hosts may take about a quarter of the cores, and changes accumulate in between.

use std::time::Duration;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until},
};

/// Messages may use at most 1/`SHARE` of all cores.
const SHARE: u32 = 4;
/// The CPU time of one message, without the cost of its bytes. The measured value is 0.11 ms.
const MESSAGE: Duration = Duration::from_micros(100);
const BYTE_NANOS: u64 = 2;
/// The shortest pause between two states. It makes the streams of one network send the same changes, so they share the
/// encoding.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The longest pause while the streams keep up, or while a task waits to end. It is well below the 3 s for which that task
/// waits until all hosts have stopped sending to it.
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The longest pause while the streams do not keep up.
const MAX_BUSY_PAUSE: Duration = Duration::from_secs(4);
/// With fewer messages, a single host that reads nothing could make the manager seem busy.
const MANY: usize = 10;
/// A message that costs less CPU time than this is sent at once.
const LONG: Duration = Duration::from_micros(500);

#[derive(Debug)]
pub(super) struct Pace {
    cores: u32,
    /// Held while a large message is sent.
    large: Semaphore,
}

impl Pace {
    pub(super) fn new(cores: usize) -> Self {
        Self { cores: u32::try_from(cores).unwrap_or(u32::MAX).max(1), large: Semaphore::new(1) }
    }

    /// Whether to pause after a new state. There is no pause if the state caused no message and followed a `quiet`
    /// period. That is typical of a user's command, and the leader's decision that follows it should not be delayed.
    pub(super) fn pauses(messages: usize, quiet: Duration) -> bool {
        messages > 0 || quiet < MIN_PAUSE
    }

    /// Waits after a state that caused this many messages. `lagging` counts the streams that have not sent theirs yet.
    ///
    /// On busy cores, messages take longer than estimated. So the time in which half of them are sent is measured, and the
    /// pause grows with it.
    pub(super) async fn pause(&self, messages: usize, lagging: impl Fn() -> usize) {
        let begun = Instant::now();
        let estimate =
            MESSAGE.saturating_mul(u32::try_from(messages).unwrap_or(u32::MAX)).saturating_mul(SHARE) / self.cores;
        let mut end = begun + estimate.clamp(MIN_PAUSE, MAX_PAUSE);
        // Each count visits all of these streams.
        let between_counts = MIN_PAUSE * u32::try_from(messages.div_ceil(1000)).unwrap_or(u32::MAX);
        sleep(MIN_PAUSE).await;
        while messages >= MANY && lagging() > messages / 2 && begun.elapsed() < MAX_BUSY_PAUSE {
            end = end.max(begun + (begun.elapsed() * 2 * SHARE).min(MAX_BUSY_PAUSE));
            sleep(between_counts).await;
        }
        sleep_until(end).await;
    }

    /// Sends a message of this size. Only one large message is sent at a time, over all streams.
    pub(super) async fn send(&self, bytes: usize, send: impl FnOnce()) {
        let takes = Duration::from_nanos(BYTE_NANOS.saturating_mul(bytes as u64)) * SHARE / self.cores;
        if takes < LONG {
            return send();
        }
        let _turn = self.large.acquire().await;
        send();
        sleep(takes).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_with_the_hosts_and_while_streams_lag() {
        let ms = async |messages, lagging, lags_for_ms| {
            let begun = Instant::now();
            let lagging = || if begun.elapsed().as_millis() <= lags_for_ms { lagging } else { 0 };
            Pace::new(2).pause(messages, lagging).await;
            begun.elapsed().as_millis()
        };
        assert_eq!(
            [ms(0, 0, 0).await, ms(40, 0, 0).await, ms(300, 0, 0).await, ms(100_000, 0, 0).await],
            [10, 10, 60, 500]
        );
        assert_eq!([ms(300, 200, 100).await, ms(300, 200, u128::MAX).await], [800, 4_000]);
        // Some hosts that read nothing do not delay the others.
        assert_eq!([ms(1, 1, u128::MAX).await, ms(300, 100, u128::MAX).await], [10, 60]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_messages_follow_each_other_and_small_ones_do_not_wait() {
        let pace = Pace::new(2);
        let begun = tokio::time::Instant::now();
        let sent = |bytes| {
            let pace = &pace;
            async move {
                let mut at = Duration::ZERO;
                pace.send(bytes, || at = begun.elapsed()).await;
                at
            }
        };
        let (first, second, small) = tokio::join!(sent(1 << 20), sent(1 << 20), sent(100));
        assert_eq!((first, small), (Duration::ZERO, Duration::ZERO));
        assert!(second >= Duration::from_millis(4), "{second:?}");
    }
}
