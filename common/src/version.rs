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
    /// What this version of Shoal knows. 0: the log as it was before there were levels. 1: checkpoints. 2: encrypted
    /// overlays. 3: containers of other runtimes, and shared networks of containers (pods). 4: an assignment does not
    /// show how far the start of a task has come. 5: settings of registries, platforms of images, routes and conditions of
    /// hosts, pulls before an update stops a task, claims on data, owners of objects, failures of versions and slots, the
    /// ends of runs, ports on one address, tasks that resume after a reboot, assignments of any size, aliases with dots,
    /// namespaces and cores of the host, the length of histories, users, the audit, rotation of the CA, node indexes,
    /// floating addresses, policies, and names for tasks that start. 6: slots keep their last good version, hosts prepare
    /// for any replacement, tasks of silent hosts are unknown, leases of writers, directories of hosts as data, rights that
    /// are judged by a command's effect, recorded owners, quotas, uploads, routes and snapshots. 7: hosts report the mounts of
    /// tasks, data keeps its history and its owner, an address has one holder on its LAN, a port keeps its address family,
    /// hosts can be members of overlays, slots judge hosts by results, the log has timelines, and a node is one machine. 8: a job
    /// of a first deploy is retried while its dependency starts, a service with an inherited health check can complete, slots keep
    /// their addresses, services have fixed ones, networks change in place, subnets avoid the hosts' surroundings, a sidecar can
    /// fail an update, routes keep subnets with host access off the default route, a network can have IPv6 for egress alone, the log
    /// names the files of writable copies, a release has its project, a deploy can recreate services, and a drain records the tasks
    /// that it has listed. 9: nothing yet.
    pub const KNOWN: Self = Self(9 + cfg!(feature = "next-level") as u32);
    /// The level of the last release. A cluster mixes only that release and this one, and managers serve no lower level.
    pub const OLDEST: Self = Self(8);
    /// The level of release 65deef2, which had no levels yet.
    pub const FIRST: Self = Self(0);
    pub const ENCRYPTS: Self = Self(2);
    pub const HAS_GUESTS: Self = Self(3);
    pub const STARTS_QUIETLY: Self = Self(4);
    pub const PULLS_FIRST: Self = Self(5);
    pub const KEEPS_DATA: Self = Self(5);
    pub const HAS_OWNERS: Self = Self(5);
    pub const KNOWS_FAILURES: Self = Self(5);
    pub const ENDS_RUNS: Self = Self(5);
    pub const BINDS_PORTS: Self = Self(5);
    pub const RESUMES_TASKS: Self = Self(5);
    pub const SHARES_SPECS: Self = Self(5);
    pub const SHARES_HOST: Self = Self(5);
    pub const HAS_DOTTED_ALIASES: Self = Self(5);
    pub const LIMITS_HISTORY: Self = Self(5);
    pub const HAS_USERS: Self = Self(5);
    pub const ROTATES_CA: Self = Self(5);
    pub const PROBES_PATHS: Self = Self(5);
    pub const FORWARDS_LOGS: Self = Self(5);
    pub const ROUTING_MESH: Self = Self(5);
    pub const FLOATS_ADDRESSES: Self = Self(5);
    pub const HAS_POLICIES: Self = Self(5);
    pub const NAMES_EARLY: Self = Self(5);
    pub const KEEPS_VERSIONS: Self = Self(6);
    pub const PREPARES_TASKS: Self = Self(6);
    pub const KNOWS_SILENCE: Self = Self(6);
    pub const KNOWS_DIRECTORIES: Self = Self(6);
    pub const SHARES_IPC: Self = Self(6);
    pub const CONFINES_TEAMS: Self = Self(6);
    pub const KEEPS_IMAGES: Self = Self(6);
    pub const HAS_ROUTES: Self = Self(6);
    pub const HAS_SNAPSHOTS: Self = Self(6);
    pub const KNOWS_HISTORIES: Self = Self(7);
    pub const KEEPS_OWNERS: Self = Self(7);
    pub const KNOWS_MOUNTS: Self = Self(7);
    pub const GUARDS_RESTORES: Self = Self(7);
    pub const TAKES_OVER: Self = Self(7);
    pub const KNOWS_LANS: Self = Self(7);
    pub const KNOWS_WAYS: Self = Self(7);
    pub const HAS_HOST_ACCESS: Self = Self(7);
    pub const PROVES_RELEASES: Self = Self(7);
    pub const LIMITS_ANSWERS: Self = Self(7);
    pub const JUDGES_HOSTS: Self = Self(7);
    pub const HAS_TIMELINES: Self = Self(7);
    pub const KNOWS_MACHINES: Self = Self(7);
    pub const KEEPS_LOGS: Self = Self(7);
    pub const LISTS_RELEASES: Self = Self(7);
    pub const RUNS_ONE_OFFS: Self = Self(7);
    pub const NOTIFIES: Self = Self(7);
    pub const GUARDS_CERTIFICATES: Self = Self(7);
    pub const FOLLOWS_COMPOSE: Self = Self(7);
    pub const HAS_ROUTE_OPTIONS: Self = Self(7);
    pub const WATCHES_SIDECARS: Self = Self(8);
    pub const RETRIES_FIRST_RUNS: Self = Self(8);
    pub const COMPLETES_WITH_CHECK: Self = Self(8);
    pub const AVOIDS_SURROUNDINGS: Self = Self(8);
    pub const CHANGES_NETWORKS: Self = Self(8);
    pub const KEEPS_ADDRESSES: Self = Self(8);
    pub const KNOWS_MOVES: Self = Self(8);
    pub const HAS_BARRIERS: Self = Self(8);
    pub const HAS_OUTGOING_IPV6: Self = Self(8);
    pub const NAMES_COPIES: Self = Self(8);
    pub const MARKS_RESTARTS: Self = Self(8);
    pub const NAMES_TRANSPORTS: Self = Self(8);
    pub const RECORDS_DRAINS: Self = Self(8);
    pub const KEEPS_DUTIES: Self = Self(8);
    pub const KEEPS_PORTS: Self = Self(8);
    pub const SKIPS_PASSES: Self = Self(8);

    /// The highest level among the features that are used.
    pub fn highest(features: impl IntoIterator<Item = (bool, Self)>) -> Self {
        features.into_iter().filter(|(is_used, _)| *is_used).map(|(_, level)| level).max().unwrap_or(Self::FIRST)
    }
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
