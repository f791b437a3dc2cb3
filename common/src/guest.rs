//! Guests: containers that another runtime has started, on Shoal's networks. Podman, containerd, Kubernetes and Mesos ask
//! for them through CNI or netavark, and Docker through its plugins.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{Invalid, LinkName, Name, container::Attachment, port::PortSpec};

/// Why a guest whose runtime moves its link cannot be on a macvlan network.
pub const NO_MOVED_MACVLAN: &str = "Docker's containers can be on Shoal's overlays and bridges; for a LAN, use Docker's own macvlan driver with another range";

/// Identifies a guest on its host: one link of one container. A runtime that repeats a request uses the same key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GuestKey {
    pub container: GuestId,
    /// The name of the interface in the container, such as eth0.
    pub link: LinkName,
}

impl fmt::Display for GuestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.container.short(), self.link)
    }
}

/// The ID that the runtime has for the container: letters, digits, `_`, `.` and `-` (CNI, "Parameters").
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GuestId(String);

impl GuestId {
    /// The longest ID. IDs usually have 64 digits, and containerd prefixes some with a namespace.
    const MAX_BYTES: usize = 200;

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The ID in the short form that runtimes show.
    pub fn short(&self) -> &str {
        let is_hex = self.0.bytes().all(|b| b.is_ascii_hexdigit());
        if is_hex { self.0.get(..12).unwrap_or(&self.0) } else { &self.0 }
    }
}

impl FromStr for GuestId {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let begins = s.starts_with(|c: char| c.is_ascii_alphanumeric());
        let fits = s.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
        if begins && fits && s.len() <= Self::MAX_BYTES {
            Ok(Self(s.to_owned()))
        } else {
            let expected = "at most 200 letters, digits, '_', '.' and '-', beginning with a letter or digit";
            Err(Invalid::new("container", s, expected))
        }
    }
}

impl TryFrom<String> for GuestId {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<GuestId> for String {
    fn from(id: GuestId) -> Self {
        id.0
    }
}

/// Another runtime's request to connect a container to a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GuestSpec {
    pub key: GuestKey,
    /// The file of the container's network namespace on its host.
    pub netns: String,
    /// The inode of the container's network namespace. A path such as `/proc/7/ns/net` may lead to another one later.
    pub inode: u64,
    /// The host's boot id (`/proc/sys/kernel/random/boot_id`). No container survives a reboot.
    pub boot: String,
    /// The network to join. Its aliases are all the names that the runtime gives the container.
    pub attachment: Attachment,
    pub ports: Vec<PortSpec>,
    #[serde(default, skip_serializing_if = "Wiring::is_ours")]
    pub wiring: Wiring,
    /// The leases whose addresses the guest takes over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leases: Vec<String>,
}

/// Who sets up the network interface of a guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wiring {
    /// Shoal sets up the interface, in the namespace that the runtime has created.
    #[default]
    Ours,
    /// Another program sets up the interface, and only needs the addresses from Shoal.
    Theirs,
    /// Shoal creates the link in the host's namespace, and the runtime moves it into the container. Docker does so.
    Moved,
}

impl Wiring {
    fn is_ours(&self) -> bool {
        *self == Self::Ours
    }
}

impl fmt::Display for Wiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ours => "",
            Self::Theirs => "theirs",
            Self::Moved => "moved",
        })
    }
}

impl FromStr for Wiring {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        [Self::Ours, Self::Theirs, Self::Moved]
            .into_iter()
            .find(|wiring| wiring.to_string() == s)
            .ok_or_else(|| Invalid::new("wiring", s, "one of: nothing, theirs, moved"))
    }
}

impl GuestSpec {
    /// The guest's first alias, or its ID if it has none.
    pub fn name(&self) -> &str {
        self.attachment.aliases.first().map_or(self.key.container.short(), Name::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_what_runtimes_accept() {
        let long = "5c24".repeat(16);
        for (id, short) in [("default-web.1", "default-web.1"), (&long, "5c245c245c24"), ("a_b", "a_b")] {
            assert_eq!(id.parse::<GuestId>().map(|id| id.short().to_owned()), Ok(short.to_owned()));
        }
        for id in ["", "-a", ".", "a/b", "a b", "ä", &"a".repeat(201)] {
            assert!(id.parse::<GuestId>().is_err(), "{id}");
        }
    }
}
