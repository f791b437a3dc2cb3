//! What the state records about the cluster as a whole.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Timestamp, UnlockKey, node::Transport, timeline::Timelines, trust::Trust, tunnel::Turn, views::Views,
};

use crate::command::{CaSecrets, ClusterSettings};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub settings: ClusterSettings,
    pub created: Timestamp,
    #[serde(default, skip_serializing_if = "KeyTurn::is_none")]
    pub keys: KeyTurn,
    #[serde(default, skip_serializing_if = "Views::is_off")]
    pub views: Views,
    /// The key that unlocks the managers after a restart. `None`: they are not locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<UnlockKey>,
    /// How many ended tasks are kept for each slot. `None`: the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_limit: Option<u32>,
    #[serde(default, skip_serializing_if = "Trust::is_empty")]
    pub trust: Trust,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    /// Those of the present epoch.
    #[serde(default, skip_serializing_if = "Timelines::is_empty")]
    pub timelines: Timelines,
    /// `None` below level 9, and while the cluster waits to be encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transport: Option<Transport>,
    /// Whether a user, and not an upgrade, has made the cluster wait. The switch then needs less proof.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_switch_asked: bool,
}

/// A rotation of the CA that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation {
    pub next: Box<CaSecrets>,
    /// Whether the next CA already issues the certificates.
    pub issues: bool,
    /// Whether the rotation goes on without hosts that are down.
    pub is_forced: bool,
}

impl Cluster {
    /// The highest `history_limit`. Each ended task takes memory on every manager, and keeps its container on its host.
    pub const MAX_HISTORY: u32 = 100;
}

/// The last turn, and when it began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyTurn {
    pub turn: Turn,
    pub since: Timestamp,
}

impl KeyTurn {
    fn is_none(&self) -> bool {
        self.turn == Turn(0)
    }
}
