//! The order in which the services of a stack start.

use serde::{Deserialize, Serialize};
use std::{str::FromStr, time::Duration};

use crate::Invalid;

/// How long a new service may fail under `shoal up`, because one that it needs has started and is not ready yet.
pub const DEPENDENCY_START_TIME: Duration = Duration::from_secs(120);

/// The state that a service must reach before a dependent service starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Milestone {
    /// One of its containers has started.
    Started,
    /// One of its tasks can be reached, and has passed its health check if it has one.
    Healthy,
    /// All of its tasks have ended with exit code 0.
    Completed,
}

impl FromStr for Milestone {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "started" => Ok(Self::Started),
            "healthy" => Ok(Self::Healthy),
            "completed" => Ok(Self::Completed),
            _ => Err(Invalid::new("condition", s, "started, healthy or completed")),
        }
    }
}
