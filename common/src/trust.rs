//! Which certificate authorities the hosts of a cluster trust.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::LogIndex;

/// The trusted CAs. This is empty until the first rotation of the CA; until then a host trusts the CA that signed its
/// certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trust {
    /// The index of the log entry that last changed the trusted CAs. A host never goes back to a lower index.
    pub step: LogIndex,
    /// The root certificates. The first one issues certificates. During a rotation there are two.
    pub roots: Vec<Certificate>,
    /// Earlier CAs, each followed by the certificate that it signed for its successor. This chain lets a client that
    /// only knows an earlier CA recognize the cluster.
    pub lineage: Vec<Certificate>,
}

impl Trust {
    /// How many rotations the lineage covers. Each adds about 1 KiB to a TLS handshake.
    pub const ROTATIONS: usize = 4;

    pub fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }
}

/// An X.509 certificate in DER.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}
