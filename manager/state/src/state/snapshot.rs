//! What the managers know of snapshots: the open orders, and the last result for each slot and repository. Only the
//! repositories themselves list all snapshots.
//!
//! Every key of a repository opens all of it, so each service has a repository of its own.

mod history;
mod loss;
mod plan;
mod undo;
mod unwritten;
mod volumes;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shoal_common::{
    LogIndex, Name, NodeId, Timestamp,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    file::Content,
    service::VolumeName,
    snapshot::{Access, HistoryId, RepositoryName, Snapshot, SnapshotId, SnapshotOrder},
    unnamed::TaskPath,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    command::{Cause, RestorePlan, Upkeep},
    table::Table,
};

pub use history::{Saved, VolumeHistory};
pub use undo::Undo;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Snapshots {
    /// All other fields are empty without it.
    pub setup: Option<Arc<Setup>>,
    pub repositories: Table<RepositoryName, Arc<Repository>>,
    pub slots: Table<SlotName, Arc<SlotSnapshots>>,
    /// A slot has at most one order.
    pub orders: Table<(NodeId, LogIndex), Arc<Order>>,
    /// The volume instances that restores have replaced. Their hosts rename them, whenever they are seen again.
    pub replaced: Table<VolumeInstanceId, Replaced>,
    /// The last entry whose effect a restore of the cluster should have.
    pub changed: LogIndex,
    /// The last entry after which a user waits for the state to be saved.
    pub awaited: LogIndex,
    /// Of the claimed and the replaced instances that did not begin their history ([`State::history_of`](super::State::history_of)).
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub histories: Table<VolumeInstanceId, VolumeHistory>,
    /// The slots that had a history before their service was renamed, the latest last. Their repositories have its snapshots.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub former_slots: Table<HistoryId, Vec<SlotName>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setup {
    pub access: Access,
    /// The passwords of services are derived from it, so a backup also has those of later repositories.
    pub(crate) seed: Content,
    pub entry: LogIndex,
    pub at: Timestamp,
    /// Whether the cluster was restored since. It may be a drill, so it must not change the repositories.
    pub is_read_only: bool,
    /// After `restore --from`: the nodes with lower ids belong to the cluster that was lost. Their hosts may join again.
    pub lost_below: Option<NodeId>,
    /// Whether a user has said that no more of those hosts will join, so that their volumes come from snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loss_confirmed: bool,
    /// The entry in which this cluster, or one that it was restored from, has taken the repositories over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_over: Option<LogIndex>,
    /// Whether it only reads because a later cluster has taken them over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_taken_over: bool,
}

impl Setup {
    /// What a host gets for an order. It opens no other repository than this service's.
    pub fn access_for_hosts(&self, service: &Name) -> Access {
        let password = Sha256::new().chain_update(service.as_str()).chain_update(&self.seed.0).finalize();
        self.access.of(&RepositoryName::Service(service.clone())).for_hosts(HEXLOWER.encode(&password))
    }
}

/// How the last attempt at something has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attempt {
    /// It answers all requests up to this entry.
    pub begun: LogIndex,
    pub ended: Timestamp,
    /// `None`: it has succeeded, or there was none.
    pub error: Option<String>,
    /// How many attempts in a row have failed.
    pub failures: u32,
    /// When the last successful attempt ended.
    pub succeeded: Option<Timestamp>,
}

impl Attempt {
    const FIRST_PAUSE: Duration = Duration::from_secs(10);

    pub(crate) fn end(&mut self, begun: LogIndex, at: Timestamp, error: Option<String>) {
        let (failures, succeeded) =
            if error.is_some() { (self.failures.saturating_add(1), self.succeeded) } else { (0, Some(at)) };
        *self = Self { begun, ended: at, error, failures, succeeded };
    }

    /// The pause before a failed attempt is repeated. It doubles with each failure, up to `longest`.
    pub fn pause(&self, longest: Duration) -> Option<Duration> {
        Some(Self::FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.failures.checked_sub(1)?)).min(longest))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repository {
    pub(crate) attempts: BTreeMap<Upkeep, Attempt>,
    /// Whether a prune waits for the open orders, or is under way.
    pub is_pruning: bool,
    /// The last entry that has asked for a check: a user's, or that of a slot's first snapshot.
    pub check_requested: LogIndex,
}

impl Repository {
    pub fn attempt(&self, step: Upkeep) -> &Attempt {
        static NONE: Attempt =
            Attempt { begun: LogIndex(0), ended: Timestamp(0), error: None, failures: 0, succeeded: None };
        self.attempts.get(&step).unwrap_or(&NONE)
    }

    /// When the repository was created, or found by a setup. From level 9 on, a later setup does not change it.
    pub fn created(&self) -> Option<Timestamp> {
        self.attempt(Upkeep::Create).succeeded
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlotSnapshots {
    /// The key of its open order.
    pub order: Option<(NodeId, LogIndex)>,
    /// The entry in which a user has asked for a snapshot that is not ordered yet.
    pub requested: Option<LogIndex>,
    pub restore_request: Option<RestoreRequest>,
    /// The newest snapshot, and when it was ordered.
    pub newest: Option<(Snapshot, Timestamp)>,
    pub take: Attempt,
    pub restore: Attempt,
    /// The host on which the last restore has failed.
    pub failed_on: Option<NodeId>,
    pub restored: Option<Restored>,
    /// The entry in which its task has ended, until a later snapshot or the next task. Below level 9, only a planned end counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<LogIndex>,
    /// What the newest snapshot has. `None` if that has no tags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<Saved>,
    /// The unchanged volumes without a name that a user wants to restore, until the slot has claimed them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub to_restore: BTreeSet<TaskPath>,
}

/// A restore that a user has asked for, and that is not ordered yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    pub entry: LogIndex,
    pub snapshot: Option<SnapshotId>,
    pub to: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<RestorePlan>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restored {
    pub snapshot: Snapshot,
    pub host: String,
    pub old_host: String,
    pub old: VolumeInstances,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    pub assigned: SnapshotOrder,
    /// The instances that the slot claimed when the order was given.
    pub claimed: VolumeInstances,
    pub cause: Cause,
    pub since: Timestamp,
    /// It is empty until the work has taken a while.
    pub progress: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<RestorePlan>,
}

impl Order {
    /// The instances that a fetch replaces.
    pub(crate) fn replaced(&self) -> VolumeInstances {
        self.plan.as_ref().map_or_else(|| self.claimed.clone(), RestorePlan::replaced)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replaced {
    pub volume: VolumeName,
    pub of: SlotName,
    pub at: Timestamp,
    /// The instance that has taken its place, while an undo may bring this one back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<VolumeInstanceId>,
}

impl Snapshots {
    /// How many replaced instances are remembered. A host that returns after more restores keeps the name of its volume.
    pub(crate) const REPLACED_MAX: usize = 10_000;

    pub(crate) fn is_unused(&self) -> bool {
        self.setup.is_none() && self.replaced.is_empty()
    }

    /// The setup, if the cluster may change its repositories.
    pub fn writable(&self) -> Option<&Setup> {
        self.setup.as_deref().filter(|setup| !setup.is_read_only)
    }

    pub fn repository_of(&self, service: &Name) -> Option<&Repository> {
        self.repositories.get(&RepositoryName::Service(service.clone())).map(Arc::as_ref)
    }

    pub fn order_of(&self, slot: &SlotName) -> Option<&Order> {
        self.orders.get(self.slots.get(slot)?.order.as_ref()?).map(Arc::as_ref)
    }

    pub fn orders_on(&self, node: NodeId) -> impl Iterator<Item = &Order> {
        self.orders.range((node, LogIndex(0))..=(node, LogIndex(u64::MAX))).map(|(_, order)| &**order)
    }

    pub fn has_orders(&self, service: &Name) -> bool {
        self.orders.values().any(|order| order.assigned.uses(service))
    }

    /// Whether a snapshot of this service may be ordered now.
    pub fn may_take(&self, service: &Name) -> bool {
        let is_open = |it: &Repository| self.is_prepared(it) && it.attempt(Upkeep::Create).error.is_none();
        self.writable().is_some() && self.repository_of(service).is_some_and(|it| is_open(it) && !it.is_pruning)
    }

    /// Whether the leader has tried to open or create the repository since the last setup, or need not.
    pub fn is_prepared(&self, repository: &Repository) -> bool {
        self.writable().is_none_or(|setup| repository.attempt(Upkeep::Create).begun >= setup.entry)
    }

    /// Whether a restore may be ordered now. A prune that still waits for other orders does not delay it.
    pub fn may_fetch(&self, service: &Name) -> bool {
        self.repository_of(service).is_none_or(|it| !it.is_pruning || self.has_orders(service))
    }
}
