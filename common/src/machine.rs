//! The machine behind a node's certificate. A copy of a disk has the same certificate, and even the same `/etc/machine-id`.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

use crate::{node::NodeDescription, timeline::Position};

/// One boot of a machine, at one address. A node's machine changes with each reboot and each move, so two different ones prove
/// a copy only while both are alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// See [`NodeDescription::boot_id`].
    pub boot: u64,
    pub address: SocketAddr,
}

impl Machine {
    pub fn of(description: &NodeDescription) -> Option<Self> {
        description.boot_id.map(|boot| Self { boot, address: description.control_addr })
    }
}

/// What a host says about itself with each call to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub machine: Option<Machine>,
    /// The boot in which the managers have found this machine to be a copy. The host remembers it on its disk.
    pub copied_in: Option<u64>,
    /// See [`join_key`]. `None` for a host that has begun its cluster, or has joined under an earlier release.
    #[serde(default)]
    pub join_key: Option<u64>,
    /// The position of its assignment.
    pub position: Position,
}

/// The beginning of the digest of the key with which a host has joined. It tells two hosts apart that have got one id in two
/// histories. Certificates cannot, because each renewal has a new key.
pub fn join_key(public_key_sha256: &str) -> Option<u64> {
    u64::from_str_radix(public_key_sha256.get(..16)?, 16).ok()
}
