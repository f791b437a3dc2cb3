//! Floating addresses: IP addresses that fail over to another host.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

use crate::{Invalid, Name, service::Constraint};

/// How many floating addresses a cluster may have.
pub const MAX: usize = 256;

/// The parsed arguments of `shoal address create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FloatingSpec {
    /// Hosts with a task of this service are preferred.
    pub service: Option<Name>,
    pub constraints: Vec<Constraint>,
}

/// A host's role for a floating address. Unless it takes over, it takes the address only while no other machine answers for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Duty {
    Hold,
    /// The standby waits longer before it takes the address, and yields it at once.
    StandBy,
    /// Like `Hold`, but the host takes the address once although a failover agent announces it: that one has lost the managers.
    TakeOver,
}

/// Parses an address that a single machine on a LAN can have.
pub fn address(text: &str) -> Result<IpAddr, Invalid> {
    let is_usable = |ip: &IpAddr| {
        let is_special = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.octets()[0] >= 240,
            IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
        };
        !(is_special || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
    };
    let expected = "a free IPv4 or IPv6 address of the hosts' own network, without a prefix length";
    text.parse().ok().filter(is_usable).ok_or_else(|| Invalid::new("address", text, expected))
}
