//! Runs many seeds on all cores, one thread for each run.

use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use super::{
    cluster::Counts,
    mutant::Mutant,
    run::{Plan, Report, run},
};

#[derive(Debug, Default)]
pub struct Total {
    pub runs: u64,
    pub counts: Counts,
    /// The simulated time of all runs.
    pub time: Duration,
    /// The runs in which something did not hold, by seed.
    pub wrong: Vec<Report>,
}

/// Runs the seeds `first..first + count`. With `until_wrong`, stops at the first one that fails. Each failure is
/// reported at once.
pub fn many(first: u64, count: u64, mutant: Option<Mutant>, until_wrong: bool, tell: impl Fn(&Report) + Sync) -> Total {
    let (next, stop, total) = (AtomicU64::new(first), AtomicBool::new(false), Mutex::new(Total::default()));
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first.saturating_add(count) {
                        return;
                    }
                    let report = run(Plan { seed, mutant, shown: false });
                    let mut total = total.lock();
                    total.runs += 1;
                    total.counts.add(report.counts);
                    total.time += report.took;
                    if report.wrong.is_some() {
                        tell(&report);
                        total.wrong.push(report);
                        stop.fetch_or(until_wrong, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let mut total = total.into_inner();
    total.wrong.sort_by_key(|report| report.seed);
    total
}
