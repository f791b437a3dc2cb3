//! What the orchestrator decides about tasks.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, Timestamp,
    service::{UpdateState, VolumeName},
    task::{Slot, TaskState},
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the status of a task is up to date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contact {
    #[default]
    Known,
    /// Its host is silent. The task may still run, but gets no traffic.
    Unknown,
    /// Its host is silent, but it keeps its traffic, because no other task of its service serves.
    LastResort,
}

impl Contact {
    pub fn is_known(&self) -> bool {
        *self == Self::Known
    }
}

/// One decision about one task. It names the state that it is based on, so that it can be skipped when that has
/// changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TaskChange {
    /// Creates a task in `slot`. With a node it is assigned at once, and gets its addresses. Without a node, or if a
    /// network has no free address, it is `Pending` and says why. Skipped unless the service still has
    /// `spec_version`, no live task holds the slot, and the slot has no [`crate::State::predecessor`].
    Create { service: ServiceId, spec_version: LogIndex, slot: Slot, node: Option<NodeId>, why_pending: String },
    /// Like `Create`, but beside the live task `old`, in the same slot. Skipped if the service no longer has
    /// `spec_version`, or the slot has a second live task. With stop-first, `old` must be on a silent host.
    CreateSuccessor { old: TaskId, spec_version: LogIndex, node: Option<NodeId>, why_pending: String },
    /// The task that replaces `old` will run on `node`, which prepares for it now unless it `is_ready`. Skipped unless
    /// the service still has `spec_version` and `old` is live.
    #[serde(rename = "Pull")]
    Prepare {
        old: TaskId,
        spec_version: LogIndex,
        node: NodeId,
        #[serde(rename = "has_images")]
        is_ready: bool,
        /// See [`crate::Preparation::refused`].
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        refused: BTreeSet<NodeId>,
    },
    /// The slot's task no longer has to be replaced.
    CancelPreparation { service: ServiceId, slot: Slot },
    /// The task has run for long enough, so its version is the last good one of its slot.
    Prove { task: TaskId },
    /// The task has failed, so its version is no longer the last good one of its slot.
    Refute { task: TaskId },
    /// Real requests show that the running task is broken. It becomes unhealthy.
    Reject { task: TaskId, why: String },
    /// See [`crate::UpdateStatus::answered`]. Skipped unless the update that began at `started` is the present one.
    /// For a service with pending routes, `started` is the time of its creation.
    NoteAnswered {
        service: ServiceId,
        started: Timestamp,
        routes: BTreeSet<String>,
        /// See [`crate::UpdateStatus::found`].
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        found: BTreeSet<String>,
    },
    /// Forgets a former version. Skipped while a task that has not ended has it.
    Retire { service: ServiceId, spec_version: LogIndex },
    /// Records whether the task's host is silent, and whether the task gets traffic meanwhile.
    SetContact { task: TaskId, contact: Contact },
    /// Records the value of the template in the task's hostname, so that other tasks can resolve it.
    NameTask { task: TaskId, hostname: String },
    /// The task has run with these volumes, keyed by their sources in its spec. Its slot claims those that are local to
    /// the host, and its local directories.
    Claim { task: TaskId, volumes: BTreeMap<String, VolumeName> },
    /// The move lease of this claim has expired. Skipped if it was renewed beyond `until` in the meantime.
    #[serde(rename = "EndHold")]
    EndMoveLease { claim: u64, until: Timestamp },
    /// The update of the service takes a step by itself; a rollback also changes the service's spec. Skipped unless the
    /// service is still at `version`.
    StepUpdate { service: ServiceId, version: LogIndex, to: UpdateState, why: String },
    /// The services that this one waited for are ready, so its tasks may start. Skipped unless the service is still at
    /// `version`.
    Begin { service: ServiceId, version: LogIndex },
    /// The tasks of the service are spread evenly, or cannot be. Skipped unless the service is still at `version`.
    Rebalanced { service: ServiceId, version: LogIndex },
    /// The run of a job with a schedule is over. Skipped unless its last run is still that of `spec_version`.
    EndRun { service: ServiceId, spec_version: LogIndex },
    /// Gives a pending task its node and addresses. If a network has no free address, it stays `Pending` and says why.
    Assign { task: TaskId, node: NodeId },
    /// Changes the reason why a task is pending.
    Pend { task: TaskId, why: String },
    /// Ends the task: it was replaced, scaled away or drained. A task without a node ends at once.
    Shutdown { task: TaskId, why: String },
    /// A drain has told its user that it stops this task, and leaves that to the orchestrator. Skipped unless the task is live
    /// and its node is drained.
    EndWithDrain { task: TaskId },
    /// Gives up a task whose node is down, and frees its addresses. Skipped while it
    /// [may still write](crate::State::may_still_write).
    Orphan { task: TaskId },
    /// Gives up a task whose host is ready, and has not started or ended it in time. Skipped unless it still has this state.
    GiveUp { task: TaskId, state: TaskState },
    /// The task may no longer recover, so its host stops it and reports a failure. Skipped if it has recovered.
    EndUnhealthy { task: TaskId },
    /// No other host could take the task, so it need not freeze. Skipped unless its host is ready.
    WaiveLease { task: TaskId },
    /// Asks the host to enforce a lease that was waived.
    OfferLease { task: TaskId },
    /// The host enforces the lease again. Skipped unless `offer` is the last one, and the host is ready.
    AcceptLease { task: TaskId, offer: LogIndex },
    /// Forgets an ended task.
    Forget { task: TaskId },
}
