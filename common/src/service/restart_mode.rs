//! The restart policy of a single container: a standalone one, or a member of a group.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::Invalid;

/// When the host restarts a container that has ended. No manager is involved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RestartMode {
    #[default]
    No,
    /// Restart after an exit code other than 0, at most this many times in a row. 0 means no limit.
    OnFailure {
        most: u32,
    },
    Always,
    /// The same as `Always`: in both modes, a container that a user has stopped stays stopped.
    UnlessStopped,
}

impl FromStr for RestartMode {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || Invalid::new("restart", s, "no, always, unless-stopped or on-failure[:MAX]");
        match s.split_once(':') {
            Some(("on-failure", most)) => most.parse().map(|most| Self::OnFailure { most }).map_err(|_| bad()),
            Some(_) => Err(bad()),
            None => match s {
                "no" | "" => Ok(Self::No),
                "always" => Ok(Self::Always),
                "unless-stopped" => Ok(Self::UnlessStopped),
                "on-failure" => Ok(Self::OnFailure { most: 0 }),
                _ => Err(bad()),
            },
        }
    }
}

impl fmt::Display for RestartMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::No => f.pad("no"),
            Self::OnFailure { most: 0 } => f.pad("on-failure"),
            Self::OnFailure { most } => f.pad(&format!("on-failure:{most}")),
            Self::Always => f.pad("always"),
            Self::UnlessStopped => f.pad("unless-stopped"),
        }
    }
}
