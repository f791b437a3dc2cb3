//! Decides whether this host was removed from its cluster. A removed host ends its containers, so one wrong answer must not be
//! enough.

use std::time::Duration;
use tokio::time::Instant;

/// How long this host waits before it believes a minority of the managers that it was removed. Otherwise one wrong or hostile
/// manager could end its containers while the other managers are briefly unreachable.
const MINORITY_TIMEOUT: Duration = Duration::from_secs(60);

/// Since when some manager has refused this host in every round, while none has accepted it.
#[derive(Debug, Default)]
pub(crate) struct Removal(Option<Instant>);

impl Removal {
    /// Notes that a manager has accepted this host.
    pub(crate) fn accepted(&mut self) {
        self.0 = None;
    }

    /// Ends a round in which `refusals` of the `known` managers said that this host was removed. Returns whether to believe them.
    pub(crate) fn is_certain(&mut self, refusals: usize, known: usize, now: Instant) -> bool {
        self.0 = (refusals > 0).then(|| self.0.unwrap_or(now));
        2 * refusals > known || self.0.is_some_and(|since| now >= since + MINORITY_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_majority_is_believed_at_once_and_a_minority_after_a_minute() {
        let begun = Instant::now();
        let mut removal = Removal::default();
        assert!(!removal.is_certain(0, 3, begun));
        assert!(!removal.is_certain(1, 3, begun));
        assert!(!removal.is_certain(1, 3, begun + 59 * SECOND));
        assert!(removal.is_certain(1, 3, begun + 60 * SECOND));
        assert!(Removal::default().is_certain(2, 3, begun));
    }

    #[test]
    fn an_old_refusal_does_not_count_after_a_session_or_a_round_without_one() {
        let begun = Instant::now();
        let much_later = begun + 3_600 * SECOND;
        let session = |removal: &mut Removal| removal.accepted();
        let silence = |removal: &mut Removal| assert!(!removal.is_certain(0, 3, begun + SECOND));
        for forget in [&session as &dyn Fn(&mut Removal), &silence] {
            let mut removal = Removal::default();
            assert!(!removal.is_certain(1, 3, begun));
            forget(&mut removal);
            assert!(!removal.is_certain(1, 3, much_later), "one answer ended the containers at once");
        }
    }
}
