//! The reasons for which this host cannot have a link.

use shoal_common::LinkName;
use std::{collections::BTreeSet, fmt, net::IpAddr};

/// Why a link is not created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The name is taken by another link in the host's namespace, which is not ours.
    NameTaken(LinkName),
    /// A link in mode passthru takes every frame that arrives at its parent, including the host's own.
    CutsOff { parent: LinkName, addresses: BTreeSet<IpAddr> },
    /// The link's network has IPv6, and the kernel has none.
    NoIpv6,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NoIpv6 => f.write_str(
                "the network has IPv6, and this host's kernel has none: boot it without ipv6.disable=1, or use a network \
                 without --ipv6",
            ),
            Obstacle::NameTaken(link) => write!(
                f,
                "this host has a link {link} that is not shoal's: give the network's bridge another name, or remove \
                 or rename the link"
            ),
            Obstacle::CutsOff { parent, addresses } => {
                let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
                write!(
                    f,
                    "link {parent} has addresses of this host ({}), and macvlan_mode passthru would give all \
                     frames for them to the container: use a parent link without addresses, or macvlan_mode bridge",
                    addresses.join(", ")
                )
            }
        }
    }
}
