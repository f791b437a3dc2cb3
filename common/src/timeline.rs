//! Tells two histories of one epoch apart.
//!
//! A manager whose disk was reverted writes other entries at the indexes that it has lost, so an index alone does not name a
//! state. But it has restarted, and each process begins a *timeline* with a random id before it first writes as a leader. Two
//! logs are equal up to an index if the same timeline leads there.

use serde::{Deserialize, Serialize};

use crate::LogIndex;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timeline {
    pub id: u64,
    /// The entry that began it.
    pub from: LogIndex,
}

/// A committed entry that a host has acted on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub index: LogIndex,
    /// `None` if the host does not know it.
    pub timeline: Option<Timeline>,
}

/// The latest timelines of a log, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timelines(Vec<Timeline>);

impl Timelines {
    /// A position from before the oldest one counts as part of the history.
    pub const MAX: usize = 32;

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn last(&self) -> Option<Timeline> {
        self.0.last().copied()
    }

    /// Does nothing if the last timeline has this id already.
    pub fn begin(&mut self, timeline: Timeline) {
        if self.last().is_none_or(|last| last.id != timeline.id) {
            self.0.push(timeline);
            self.0.drain(..self.0.len().saturating_sub(Self::MAX));
        }
    }

    /// Whether the position is certainly not in this log, which is known up to `applied`.
    pub fn contradict(&self, applied: LogIndex, position: Position) -> bool {
        let is_known = |it: &Timeline| position.index.epoch() == applied.epoch() && it.from <= applied;
        let Some(claimed) = position.timeline.filter(is_known) else { return false };
        match self.0.iter().rfind(|own| own.from <= position.index) {
            Some(own) => *own != claimed,
            None => self.0.len() < Self::MAX,
        }
    }

    /// Whether two logs, each known up to its index, have different entries at an index that both have.
    pub fn diverge(&self, applied: LogIndex, other: &Self, other_applied: LogIndex) -> bool {
        let index = applied.min(other_applied);
        let at = |of: &Self| Position { index, timeline: of.0.iter().rfind(|it| it.from <= index).copied() };
        applied.epoch() == other_applied.epoch()
            && (self.contradict(applied, at(other)) || other.contradict(other_applied, at(self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timelines(all: impl IntoIterator<Item = (u64, u64)>) -> Timelines {
        let mut timelines = Timelines::default();
        all.into_iter().for_each(|(id, from)| timelines.begin(Timeline { id, from: LogIndex(from) }));
        timelines
    }

    fn position(id: u64, from: u64, index: u64) -> Position {
        Position { index: LogIndex(index), timeline: Some(Timeline { id, from: LogIndex(from) }) }
    }

    #[test]
    fn a_position_in_the_lost_entries_is_recognised_however_far_the_log_has_grown() {
        let reverted = timelines([(1, 2), (7, 21)]);
        for (at, applied, is_lost) in [
            (position(1, 2, 20), 900, false),
            (position(1, 2, 21), 900, true),
            (position(1, 2, 50), 30, true),
            (position(5, 21, 25), 900, true),
            (position(7, 21, 950), 900, false),
            // This manager may lag.
            (position(8, 940, 950), 900, false),
            (position(1, 2, 50), 5_000_000_000_000, false),
            (Position { index: LogIndex(25), timeline: None }, 900, false),
        ] {
            assert_eq!(reverted.contradict(LogIndex(applied), at), is_lost, "{at:?}");
        }
    }

    #[test]
    fn a_host_that_was_off_for_long_is_not_taken_for_one_of_another_history() {
        let long = timelines((1..100).map(|n| (n, n * 10)));
        assert!(!long.contradict(LogIndex(2_000), position(3, 30, 35)));
        assert!(!long.diverge(LogIndex(2_000), &timelines([(1, 10), (2, 20)]), LogIndex(25)));
    }

    #[test]
    fn logs_diverge_only_where_both_have_entries() {
        let (own, applied) = (timelines([(1, 2), (7, 21)]), LogIndex(30));
        for (other, at, diverge) in [
            (timelines([(1, 2)]), 20, false),
            (timelines([(1, 2)]), 21, true),
            (timelines([(1, 2), (7, 21), (9, 40)]), 50, false),
            (timelines([(1, 2), (9, 40)]), 50, true),
            (timelines([]), 25, true),
        ] {
            assert_eq!(own.diverge(applied, &other, LogIndex(at)), diverge, "{other:?} at {at}");
            assert_eq!(other.diverge(LogIndex(at), &own, applied), diverge);
        }
    }
}
