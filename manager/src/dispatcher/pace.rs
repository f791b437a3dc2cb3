//! Limits the rate at which hosts get assignments. While thousands of tasks start, there is a new state every few
//! milliseconds, and each concerns every host on their network. Sending them all would leave no time for heartbeats and
//! Raft. So messages to hosts may take about a quarter of the cores, and changes accumulate in between.

use std::time::Duration;
use tokio::{sync::Semaphore, time::sleep};

/// Messages may use at most 1/`SHARE` of all cores.
const SHARE: u32 = 4;
/// The CPU time of one message, without the cost of its bytes. The measured value is 0.11 ms.
const MESSAGE: Duration = Duration::from_micros(100);
const BYTE_NANOS: u64 = 2;
/// The shortest pause between two states. It makes the streams of one network send the same changes, so they share the
/// encoding.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The longest pause. It is well below the 3 s for which an ending task waits until all hosts have stopped sending to
/// it.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The largest factor by which pauses grow while the streams do not keep up.
const SLOWEST: u32 = 8;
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

    /// The pause after a state that caused this many messages. `factor` comes from [`Self::factor`].
    pub(super) fn pause(&self, messages: usize, factor: u32) -> Duration {
        let messages = u32::try_from(messages).unwrap_or(u32::MAX);
        let pause = MESSAGE.saturating_mul(messages).saturating_mul(SHARE) / self.cores;
        pause.max(MIN_PAUSE).saturating_mul(factor).min(MAX_PAUSE)
    }

    /// The factor for the next pause. `lagging` counts the streams that have not sent their message yet. If there are
    /// many, the cores are busy and the pause grows; a few hosts that read nothing are ignored.
    pub(super) fn factor(before: u32, messages: usize, lagging: usize) -> u32 {
        if messages >= 10 && lagging > messages / 2 { SLOWEST.min(before * 2) } else { 1 }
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

    #[test]
    fn pauses_grow_with_the_hosts_and_while_streams_lag() {
        let pace = Pace::new(2);
        let ms = |messages, factor| pace.pause(messages, factor).as_millis();
        assert_eq!([ms(0, 1), ms(40, 1), ms(300, 1), ms(300, 8), ms(100_000, 1)], [10, 10, 60, 480, 500]);
        assert_eq!([Pace::factor(1, 300, 200), Pace::factor(8, 300, 200), Pace::factor(8, 300, 100)], [2, 8, 1]);
        // One host that reads nothing does not delay the others.
        assert_eq!(Pace::factor(1, 1, 1), 1);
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
