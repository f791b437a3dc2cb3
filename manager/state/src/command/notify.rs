//! Changes of the cluster's notifications.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum NotifyChange {
    /// `None` removes the URL.
    SetUrl { hook: Hook, url: Option<SecretUrl> },
    /// The leader has seen these findings begin and end. Those that are recorded already, or find no room, are skipped.
    Observe { begun: Vec<(Topic, String)>, ended: Vec<Topic> },
    /// The webhook has accepted the notices up to this number.
    Deliver { through: u64 },
    /// Why the calls of a URL keep failing. `None`: one has succeeded.
    SetFault { hook: Hook, why: Option<String> },
}

/// The purpose of a URL that the leader calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hook {
    Notify,
    Heartbeat,
}

impl Hook {
    /// The flag of `cluster update` that sets it.
    pub const fn flag(self) -> &'static str {
        match self {
            Self::Notify => "notify",
            Self::Heartbeat => "heartbeat-url",
        }
    }
}

/// Whoever knows a webhook's URL can post there, so this has no `Display`, and `Debug` omits it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretUrl(pub String);

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretUrl")
    }
}

/// What stays the same while a finding lasts. `host` and `object` may be empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    pub code: String,
    pub host: String,
    pub object: String,
}
