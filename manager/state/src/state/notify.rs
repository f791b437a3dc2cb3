//! Where the cluster sends notifications, and which it still has to send.

use serde::{Deserialize, Serialize};
use shoal_common::{LogIndex, Name, ServiceId, Timestamp, data::SlotName};
use std::sync::Arc;

use crate::{
    command::{Hook, SecretUrl, Topic},
    table::{Index, Table},
};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notifications {
    /// Each with the entry that has set it.
    pub urls: Table<Hook, (SecretUrl, LogIndex)>,
    /// Why a receiver gets nothing.
    pub faults: Table<Hook, String>,
    /// The findings that have a notice of their beginning, and none of their end.
    pub open: Index<Topic>,
    /// The notices that the webhook has not accepted yet, by their numbers.
    pub queue: Table<u64, Arc<Notice>>,
    pub(crate) last_number: u64,
    /// How many failures have found the queue full since the last delivery.
    pub(crate) omitted: u64,
    /// The `spec_version` of each job's last run that has a notice.
    pub(crate) failed_runs: Table<ServiceId, LogIndex>,
}

impl Notifications {
    /// `apply` depends on these limits, so a change needs a feature level.
    pub const MAX_QUEUED: usize = 500;
    pub const MAX_OPEN: usize = 1000;

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// How many notices of findings fit now. They leave half of the queue to failures, which cannot be observed again later.
    pub fn room_for_findings(&self) -> usize {
        (Self::MAX_QUEUED / 2).saturating_sub(self.queue.len())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    pub at: Timestamp,
    pub incident: Incident,
}

/// A failure has no reason here, because reasons quote the output of tasks and of their checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Incident {
    FindingBegan { topic: Topic, message: String },
    FindingEnded { topic: Topic },
    UpdatePaused { service: Name },
    RolledBack { service: Name },
    RollbackPaused { service: Name },
    JobFailed { service: Name, exit_code: Option<i32> },
    SnapshotFailed { slot: SlotName },
    RestoreFailed { slot: SlotName },
    Omitted { failures: u64 },
}
