//! Preparations: a host gets the images of a new task, and checks what else it needs, while the old task still runs.

use serde::{Deserialize, Serialize};

/// The progress of a host in preparing for one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum PreparationStatus {
    /// The host is at work. The human-readable progress is empty until it has taken a while.
    UnderWay(String),
    Done,
    /// The host has given up, for this reason.
    Failed(String),
}

impl PreparationStatus {
    pub fn is_under_way(&self) -> bool {
        matches!(self, Self::UnderWay(_))
    }
}
