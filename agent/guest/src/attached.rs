//! The result that a runtime gets.

use std::net::IpAddr;

use ipnet::IpNet;
use shoal_common::MacAddr;

/// How a container was connected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attached {
    /// The other end of the container's link, in the host's network namespace.
    pub host_link: String,
    pub mac: MacAddr,
    pub mtu: u32,
    pub addresses: Vec<Address>,
    /// Whether the container has default routes through the gateways of its addresses.
    pub default_route: bool,
    pub nameservers: Vec<IpAddr>,
    pub search: Vec<String>,
}

/// An address of the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    /// The address itself, with the length of its network's prefix.
    pub net: IpNet,
    pub gateway: Option<IpAddr>,
}
