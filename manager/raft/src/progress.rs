//! Judges the group by its log: whether entries are committed, and which members stay behind. A member answers heartbeats
//! even if its disk hangs or its link is too slow, so its answers show neither.
//!
//! A *stalled* leader cannot log, so it counts as no manager. Raft's heartbeats tell the followers, and the answers to
//! their own heartbeats tell the hosts, which then restart their own tasks. The sessions go on, so hosts stay ready,
//! leases are renewed, and removals reach the hosts.
//!
//! A member that is behind does not become a voter. If it stays behind, the leader refuses the heartbeats that it
//! relays, so its hosts go to other managers.

use openraft::ServerState;
use parking_lot::{Mutex, MutexGuard};
use shoal_common::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use crate::{
    rt::Instant,
    types::{LogId, Metrics},
};

/// A leader is stuck if entries wait, and it has committed none for this long. It is shorter than the deadline of a
/// proposal, so the first caller that fails can tell why.
const STUCK_AFTER: Duration = Duration::from_secs(3);
/// A member is behind while it lacks an entry of this age. It *stays* behind once that has lasted as long again.
const OVERDUE: Duration = Duration::from_secs(5);

/// Clones share the data.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Observed>>);

#[derive(Debug, Default)]
struct Observed {
    /// The term of the observations, and whether this member leads in it.
    role: (u64, bool),
    /// The recent lengths of the log, each with the time when it was first seen.
    lengths: VecDeque<(Instant, u64)>,
    /// The newest length that is [`OVERDUE`].
    due: u64,
    behind: BTreeMap<NodeId, Lag>,
    /// How many entries are committed, and since when further ones wait.
    waiting: Option<(u64, Instant)>,
    is_stuck: bool,
    is_stalled: bool,
}

#[derive(Debug)]
struct Lag {
    since: Instant,
    stays: bool,
    entries: u64,
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock()
    }

    /// Must be called several times per second. Only a leader judges: a member that gets no entries does not learn that it lacks some.
    pub(crate) fn observe(&self, metrics: &Metrics, is_full: bool, now: Instant) {
        let (mut it, leads) = (self.lock(), metrics.state == ServerState::Leader);
        let role = (metrics.current_term, leads);
        if it.role != role {
            *it = Observed { role, is_stalled: it.is_stalled, ..Observed::default() };
        }
        if !leads {
            return;
        }
        let committed = length(metrics.local_committed);
        let logged = metrics.last_log_index.map_or(0, |index| index + 1);
        let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
        it.compare(logged, others.map(|(id, held)| (*id, length(*held))), now);
        let waiting = it.waiting.filter(|(before, _)| *before == committed).unwrap_or((committed, now));
        it.waiting = (committed < logged).then_some(waiting);
        it.is_stuck = it.waiting.is_some_and(|(_, since)| now - since >= STUCK_AFTER);
        it.is_stalled = it.is_stuck || is_full;
    }

    /// Whether this member leads, and has not committed the entries that wait.
    pub(crate) fn is_stuck(&self) -> bool {
        self.lock().is_stuck
    }

    /// See [`crate::Consensus::is_stalled`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.lock().is_stalled
    }

    /// Records what the leader says of itself.
    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.lock().is_stalled = is_stalled;
    }

    pub(crate) fn behind(&self) -> BTreeSet<NodeId> {
        self.lock().behind.keys().copied().collect()
    }

    /// The members that stay behind, each with the number of entries that it lacks.
    pub(crate) fn staying_behind(&self) -> BTreeMap<NodeId, u64> {
        self.lock().behind.iter().filter(|(_, lag)| lag.stays).map(|(node, lag)| (*node, lag.entries)).collect()
    }
}

impl Observed {
    /// Compares the length of each member's log with that of the whole log.
    fn compare(&mut self, whole: u64, members: impl Iterator<Item = (u64, u64)>, now: Instant) {
        if whole > self.lengths.back().map_or(self.due, |(_, length)| *length) {
            self.lengths.push_back((now, whole));
        }
        while let Some((_, length)) = self.lengths.pop_front_if(|(at, _)| now - *at >= OVERDUE) {
            self.due = length;
        }
        let behind = members.filter(|(_, held)| *held < self.due).map(|(id, held)| {
            let since = self.behind.get(&NodeId(id)).map_or(now, |lag| lag.since);
            (NodeId(id), Lag { since, stays: now - since >= OVERDUE, entries: whole.saturating_sub(held) })
        });
        self.behind = behind.collect();
    }
}

/// The length of a log that ends with this entry.
fn length(last: Option<LogId>) -> u64 {
    last.map_or(0, |id| id.index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{Instant as _, impls::leader_id_std::LeaderId, vote::RaftLeaderId as _};

    /// The index that a log has reached in each second.
    type Curve = fn(u64) -> u64;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term: 1, voted_for: 1 }.to_committed(), index))
    }

    fn leader(logged: u64, committed: u64, held: u64) -> Metrics {
        let mut metrics = Metrics::new_initial(1);
        (metrics.state, metrics.last_log_index) = (ServerState::Leader, Some(logged));
        (metrics.local_committed, metrics.replication) = (id(committed), Some([(1, None), (2, id(held))].into()));
        metrics
    }

    /// The seconds of half a minute in which `holds` is true.
    fn seconds(metrics: impl Fn(u64) -> Metrics, holds: impl Fn(&Progress) -> bool) -> Vec<u64> {
        let (progress, start) = (Progress::default(), Instant::now());
        Vec::from_iter((0..30).filter(|second| {
            progress.observe(&metrics(*second), false, start + Duration::from_secs(*second));
            holds(&progress)
        }))
    }

    #[test]
    fn a_leader_is_stalled_only_while_entries_wait_and_none_is_committed() {
        let cases: [(&str, Curve, Curve, _); 4] = [
            ("idle", |_| 7, |_| 7, 0..0),
            ("always far behind its proposals", |s| 100 * (s + 1), |s| s, 0..0),
            ("each sync takes 2 s", |s| s + 1, |s| s / 2, 0..0),
            ("its disk hangs for 20 s", |_| 8, |s| 7 + s / 20, 3..20),
        ];
        for (case, logged, committed, expected) in cases {
            let found = seconds(|s| leader(logged(s), committed(s), logged(s)), Progress::is_stalled);
            assert_eq!(found, Vec::from_iter(expected), "{case}");
        }
    }

    #[test]
    fn a_follower_stays_behind_if_it_lacks_an_old_entry_for_long() {
        let cases: [(&str, Curve, Curve, _); 4] = [
            ("it follows 2 s late", |s| 1000 * (s + 2), |s| 1000 * s, 0..0),
            ("it catches up soon", |_| 8, |s| s.min(8), 0..0),
            ("it catches up slowly", |_| 20, |s| s.min(20), 10..20),
            ("it lacks one entry for ever", |_| 8, |_| 7, 10..30),
        ];
        for (case, whole, held, expected) in cases {
            let is_named = |it: &Progress| it.staying_behind().into_keys().eq([NodeId(2)]);
            let expected = Vec::from_iter(expected);
            assert_eq!(seconds(|s| leader(whole(s), whole(s), held(s)), is_named), expected, "{case}");
        }
    }

    /// Leaders with full disks hand over to each other. A moment without the stall would restart the wait of each host.
    #[test]
    fn a_stall_outlasts_an_election() {
        let (progress, mut metrics) = (Progress::default(), leader(7, 7, 7));
        progress.observe(&metrics, true, Instant::now());
        (metrics.state, metrics.current_term) = (ServerState::Follower, 2);
        progress.observe(&metrics, false, Instant::now());
        assert!(progress.is_stalled() && !progress.is_stuck());
    }
}
