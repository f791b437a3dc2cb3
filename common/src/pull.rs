//! Pulls ahead of an update: a host gets the images of a new task while the old task still runs.

use serde::{Deserialize, Serialize};

/// How far a host has come with the images of one pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum PullStatus {
    /// With its progress, for people. Empty until the pull has taken a while.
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
