//! The settings with which a cluster begins.

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The settings that `shoal init` chooses. Only the join secrets, the CA and the address pools change later.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSettings {
    /// The cluster's random id, in hexadecimal.
    pub id: String,
    pub ca_certificate_pem: String,
    /// The CA's key in PKCS #8. Anyone who can read a manager's log can issue certificates with it.
    pub ca_key_pem: String,
    pub worker_join_secret: String,
    pub manager_join_secret: String,
    /// Subnets come from these pools, with this prefix length, if the user names none.
    pub address_pools: Vec<Ipv4Net>,
    pub subnet_prefix_len: u8,
    /// A /48 of unique local addresses (RFC 4193); IPv6 subnets are its /64s.
    pub ula_prefix: Ipv6Net,
    pub data_path_port: u16,
    #[serde(default, skip_serializing_if = "Encryption::is_default")]
    pub encryption: Encryption,
}

/// An edit of the address pools, in the order of its fields. Two edits at the same time do not undo each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolsChange {
    /// Replaces all pools, unless it is empty.
    pub replace: Vec<Ipv4Net>,
    pub remove: Vec<Ipv4Net>,
    pub add: Vec<Ipv4Net>,
}

impl PoolsChange {
    /// How many pools a change may name or leave. Each search for a subnet visits all of them.
    pub const MAX_POOLS: usize = 256;
}

/// How overlays are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Encryption {
    /// Whether a cluster of level 9 begins encrypted. Without a transport: whether overlays are, if their users do not say.
    pub by_default: bool,
    /// The time between two turns, for a leader of release 0.4.
    pub key_life: Duration,
}

impl Encryption {
    /// The shortest key life, which leaves hosts enough time to change to the next keys.
    pub const SHORTEST: Duration = Duration::from_secs(30);

    pub fn of(is_encrypted: bool) -> Self {
        Self { by_default: is_encrypted, ..Self::default() }
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Encryption {
    fn default() -> Self {
        Self { by_default: false, key_life: Duration::from_secs(12 * 60 * 60) }
    }
}

impl std::fmt::Debug for ClusterSettings {
    /// Leaves out the key and the secrets, because this output is logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterSettings")
            .field("id", &self.id)
            .field("address_pools", &self.address_pools)
            .field("subnet_prefix_len", &self.subnet_prefix_len)
            .field("ula_prefix", &self.ula_prefix)
            .field("data_path_port", &self.data_path_port)
            .field("encryption", &self.encryption)
            .finish_non_exhaustive()
    }
}
