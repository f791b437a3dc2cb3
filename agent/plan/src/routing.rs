//! Routing by marks: for the answers of a serving host ([`crate::mesh`]), and for fragments that leave a sandbox.

use serde::{Deserialize, Serialize};
use shoal_common::LinkName;
use std::net::IpAddr;

use crate::{mesh, names, nft::Ip, ns::Ns};

/// The bit of a packet's mark that routes it by [`TABLE`].
pub const RETURNS: u32 = 0x1000_0000;
/// Set beside it in the other direction. Such a packet is routed as usual, and only the check of its source uses [`TABLE`]. So
/// a host needs no route to the client.
pub const ARRIVES: u32 = 0x0800_0000;
/// The routing table of marked packets. The digits are "sh" in ASCII, hex.
pub const TABLE: u32 = 7368;
/// Every path of IPv6 carries so many bytes (RFC 8200 §5).
pub const NARROW_MTU: u32 = 1280;

/// A rule, or the route of [`TABLE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Routing {
    /// The default route of [`TABLE`].
    Gateway(IpAddr),
    /// The same with [`NARROW_MTU`].
    Narrow(IpAddr),
    /// The rule for [`ARRIVES`].
    Arriving(Ip),
    /// The rule for [`RETURNS`].
    Returning(Ip),
}

impl Routing {
    /// The priorities of the rules: before those with which VPN clients take all traffic.
    pub const ARRIVING: u32 = 73;
    pub const RETURNING: u32 = 74;

    /// The next hop, if this is a route.
    pub fn via(self) -> Option<IpAddr> {
        match self {
            Self::Gateway(via) | Self::Narrow(via) => Some(via),
            Self::Arriving(_) | Self::Returning(_) => None,
        }
    }
}

/// The link over which marked packets leave a namespace. `None`: we route nothing by marks there.
pub fn link(ns: Ns) -> Option<LinkName> {
    match ns {
        Ns::Host => Some(mesh::link()),
        Ns::Sandbox(_) => Some(names::uplink()),
        Ns::Tunnel | Ns::Mesh | Ns::Guest(_) | Ns::Task(_) => None,
    }
}
