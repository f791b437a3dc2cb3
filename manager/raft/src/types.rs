//! The types that openraft works with.

use serde::{Deserialize, Serialize};
use shoal_state::{Outcome, Proposal};
use std::{fmt, sync::Arc};

/// A proposal as a log entry. Shared, because it passes through cache, replication and apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Logged(pub(crate) Arc<Proposal>);

impl fmt::Display for Logged {
    /// Leaves out the command's arguments, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proposal of {}", self.0.at.0)
    }
}

/// The answer of `apply`. Raft's own entries have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer(pub(crate) Option<Outcome>);

/// The first piece of a snapshot's transfer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Announced {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) sha256: [u8; 32],
    /// The offset at which the pieces begin. `None`: no pieces follow, and the receiver answers how many bytes it has.
    pub(crate) after: Option<u64>,
}

openraft::declare_raft_types!(
    /// Node ids are those of [`shoal_common::NodeId`]; a member's `addr` is where its daemon listens.
    pub(crate) TypeConfig:
        D = Logged,
        R = Answer,
        AsyncRuntime = crate::rt::Runtime,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

pub(crate) type Metrics = openraft::metrics::RaftMetrics<TypeConfig>;
/// The part of [`Metrics`] that does not change with each write.
pub(crate) type Roles = openraft::metrics::RaftServerMetrics<TypeConfig>;
