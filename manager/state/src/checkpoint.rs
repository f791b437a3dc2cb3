//! Detects managers whose states differ.
//!
//! `apply` is deterministic, so equal logs give equal states. A bug or a flipped bit in memory breaks this, and then
//! two leaders could give out the same address. So each manager logs a digest of its state at every multiple of
//! [`EVERY`] entries, or less often if it is large. A manager that differs from the majority stops.
//!
//! `apply` only clones the state, which is cheap because the trees are shared. The digest is computed elsewhere.

use shoal_common::{LogIndex, NodeId};
use std::{collections::BTreeMap, sync::Arc};

use crate::{
    command::Checkpoint,
    reply::{Outcome, Reply},
    state::{State, derived::Boundary},
};

/// The number of log entries between two digests of a small state. If a digest is not finished when the next one is
/// due, that one is skipped.
pub const EVERY: u64 = 1_000;
/// A digest reads the whole state. Digests are spaced so that they read at most this many tasks per log entry, on average.
const TASKS_PER_ENTRY: u64 = 10;

/// The number of entries between two digests. It grows by doubling, so that managers with different numbers of tasks
/// still share some checkpoints.
fn period(tasks: usize) -> u64 {
    EVERY * (tasks as u64).div_ceil(EVERY * TASKS_PER_ENTRY).next_power_of_two()
}

/// How a manager's digest compares with those of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Too few managers have logged their digests.
    Open,
    Agrees,
    /// Most managers agree on another digest.
    Differs,
    /// All managers have logged their digests, and no majority agrees. It is unknown which state is right.
    Split,
}

impl State {
    /// The last entry at which a digest was due, and the state at it.
    pub fn boundary(&self) -> Option<(LogIndex, Arc<State>)> {
        self.boundary.0.clone()
    }

    /// Remembers the state if a digest is due. It must be called before the entry `next` is applied.
    pub(crate) fn keep_boundary(&mut self, next: LogIndex) {
        let period = period(self.tasks.len());
        let last = (next.0 - 1) / period * period;
        if self.applied.0 <= last && last > 0 {
            let then = State { boundary: Boundary::default(), ..self.clone() };
            self.boundary = Boundary(Some((LogIndex(last), Arc::new(then))));
        }
    }

    pub(crate) fn checkpoint(&mut self, node: NodeId, checkpoint: &Checkpoint) -> Outcome {
        let is_news = self.checkpoints.get(&node).is_none_or(|c| c.index < checkpoint.index);
        if is_news && self.is_manager(node) {
            self.checkpoints.insert(node, checkpoint.clone());
        }
        Ok(Reply::Done)
    }

    pub fn verdict(&self, own: &Checkpoint) -> Verdict {
        let managers = self.managers().count();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for (_, said) in self.checkpoints.iter().filter(|(node, c)| c.index == own.index && self.is_manager(**node)) {
            *votes.entry(&said.digest).or_default() += 1;
        }
        match votes.iter().find(|(_, votes)| **votes * 2 > managers) {
            Some((digest, _)) if **digest == own.digest => Verdict::Agrees,
            Some(_) => Verdict::Differs,
            None if votes.values().sum::<usize>() < managers => Verdict::Open,
            None => Verdict::Split,
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_large_state_gets_fewer_digests() {
        assert_eq!([0, 10_000, 10_001, 100_000].map(super::period), [1_000, 1_000, 2_000, 16_000]);
    }
}
