//! What a daemon remembers of its cluster besides its identity: its own address, the managers, and the log it votes
//! with.

use serde::{Deserialize, Serialize};
use shoal_common::NodeId;
use shoal_rt::durable;
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Joined {
    /// The address at which other hosts reach this one.
    pub(crate) control_addr: SocketAddr,
    /// The managers at the time of joining. The agent has a newer list once a manager has sent one.
    pub(crate) managers: BTreeMap<NodeId, SocketAddr>,
    /// The id of the log store that this host votes with. Set before its first vote, cleared when it is demoted. If
    /// this store is gone, the host must not vote, because it no longer knows its earlier votes.
    #[serde(default, rename = "seated")]
    pub(crate) incarnation: Option<String>,
    #[serde(default)]
    pub(crate) stage: Stage,
    /// It is `None` in the files of earlier releases.
    #[serde(default, rename = "place")]
    pub(crate) origin: Option<AddressOrigin>,
    /// See [`shoal_common::machine::join_key`].
    #[serde(default)]
    pub(crate) join_key: Option<u64>,
}

/// Where this host's advertised address came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct AddressOrigin {
    /// The address to which NAT maps the advertised one. It is `None` if a link has the advertised address itself.
    pub(crate) local: Option<IpAddr>,
    /// The setting `advertise-addr` when the address was chosen. `init` or `join` may have named another address.
    pub(crate) configured: Option<IpAddr>,
}

/// Distinguishes a host that has lost its identity from one that was interrupted while it joined or left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    Member,
    /// `init` or `join` has started.
    Entering,
    /// `leave` has started.
    Leaving,
}

impl Joined {
    pub(crate) fn load(path: &Path) -> io::Result<Self> {
        Self::find(path)?.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    pub(crate) fn find(path: &Path) -> io::Result<Option<Self>> {
        match durable::read(path).map_err(durable::Error::into_io)? {
            Some(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(io::Error::other),
            None => Ok(None),
        }
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn store(&self, path: &Path) -> io::Result<()> {
        durable::replace(path, &serde_json::to_vec(self)?).map_err(durable::Error::into_io)
    }
}
