//! What is wrong with the group, and with this member's log.

use parking_lot::MutexGuard;
use shoal_common::{LogIndex, NodeId};
use shoal_proto::pb::ReadIndexReply;
use shoal_state::Command;
use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use super::Consensus;
use crate::{space, types::LogId};

/// A disk counts as hung while one write takes longer than this.
const HUNG_AFTER: Duration = Duration::from_secs(10);

impl Consensus {
    /// Whether the leader cannot log its decisions: its disk is full, or entries wait and it commits none. A leader whose
    /// own disk hangs is not stalled while a majority writes. Any other member repeats what the last leader has said.
    pub fn is_stalled(&self) -> bool {
        self.0.peers.progress().is_stalled()
    }

    /// Whether this member leads, and the other one has long lacked entries of its log.
    pub fn stays_behind(&self, member: NodeId) -> bool {
        self.0.peers.progress().staying_behind().contains_key(&member)
    }

    /// Why this member cannot write its log.
    pub fn log_fault(&self) -> Option<&'static str> {
        if self.0.log.busy_for() >= HUNG_AFTER {
            return Some("the disk of its Raft log does not answer");
        }
        self.is_full().then_some("the disk of its Raft log is full")
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.log.short_of_space().load(Ordering::Relaxed)
    }

    /// Why this leader refuses to log the command.
    pub(super) fn why_not_logged(&self, command: &Command) -> Option<&'static str> {
        // The entry would take effect long after its caller has given up. And once the writer's queue is full, Raft
        // answers no more reads, which renew the leases.
        if self.0.peers.progress().is_stuck() {
            return Some("no majority of the managers can write the log now (see 'shoal doctor')");
        }
        (self.is_full() && !command.helps_to_free_space(&self.state().borrow())).then_some(
            "the leader's disk is full: free some space there; services, stacks and containers can still be removed",
        )
    }

    /// The failing members, each with the reason. The leader reports what it sees itself. Any other member repeats what
    /// the leader reported at the last [`Self::read`].
    pub fn faults(&self) -> BTreeMap<NodeId, String> {
        let leadership = self.0.leadership.borrow().clone();
        let mut faults = if leadership.is_self {
            let lag = |(node, entries)| {
                (node, format!("it stays behind the leader, and lacks {entries} of the log's entries"))
            };
            let mut faults: BTreeMap<_, _> = self.0.peers.progress().staying_behind().into_iter().map(lag).collect();
            // A member that does not answer is behind too, and that reason says more.
            faults.extend(self.0.peers.health().faults());
            faults
        } else {
            self.leader_report().faults.iter().map(|(node, why)| (NodeId(*node), why.clone())).collect()
        };
        faults.retain(|node, _| leadership.voters.contains(node) || leadership.learners.contains(node));
        faults
    }

    /// The members that had lost acknowledged entries when this one last led, each with the reason. They answer, and yet count in
    /// no quorum of this leader.
    pub fn reverted(&self) -> BTreeMap<NodeId, String> {
        self.0.peers.health().lost()
    }

    /// The last log index that each member has. The leader knows it. Any other member repeats what the leader reported
    /// at the last [`Self::read`].
    pub fn held(&self) -> BTreeMap<NodeId, LogIndex> {
        match self.metrics().replication {
            Some(members) => {
                let index = |held: Option<LogId>| LogIndex(held.map_or(0, |id| id.index));
                members.into_iter().map(|(node, held)| (NodeId(node), index(held))).collect()
            }
            None => self.leader_report().held.iter().map(|(node, index)| (NodeId(*node), LogIndex(*index))).collect(),
        }
    }

    pub(super) fn leader_report(&self) -> MutexGuard<'_, ReadIndexReply> {
        self.0.leader_report.lock()
    }

    /// How much space there is for the log.
    pub fn space(&self) -> space::Level {
        *self.0.space.borrow()
    }
}
