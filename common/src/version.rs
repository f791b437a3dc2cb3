//! Positions in the log, and what is derived from them.

use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

use crate::Timestamp;

/// A position in the Raft log. The first entry is 1; 0 means "nothing yet". Its upper digits are the [`Epoch`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogIndex(pub u64);

/// The period of a cluster between two recoveries (`init --force-new-cluster`, `restore`). `init` begins epoch 0.
///
/// A recovery may lose entries that hosts have acted on. The lost managers may also return, and go on with the old log.
/// So the new log begins at an index that the old one never reaches. Everything that refuses a lower index or
/// generation then also refuses an earlier epoch.
///
/// Epochs are numbered by the minutes since 2026. So a later recovery has a higher number, whichever manager or backup
/// it began with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

impl Epoch {
    /// How many log entries one epoch may have. At 1,000 a second, they last 31 years.
    const ENTRIES: u64 = 1_000_000_000_000;
    /// How many ids a recovery skips for each minute of its epoch's number. The lost managers may have given out ids
    /// that the recovered state does not contain.
    const IDS: u64 = 10_000;
    /// 2026-01-01, in milliseconds since 1970.
    const ZERO: Timestamp = Timestamp(1_767_225_600_000);
    const STEP: Duration = Duration::from_secs(60);

    /// The epoch that a recovery at this time begins. It is higher than this one even if the clock is wrong.
    #[must_use]
    pub fn after(self, now: Timestamp) -> Self {
        Self((now.since(Self::ZERO).as_secs() / Self::STEP.as_secs()).max(self.0 + 1))
    }

    /// The index of the state that the epoch begins with.
    pub fn start(self) -> LogIndex {
        LogIndex(self.0 * Self::ENTRIES)
    }

    /// The number above which this epoch's ids begin. It is at least `last`.
    pub fn last_id_before(self, last: u64) -> u64 {
        (self.0 * Self::IDS).max(last + 100 * Self::IDS)
    }
}

impl LogIndex {
    pub fn epoch(self) -> Epoch {
        Epoch(self.0 / Epoch::ENTRIES)
    }
}

/// The [`LogIndex`] of the state from which an assignment was computed. A host never goes back to a lower one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

/// A feature level of the replicated log: which commands, and which meanings of them, a manager knows.
///
/// It is raised by an entry of the log once all hosts know it; see `manager/state/src/level.rs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

/// The version of this build.
pub const VERSION: &str =
    if cfg!(feature = "next-level") { concat!(env!("CARGO_PKG_VERSION"), "+next") } else { env!("CARGO_PKG_VERSION") };

impl Level {
    /// Only the replay of earlier logs depends on this level.
    pub const V0_5: Self = Self(9);
    /// Whatever is new since the last release depends on this level.
    pub const V0_6: Self = Self(10);
    /// What this version of Shoal knows.
    pub const KNOWN: Self = Self(Self::V0_6.0 + cfg!(feature = "next-level") as u32);
    /// The level of the last release. A cluster mixes only that release and this one, and managers serve no lower level.
    /// Only `manager/state` knows the earlier ones, to replay their logs.
    pub const OLDEST: Self = Self(9);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<LogIndex> for Generation {
    fn from(i: LogIndex) -> Self {
        Self(i.0)
    }
}

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_epoch_is_beyond_every_index_and_id_of_the_ones_before() {
        let now = Timestamp(Epoch::ZERO.0 + 90 * 60_000);
        let first = LogIndex(812).epoch();
        assert_eq!(first, Epoch(0));
        let second = first.after(now);
        assert_eq!((second, second.start()), (Epoch(90), LogIndex(90_000_000_000_000)));
        assert_eq!(LogIndex(second.start().0 + 5_000).epoch(), second);
        // A second recovery in the same minute, and one with a clock that is far behind, still get a higher epoch.
        assert_eq!((second.after(now), second.after(Timestamp(0))), (Epoch(91), Epoch(91)));
        assert_eq!((second.last_id_before(40), second.last_id_before(900_000)), (1_000_040, 1_900_000));
        assert_eq!(Epoch(510_000).last_id_before(40), 5_100_000_000);
    }
}
