//! The encrypted tunnels between hosts: WireGuard links.

mod turn;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, str::FromStr};

use crate::{Invalid, Vtep};

pub use turn::Turn;

/// On a node, with the value `false`: the cluster becomes plain, and not encrypted, when it reaches level 9.
pub const ENCRYPTED_LABEL: &str = "shoal.encrypted";

/// The public key of a host's WireGuard link (Curve25519). The private key never leaves the host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

/// What other hosts must know of a host's tunnel. It is part of each row that leads them to the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TunnelPeer {
    pub key: PublicKey,
    /// Whether a manager has seen the host at an address that it neither has nor advertises. Other hosts learn that
    /// address from its packets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_behind_nat: bool,
}

/// The tunnel in a host's description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostTunnel {
    pub peer: TunnelPeer,
    /// Whether the host reaches one of the hosts of its [`TunnelDuty::Trial`], or has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passes_trial: bool,
    /// Whether it misses one of them. The hosts' trials form a ring, so a border between two sites shows here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub misses_some: bool,
}

impl HostTunnel {
    pub fn with(key: PublicKey) -> Self {
        Self { peer: TunnelPeer { key, is_behind_nat: false }, passes_trial: false, misses_some: false }
    }
}

/// A host's part in the cluster's transport.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TunnelDuty {
    /// The cluster is plain, or below level 9.
    #[default]
    None,
    /// The cluster waits to be encrypted. The host shows that packets pass at the data path port to these hosts and
    /// back. Without hosts, it passes at once.
    Trial(BTreeSet<Vtep>),
    /// All overlays and the routing mesh take the tunnel. Other hosts know its key at this address.
    Carry { vtep: Vtep, is_behind_nat: bool },
    /// The cluster is encrypted, and this machine is a copy. A tunnel with the original's key would draw its traffic.
    Withdrawn,
}

impl TunnelDuty {
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Whether no packet of an overlay or of the routing mesh may leave the host outside the tunnel.
    pub fn encrypts(&self) -> bool {
        match self {
            Self::None | Self::Trial(_) => false,
            Self::Carry { .. } | Self::Withdrawn => true,
        }
    }
}

impl fmt::Display for PublicKey {
    /// Prints the key in base64, as `wg`(8) does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&BASE64.encode(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for PublicKey {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bytes = BASE64.decode(s.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| Invalid::new("public key", s, "32 bytes in base64"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_reads_back_what_it_prints() {
        let key = PublicKey([7; 32]);
        assert_eq!(key.to_string(), "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=");
        assert_eq!(key.to_string().parse(), Ok(key));
        assert!("BwcH".parse::<PublicKey>().is_err() && "?".parse::<PublicKey>().is_err());
    }
}
