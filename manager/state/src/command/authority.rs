//! The steps of a rotation of the CA.

use serde::{Deserialize, Serialize};
use shoal_common::{LogIndex, NodeId, trust::Certificate};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum CaStep {
    /// Hosts also trust the next CA. Refused if the trusted CAs have changed since the entry `after`.
    Begin {
        after: LogIndex,
        present: Certificate,
        next: Certificate,
        /// The certificate that the current CA has signed for the next one.
        succession: Certificate,
        secrets: Box<CaSecrets>,
    },
    /// The rotation does not wait for hosts that are down.
    Force,
    /// The host has stored the trusted CAs of `step`, and has a certificate from the CA that issues in that step.
    Confirm { node: NodeId, step: LogIndex },
    /// Takes the next step: the next CA begins to issue, and at the step after that the old CA is dropped. Skipped if
    /// the trusted CAs have changed since the entry `after`, or if an awaited host has not confirmed them.
    Advance { after: LogIndex },
}

/// The values that replace the secrets of [`super::ClusterSettings`] in a rotation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaSecrets {
    pub certificate_pem: String,
    pub key_pem: String,
    pub worker_join_secret: String,
    pub manager_join_secret: String,
}

impl fmt::Debug for CaSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaSecrets").finish_non_exhaustive()
    }
}
