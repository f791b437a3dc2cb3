//! The input of findings and of the overview.

use shoal_common::{NodeId, ServiceId, Timestamp};
use shoal_proto::pb;
use shoal_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// What a host that sends no heartbeats answers at the port of its daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// Neither the port nor a ping gets an answer.
    Nothing,
    /// Only a ping, or another port, gets an answer.
    OnlyElsewhere,
    Refusal,
    /// The kernel accepts the connection, and no daemon shows the host's certificate.
    NoHandshake,
    /// What listens has a certificate of a CA that this manager does not know, or does not know this manager's.
    OtherAuthority,
    Handshake,
    /// The host has a session with the manager at this address, which has another history.
    OtherHistory(std::net::SocketAddr),
}

/// All that one manager can learn about its cluster at one moment, with or without a quorum. It has nothing to do with
/// Raft's snapshots.
#[derive(Debug)]
pub struct ClusterSnapshot {
    pub state: Arc<State>,
    pub now: Timestamp,
    /// The manager that has taken the snapshot.
    pub here: NodeId,
    pub leader: Option<NodeId>,
    pub voters: BTreeSet<NodeId>,
    pub has_quorum: bool,
    /// The managers that take no part in Raft, each with the reason.
    pub missing: BTreeMap<NodeId, String>,
    pub health_reports: BTreeMap<NodeId, pb::HeardCheckup>,
    /// How the silent hosts have answered when this manager probed them.
    pub silent: BTreeMap<NodeId, Answer>,
    /// The pairs of managers of which the first cannot call the second, each with the reason.
    pub apart: BTreeMap<(NodeId, NodeId), String>,
    /// The hosts that were found to have no session when this manager asked them, each with the reason.
    pub without_session: BTreeMap<NodeId, String>,
    /// The hosts that have joined in a history which the managers have lost.
    pub lost_hosts: Vec<std::net::IpAddr>,
    /// The managers that cannot write their Raft log, each with the reason.
    pub log_faults: BTreeMap<NodeId, String>,
    /// Whether the leader cannot log its decisions.
    pub is_stalled: bool,
    /// When the next run of each scheduled job is due, or was due.
    pub runs_due: BTreeMap<ServiceId, Timestamp>,
}

impl ClusterSnapshot {
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.state.is_up(node)
    }

    /// Returns `None` for a host that is down, because its last report is out of date.
    pub(crate) fn health_report(&self, node: NodeId) -> Option<&pb::Checkup> {
        self.health_reports.get(&node).filter(|_| self.is_up(node))?.checkup.as_ref()
    }
}
