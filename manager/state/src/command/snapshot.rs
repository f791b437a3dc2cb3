//! Changes to what the cluster knows and wants of its snapshots.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name, NodeId,
    data::SlotName,
    file::Content,
    snapshot::{Access, OrderStatus, RepositoryName, SnapshotId},
    unnamed::TaskPath,
};
use std::collections::BTreeSet;

use super::RestorePlan;

/// The first seven come from users, and the last from hosts. The leader proposes the others, which are skipped if what they
/// were based on has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum SnapshotChange {
    /// The random `seed` is used only by the first setup.
    SetUp {
        access: Access,
        seed: Content,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        location: Option<Location>,
    },
    RequestSnapshot {
        slots: Vec<SlotName>,
    },
    /// Asks the slot's host to keep these unchanged volumes without a name, so that a restore can replace them.
    PrepareRestore {
        slot: SlotName,
        paths: BTreeSet<TaskPath>,
    },
    RequestRestore {
        slot: SlotName,
        snapshot: Option<SnapshotId>,
        to: Option<NodeId>,
        /// `None`: the host chooses the snapshot, as below level 7.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        plan: Option<RestorePlan>,
    },
    RequestCheck,
    /// A user says that the hosts which have not joined since `restore --from` are lost.
    ConfirmLoss,
    /// A user gives the slot the volumes back that its last restore has replaced.
    Undo {
        slot: SlotName,
    },
    /// Orders the slot's host to take a snapshot.
    Take {
        slot: SlotName,
    },
    /// Orders a host to fetch a snapshot of the slot.
    Fetch {
        slot: SlotName,
        node: NodeId,
        cause: Cause,
        /// Only for a loss. A user's request has its own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        plan: Option<RestorePlan>,
    },
    /// The leader has found nothing to restore for a slot whose data is lost.
    FailRestore {
        slot: SlotName,
        why: String,
    },
    /// The repository has no snapshot of the slot any more, not even this newest one.
    NoteMissing {
        slot: SlotName,
        snapshot: SnapshotId,
    },
    /// In the state after the entry `begun`, the leader has found that a later cluster has taken the repositories over.
    NoteTakeOver {
        begun: LogIndex,
    },
    /// Ends a request that cannot be met.
    Refuse {
        slot: SlotName,
        request: LogIndex,
        why: String,
    },
    /// Withdraws an order that has become [obsolete](crate::State::why_obsolete).
    Cancel {
        node: NodeId,
        order: LogIndex,
        why: String,
    },
    /// From now on, no snapshot is ordered for this repository until it has been pruned.
    AnnouncePrune {
        repository: RepositoryName,
    },
    /// The leader has run a step that it began in the state after the entry `begun`.
    Finish {
        repository: RepositoryName,
        step: Upkeep,
        begun: LogIndex,
        error: Option<String>,
    },
    Report {
        node: NodeId,
        order: LogIndex,
        status: OrderStatus,
    },
}

impl SnapshotChange {
    /// The services whose slots a user's request names.
    pub(crate) fn services(&self) -> Vec<&Name> {
        match self {
            Self::RequestSnapshot { slots } => slots.iter().map(|slot| &slot.service).collect(),
            Self::PrepareRestore { slot, .. } | Self::RequestRestore { slot, .. } | Self::Undo { slot } => {
                vec![&slot.service]
            }
            Self::SetUp { .. }
            | Self::RequestCheck
            | Self::ConfirmLoss
            | Self::Take { .. }
            | Self::Fetch { .. }
            | Self::FailRestore { .. }
            | Self::NoteMissing { .. }
            | Self::NoteTakeOver { .. }
            | Self::Refuse { .. }
            | Self::Cancel { .. }
            | Self::AnnouncePrune { .. }
            | Self::Finish { .. }
            | Self::Report { .. } => Vec::new(),
        }
    }
}

/// What a setup has found at its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Location {
    /// The repositories that the cluster uses already, perhaps under another URL.
    Same,
    /// Those of the cluster that this one was restored from. The user has asked to take them over.
    TakenOver,
}

/// Why a host has an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Schedule,
    /// A user has asked for it in this entry.
    Request(LogIndex),
    /// The slot's data is out of reach, and `--recover-after` or `snapshot recover` asks for a restore.
    Loss,
}

/// What the leader does to a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Upkeep {
    /// Creates a service's repository, and adds the password for its hosts.
    Create,
    /// Saves the managers' state and the uploaded images.
    Save,
    Prune,
    Check,
}
