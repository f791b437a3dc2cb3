//! Policy routing by packet marks. It carries the answers of a serving host ([`crate::mesh`]), fragments that leave a
//! sandbox, and the answers of published ports on a host that routes by source address ([`others`]).
//!
//! Barriers keep packets for private addresses off the default route. They are routes, so they hold without nftables and
//! without a daemon. Neither does a [`hold`] need them.

pub mod hold;
pub mod others;

use ipnet::IpNet;
use shoal_common::LinkName;
use std::net::IpAddr;

use crate::{ip::Ip, mesh, names, ns::Ns};

/// The bit of a packet's mark that routes it by [`TABLE`].
pub const RETURNS: u32 = 0x1000_0000;
/// The bit that exempts a lookup from [`TABLE`] if its packet comes from the mesh. The client's packets have it: they
/// are routed as usual, and only their reverse path check uses [`TABLE`], so a host needs no route to the client. Answers
/// have it for the opposite reason: their reverse path check looks from the mesh's side, and must find the container.
/// It also gets a packet past a [`hold`].
pub const ARRIVES: u32 = 0x0800_0000;
/// The bits of a packet's mark that hold the number of a [`others::SourceTable`].
pub const SOURCE_TABLE: u32 = 0x0700_0000;
/// The routing table of marked packets. The digits are "sh" in ASCII, hex.
pub const TABLE: u32 = 7368;
/// The MTU that every IPv6 path supports (RFC 8200 §5).
pub const NARROW_MTU: u32 = 1280;
/// The metric of a barrier. It marks the route as ours, and lets another route to the same block win.
pub const BARRIER_METRIC: u32 = 4_000_007_368;

/// A rule, the route of [`TABLE`], or a barrier in the main table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Routing {
    /// A barrier that drops packets silently. An ICMP error would end their connection, and would quote them in clear.
    Blackhole(IpNet),
    /// A barrier that answers with an ICMP error.
    Unreachable(IpNet),
    /// A rule that looks up a block of our addresses in the main table, with its priority. The table of a VPN or of a source
    /// address has a default route of its own. Packets with [`RETURNS`] are exempt.
    Confining(IpNet, Lookups, u32),
    /// A rule that hides an IPv4 block from lookups without a mark, with its priority ([`hold`]).
    Hiding(IpNet, u32),
    /// A rule that drops IPv6 packets without a mark that come from a link, with its priority ([`hold`]).
    Holding(LinkName, u32),
    /// The default route of [`TABLE`].
    Gateway(IpAddr),
    /// The default route of [`TABLE`], limited to [`NARROW_MTU`].
    Narrow(IpAddr),
    /// The rule for [`ARRIVES`], with its priority.
    Arriving(Ip, u32),
    /// The rule for [`RETURNS`], with its priority.
    Returning(Ip, u32),
    /// The rule that sends packets with this `mark` in [`SOURCE_TABLE`] to a table of the host's operator.
    Answering { ip: Ip, priority: u32, mark: u32, table: u32 },
}

/// The lookups to which a [`Routing::Confining`] applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lookups {
    All,
    /// Those for the host's own packets.
    Local,
    /// Those with [`ARRIVES`].
    Marked,
}

impl Routing {
    /// The priorities of the rules, unless another program has an earlier rule ([`others::OtherRouting::priority`]).
    pub const ARRIVING: u32 = 73;
    pub const RETURNING: u32 = 74;

    pub fn ip(&self) -> Ip {
        match *self {
            Self::Gateway(via) | Self::Narrow(via) => Ip::of(via),
            Self::Blackhole(to) | Self::Unreachable(to) | Self::Confining(to, ..) | Self::Hiding(to, _) => {
                Ip::of(to.addr())
            }
            Self::Holding(..) => Ip::V6,
            Self::Arriving(ip, _) | Self::Returning(ip, _) | Self::Answering { ip, .. } => ip,
        }
    }

    pub fn is_barrier(&self) -> bool {
        matches!(self, Self::Blackhole(_) | Self::Unreachable(_))
    }

    /// Whether this rule drops all packets that the host's table has not marked.
    pub fn needs_table(&self) -> bool {
        matches!(self, Self::Hiding(..) | Self::Holding(..))
    }

    /// The next hop, if this is the route of [`TABLE`].
    pub fn via(&self) -> Option<IpAddr> {
        match *self {
            Self::Gateway(via) | Self::Narrow(via) => Some(via),
            Self::Blackhole(_)
            | Self::Unreachable(_)
            | Self::Confining(..)
            | Self::Hiding(..)
            | Self::Holding(..)
            | Self::Arriving(..)
            | Self::Returning(..)
            | Self::Answering { .. } => None,
        }
    }
}

/// The link over which marked packets leave a namespace. `None`: we route nothing by marks there.
pub fn link(ns: Ns) -> Option<LinkName> {
    match ns {
        Ns::Host => Some(mesh::link()),
        Ns::Sandbox(_) => Some(names::uplink()),
        Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Guest(_) | Ns::Task(_) => None,
    }
}
