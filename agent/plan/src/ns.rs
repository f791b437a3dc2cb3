//! Identifies a network namespace.

use shoal_common::{Invalid, NetworkId, WorkloadId};
use std::{fmt, str::FromStr};

const GUEST: &str = "guest-";

/// A network namespace that we manage. Except for the host's and those of guests, each is entirely ours, and its file
/// is named after the `Display` text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ns {
    /// The host's own. Only links and tables with our names or our mark are ours there.
    Host,
    /// Where the host's encrypted tunnels end. Nothing else leads out of it, so what an encrypted network sends from
    /// here cannot leave in clear.
    Tunnel,
    /// Connects the host with the VXLAN links of the routing mesh ([`crate::mesh`]).
    Mesh,
    /// Has the VXLAN link of a trial ([`crate::trial`]).
    Trial,
    /// One per network that a task of this host is on: its bridge, its VXLAN link, its VIPs.
    Sandbox(NetworkId),
    /// One per task or standalone container.
    Task(WorkloadId),
    /// One per guest: the namespace that another runtime has created for a container. We manage only the guest's link
    /// there, and the settings that the link needs.
    Guest(WorkloadId),
}

impl fmt::Display for Ns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ns::Host => f.pad("host"),
            Ns::Tunnel => f.pad("tunnel"),
            // The file of the namespace outlives an upgrade, so it keeps the mesh's former name.
            Ns::Mesh => f.pad("relay"),
            Ns::Trial => f.pad("trial"),
            Ns::Sandbox(network) => network.fmt(f),
            Ns::Task(task) => task.fmt(f),
            Ns::Guest(guest) => f.pad(&format!("{GUEST}{}", guest.0)),
        }
    }
}

impl FromStr for Ns {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "host" => Ok(Ns::Host),
            "tunnel" => Ok(Ns::Tunnel),
            "relay" => Ok(Ns::Mesh),
            "trial" => Ok(Ns::Trial),
            _ => s
                .parse()
                .map(Ns::Sandbox)
                .or_else(|_| s.parse().map(Ns::Task))
                .ok()
                .or_else(|| s.strip_prefix(GUEST)?.parse().ok().map(WorkloadId).map(Ns::Guest))
                .ok_or_else(|| Invalid::new("namespace", s, "host, tunnel, relay, trial, net-N, task-N or guest-N")),
        }
    }
}
