//! What admins decide about users.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Name,
    user::{Grant, KeyDigest},
};
use std::{collections::BTreeSet, time::Duration};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum UserChange {
    Create {
        name: Name,
        grants: BTreeSet<Grant>,
    },
    Update {
        name: Name,
        add: BTreeSet<Grant>,
        remove: BTreeSet<Grant>,
    },
    /// Removes the user and all of its keys.
    Remove {
        name: Name,
    },
    Invite {
        name: Name,
        key: KeyDigest,
        life: Duration,
    },
    AddToken {
        name: Name,
        key: KeyDigest,
        life: Duration,
    },
    /// The invitation ends, and its user has the certificate from now on.
    Accept {
        invitation: KeyDigest,
        certificate: KeyDigest,
    },
    RemoveKey {
        key: KeyDigest,
    },
}
