//! How fast hosts get their assignments. While thousands of tasks start, there is a new state each few milliseconds, and
//! it concerns every host on their network. If each host got each of them at once, no time would be left for heartbeats
//! and Raft. So messages to hosts take about a quarter of the cores, and changes gather meanwhile.

use std::time::Duration;
use tokio::{sync::Semaphore, time::sleep};

/// The fraction of all cores that messages may take.
const SHARE: u32 = 4;
/// The time that one message takes on one core, besides its bytes: 0.11 ms were measured.
const MESSAGE: Duration = Duration::from_micros(100);
const BYTE_NANOS: u64 = 2;
/// The shortest pause between two states. So the streams of one network send the same changes, and share their encoding.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The longest. A task that is about to end waits until all hosts know, but no longer than 3 s.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// The largest factor by which pauses grow while the streams do not keep up.
const SLOWEST: u32 = 8;
/// A message that takes less is sent at once.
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

    /// Whether a pause follows a state that came after this quiet time. A user's command mostly leads to no message, and
    /// the decision that follows it should not wait.
    pub(super) fn pauses(messages: usize, quiet: Duration) -> bool {
        messages > 0 || quiet < MIN_PAUSE
    }

    /// The pause after a state that led to so many messages. `factor`: see [`Self::factor`].
    pub(super) fn pause(&self, messages: usize, factor: u32) -> Duration {
        let messages = u32::try_from(messages).unwrap_or(u32::MAX);
        let pause = MESSAGE.saturating_mul(messages).saturating_mul(SHARE) / self.cores;
        pause.max(MIN_PAUSE).saturating_mul(factor).min(MAX_PAUSE)
    }

    /// The factor for the next pause. `lagging`: the streams that have not sent their message yet. Then other programs
    /// use the cores too. A few hosts that read nothing do not count.
    pub(super) fn factor(before: u32, messages: usize, lagging: usize) -> u32 {
        if messages >= 10 && lagging > messages / 2 { SLOWEST.min(before * 2) } else { 1 }
    }

    /// Sends a message of this size. The large messages of all streams follow each other.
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
