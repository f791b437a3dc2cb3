//! The loss and the delay of one path in the last minute. It does no I/O.

use std::collections::VecDeque;

/// How many pings one round sends over a path. A minute of them tells a loss of 5 % from none almost surely.
pub(crate) const BURST: u16 = 48;
const ROUNDS: usize = 14;
const LOSSY_PERMILLE: u32 = 20;
/// The losses must be in this many rounds. A task that ends, or a full queue, hits only one.
const LOSSY_ROUNDS: usize = 3;
/// After this many rounds without a loss, the earlier ones are forgotten, so that a repair shows soon.
const CLEAN_ROUNDS: usize = 5;

/// For each round: how many pings were lost, and the time of its TCP probe if that was answered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Quality(VecDeque<(u16, Option<u32>)>);

impl Quality {
    /// A round without any answer does not count: the path is broken, or its far end is gone.
    pub(super) fn note(&mut self, answered: u16, micros: Option<u32>) {
        if answered > 0 {
            self.0.push_front((BURST.saturating_sub(answered), micros));
            let is_clean = self.0.iter().take(CLEAN_ROUNDS).all(|(lost, _)| *lost == 0);
            self.0.truncate(if is_clean { CLEAN_ROUNDS } else { ROUNDS });
        }
    }

    pub(super) fn loss_permille(&self) -> u32 {
        let (lost, sent) =
            self.0.iter().fold((0, 0), |(all, sent), (lost, _)| (all + u32::from(*lost), sent + u32::from(BURST)));
        (lost * 1000).checked_div(sent).unwrap_or(0)
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.loss_permille() >= LOSSY_PERMILLE && self.0.iter().filter(|(lost, _)| *lost > 0).count() >= LOSSY_ROUNDS
    }

    /// The median, or 0 if no probe was answered.
    pub(super) fn delay_micros(&self) -> u32 {
        let mut all = Vec::from_iter(self.0.iter().filter_map(|(_, micros)| *micros));
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    /// Whether the path counts as lossy after each round, with this loss.
    fn rounds(quality: &mut Quality, random: &mut StdRng, permille: u32, count: usize) -> Vec<bool> {
        let round = |_| {
            quality.note((0..BURST).map(|_| u16::from(!random.random_ratio(permille, 1000))).sum(), Some(100));
            quality.is_lossy()
        };
        (0..count).map(round).collect()
    }

    #[test]
    fn a_loss_of_five_percent_shows_within_a_minute_and_clears_within_half_of_one() {
        for seed in 0..500 {
            let (quality, random) = (&mut Quality::default(), &mut StdRng::seed_from_u64(seed));
            assert!(!rounds(quality, random, 1, 150).contains(&true), "seed {seed}");
            assert!(rounds(quality, random, 50, ROUNDS).contains(&true), "seed {seed}");
            assert!(!rounds(quality, random, 0, CLEAN_ROUNDS)[CLEAN_ROUNDS - 1], "seed {seed}");
        }
    }

    #[test]
    fn a_task_that_ends_during_a_round_is_no_loss() {
        let mut quality = Quality::default();
        for answered in [BURST, 3, 0, 0, BURST, 9, BURST] {
            quality.note(answered, None);
            assert!(!quality.is_lossy());
        }
    }
}
