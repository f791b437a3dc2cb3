//! Converts the CAs that hosts trust.

use crate::pb;
use shoal_common::{
    LogIndex,
    trust::{Certificate, Trust},
};

/// TLS checks the certificates when it first uses them.
pub fn trust(on_wire: Option<pb::Trust>) -> Trust {
    let pb::Trust { step, roots, lineage } = on_wire.unwrap_or_default();
    let certificates = |all: Vec<Vec<u8>>| all.into_iter().map(Certificate).collect();
    Trust { step: LogIndex(step), roots: certificates(roots), lineage: certificates(lineage) }
}

pub fn trust_message(trust: Trust) -> Option<pb::Trust> {
    let bytes = |all: Vec<Certificate>| all.into_iter().map(|certificate| certificate.0).collect();
    let is_sent = !trust.is_empty();
    is_sent.then(|| pb::Trust { step: trust.step.0, roots: bytes(trust.roots), lineage: bytes(trust.lineage) })
}
