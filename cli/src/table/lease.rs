//! Leases of addresses.

use serde::Serialize;
use shoal_docker::text::time;
use shoal_proto::pb;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) key: String,
    /// The address is followed by the length of the network's prefix.
    #[serde(rename = "IPv4")]
    pub(crate) ipv4: String,
    #[serde(rename = "IPv6")]
    pub(crate) ipv6: String,
    #[serde(rename = "Gateway4")]
    pub(crate) gateway4: String,
    #[serde(rename = "Gateway6")]
    pub(crate) gateway6: String,
    pub(crate) since: String,
    pub(crate) until: String,
}

impl From<pb::Lease> for Row {
    fn from(lease: pb::Lease) -> Self {
        Self {
            key: lease.key,
            ipv4: lease.v4,
            ipv6: lease.v6,
            gateway4: lease.gateway4,
            gateway6: lease.gateway6,
            since: time(lease.since_ms),
            until: time(lease.until_ms),
        }
    }
}
