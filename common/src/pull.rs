//! Pulls ahead of an update: a host gets the images of a new task while the old task still runs.

use serde::{Deserialize, Serialize};

/// The progress of a host in pulling the images for one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum PullStatus {
    /// The pull is running. The human-readable progress is empty until the pull has taken a while.
    UnderWay(String),
    Done,
    /// The host has given up, for this reason.
    Failed(String),
}

impl PullStatus {
    pub fn is_under_way(&self) -> bool {
        matches!(self, Self::UnderWay(_))
    }
}
