//! Users and their keys.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name, Timestamp, UserId,
    user::{Grant, KeyDigest, KeyKind},
};
use std::collections::BTreeSet;

use super::State;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    pub id: UserId,
    pub name: Name,
    pub grants: BTreeSet<Grant>,
    pub created: Timestamp,
    /// The entry that last revoked a grant. Connections that were admitted before it are closed.
    pub narrowed: LogIndex,
}

impl User {
    /// How many users a cluster may have.
    pub const MAX: usize = 1000;
    pub const MAX_GRANTS: usize = 100;
    /// How many unexpired keys a user may have.
    pub const MAX_KEYS: usize = 100;
}

/// An invitation, a certificate or a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Key {
    pub user: UserId,
    pub kind: KeyKind,
    pub created: Timestamp,
    pub expires: Option<Timestamp>,
}

impl Key {
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }
}

impl State {
    pub fn find_user(&self, name: &str) -> Option<&User> {
        self.users.values().find(|user| user.name.as_str() == name).map(AsRef::as_ref)
    }

    pub fn keys_of(&self, user: UserId) -> impl Iterator<Item = (&KeyDigest, &Key)> {
        self.keys.iter().filter(move |(_, key)| key.user == user)
    }
}
