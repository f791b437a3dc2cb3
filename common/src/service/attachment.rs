//! How a service joins a network.

use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Alias, MacAddr, NetworkId};

/// A network that the tasks of a service join, and the service's additional names in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkAttachment<N = NetworkId> {
    pub network: N,
    pub aliases: Vec<Alias>,
    #[serde(default, skip_serializing_if = "FixedAddresses::is_unset")]
    pub fixed: FixedAddresses,
}

impl<N> NetworkAttachment<N> {
    /// An attachment with no alias and with automatic addresses.
    pub fn to(network: N) -> Self {
        Self { network, aliases: Vec::new(), fixed: FixedAddresses::default() }
    }
}

/// The addresses that a user has chosen for a service on one network. They are those of its VIP. Where the service has no VIP,
/// they are those of its only task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FixedAddresses {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// Only stack files that release 0.4 has deployed leave this unset. An automatic address may then stand in for these.
    pub is_required: bool,
    /// The MAC address of the service's only task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<MacAddr>,
}

impl FixedAddresses {
    pub fn new(v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>, mac: Option<MacAddr>) -> Self {
        Self { v4, v6, is_required: v4.is_some() || v6.is_some(), mac }
    }

    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        self.addresses().any(|fixed| fixed == ip)
    }
}
