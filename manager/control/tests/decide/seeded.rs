//! Runs seeded histories.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// How many broken histories a failure reports.
const REPORTS_MAX: usize = 10;

/// SplitMix64.
#[derive(Debug, Clone)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }
}

/// Runs the histories that have `found` faults, and then `SHOAL_TEST_HISTORIES` (or `usual`) more, from
/// `SHOAL_TEST_FIRST_SEED` on. Returns the number of the latter, and the sum of what all have counted.
#[allow(clippy::disallowed_methods, reason = "the environment chooses only which seeds run")]
pub(crate) fn run_all(found: &[u64], usual: u64, run: impl Fn(u64) -> Result<usize, String>) -> (usize, usize) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |number| number.parse().unwrap());
    let (first, histories) = (number("SHOAL_TEST_FIRST_SEED", 0), number("SHOAL_TEST_HISTORIES", usual));
    let (mut sum, mut broken) = (0, Vec::new());
    for seed in found.iter().copied().chain(first..first + histories) {
        let result = catch_unwind(AssertUnwindSafe(|| run(seed)));
        match result.unwrap_or_else(|_| Err("it has panicked, as shown above".to_owned())) {
            Ok(more) => sum += more,
            Err(how) => broken.push(format!("seed {seed}: {how}")),
        }
        if broken.len() == REPORTS_MAX {
            break;
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n\n"));
    (histories as usize, sum)
}
