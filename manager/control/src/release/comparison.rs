//! Decides whether real requests fail clearly more often at a new task than at the old ones.
//!
//! Within one sample, a proxy gave each request to a task by chance alone. So whatever visitors ask for, and whenever
//! they do, equal versions fail equally often there. The samples are combined as in the Cochran–Mantel–Haenszel test.

use std::collections::BTreeMap;

use shoal_common::TaskId;

/// By how many standard deviations a task must be worse. The test is repeated for each task and second, so chance alone
/// must practically never reach this.
const DEVIATIONS: f64 = 6.0;
/// How many more of its requests must fail than would at an old task: in number, and as a share.
const EXCESS_MIN: f64 = 10.0;
const EXCESS_SHARE_MIN: f64 = 0.05;
/// How many samples are kept. The oldest are forgotten.
const SAMPLES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Answers {
    pub requests: u64,
    pub failures: u64,
}

impl Answers {
    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            failures: self.failures.saturating_add(other.failures),
        }
    }
}

#[derive(Debug)]
struct Sample {
    id: u64,
    old: Answers,
    new: BTreeMap<TaskId, Answers>,
}

/// The samples of one update.
#[derive(Debug, Default)]
pub struct Comparison {
    samples: Vec<Sample>,
}

impl Comparison {
    /// Adds a sample, or replaces its earlier counts.
    pub fn note(&mut self, id: u64, old: impl IntoIterator<Item = Answers>, new: BTreeMap<TaskId, Answers>) {
        let old = old.into_iter().fold(Answers::default(), Answers::plus);
        if old.requests == 0 || new.is_empty() {
            return;
        }
        self.samples.retain(|sample| sample.id != id);
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX - 1));
        self.samples.push(Sample { id, old, new });
    }

    /// Why the task is worse than the old version, if it clearly is.
    pub fn fault(&self, task: TaskId) -> Option<String> {
        let (mut own, mut old) = (Answers::default(), Answers::default());
        let (mut surplus, mut variance, mut excess) = (0.0, 0.0, 0.0);
        for sample in &self.samples {
            let Some(&new) = sample.new.get(&task).filter(|new| new.requests > 0) else { continue };
            (own, old) = (own.plus(new), old.plus(sample.old));
            let (n, m) = (new.requests as f64, sample.old.requests as f64);
            let share = new.plus(sample.old).failures as f64 / (n + m);
            surplus += new.failures as f64 - n * share;
            variance += n * m * share * (1.0 - share) / (n + m - 1.0);
            excess += new.failures as f64 - n * sample.old.failures as f64 / m;
        }
        let is_clear = surplus > DEVIATIONS * variance.sqrt();
        (is_clear && excess >= EXCESS_MIN.max(EXCESS_SHARE_MIN * own.requests as f64)).then(|| {
            let (failures, requests) = (own.failures, own.requests);
            format!(
                "{failures} of its {requests} requests have failed, and {} of {} at the old tasks",
                old.failures, old.requests
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: TaskId = TaskId(1);

    /// Each sample has the failures and requests of the new task, and then those of the old ones.
    fn fault(samples: &[[u64; 4]]) -> Option<String> {
        let mut comparison = Comparison::default();
        for (id, &[failures, requests, old_failures, old_requests]) in (0..).zip(samples) {
            let old = Answers { requests: old_requests, failures: old_failures };
            comparison.note(id, [old], [(NEW, Answers { requests, failures })].into());
        }
        comparison.fault(NEW)
    }

    #[test]
    fn a_task_that_fails_where_the_old_ones_answer_is_at_fault() {
        assert_eq!(
            fault(&[[15, 15, 0, 30]]).unwrap(),
            "15 of its 15 requests have failed, and 0 of 30 at the old tasks"
        );
        assert!(fault(&[[100, 1000, 10, 3000]]).is_some());
        assert!(fault(&[[3, 3, 0, 6]; 5]).is_some(), "the samples of several proxies add up");
    }

    #[test]
    fn a_few_failures_or_a_small_difference_are_no_fault() {
        assert_eq!(fault(&[[3, 3, 0, 300]]), None);
        assert_eq!(fault(&[[1000, 100_000, 0, 300_000]]), None);
        assert_eq!(fault(&[]), None);
    }

    #[test]
    fn a_page_that_fails_in_both_versions_is_no_fault_whenever_it_is_asked_for() {
        assert_eq!(fault(&[[530, 1000, 1470, 3000]]), None);
        // Added up, the new task would have failed in half of its requests, and the old ones in a tenth.
        assert_eq!(fault(&[[0, 1000, 0, 9000], [1000, 1000, 1000, 1000]]), None);
    }
}
