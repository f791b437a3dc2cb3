//! Policy routing by packet marks. It carries the answers of a serving host ([`crate::mesh`]), and fragments that leave
//! a sandbox.

use shoal_common::LinkName;
use std::net::IpAddr;

use crate::{ip::Ip, mesh, names, ns::Ns};

/// The bit of a packet's mark that routes it by [`TABLE`].
pub const RETURNS: u32 = 0x1000_0000;
/// The bit that is set together with [`RETURNS`] on the client's packets. They are routed as usual, and only the
/// reverse path check uses [`TABLE`]. So a host needs no route to the client.
pub const ARRIVES: u32 = 0x0800_0000;
/// The routing table of marked packets. The digits are "sh" in ASCII, hex.
pub const TABLE: u32 = 7368;
/// The MTU that every IPv6 path supports (RFC 8200 §5).
pub const NARROW_MTU: u32 = 1280;

/// A rule, or the route of [`TABLE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Routing {
    /// The default route of [`TABLE`].
    Gateway(IpAddr),
    /// The default route of [`TABLE`], limited to [`NARROW_MTU`].
    Narrow(IpAddr),
    /// The rule for [`ARRIVES`].
    Arriving(Ip),
    /// The rule for [`RETURNS`].
    Returning(Ip),
}

impl Routing {
    /// The priorities of the rules. They come before the rules with which VPN clients capture all traffic.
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
