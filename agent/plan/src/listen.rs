//! Where the host must listen for its published ports.
//!
//! The kernel translates connections to a published port before any socket sees them ([`crate::nft`]), so another
//! program at that port could not be reached. Therefore a port that another program has must not be published, and no
//! program may take a published port. So the host listens at each of them. Its socket gets only what the kernel cannot
//! translate: connections to `::1`, or to 127.0.0.1 for a container of another host, because their answers would not
//! find the way back; those with a link-local address; and IPv6 connections to a container that has only IPv4.
//!
//! The host does not listen at the ports of guests, because Podman does so itself, after their network is ready. It would
//! fail with EADDRINUSE.

use serde::{Deserialize, Serialize};
use shoal_common::{ServiceId, WorkloadId, port::Protocol};
use std::{
    collections::BTreeMap,
    fmt,
    net::{Ipv4Addr, SocketAddr},
};

/// An address and port in the host's namespace. An unspecified address means all addresses of its family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Listener {
    pub transport: Protocol,
    pub at: SocketAddr,
}

/// Where the connections of a listener go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerTargets {
    pub publisher: Publisher,
    /// The targets: at least one, in no order of preference. If the listener's address family has no target, they are
    /// of the other family.
    pub to: Vec<SocketAddr>,
}

/// What publishes a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Publisher {
    /// A container publishes it on this host only.
    Container(WorkloadId),
    /// A service publishes it on every host.
    Service(ServiceId),
}

pub type Listeners = BTreeMap<Listener, ListenerTargets>;

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Listener { transport, at } = self;
        if at.ip().is_unspecified() {
            write!(f, "port {}/{transport} of this host", at.port())
        } else {
            write!(f, "port {}/{transport} of {}", at.port(), at.ip())
        }
    }
}

/// The traffic class of the connections that a listener opens for a client on another machine.
pub const PROXIED_CLASS: u16 = 0x7369;
/// The source that such connections get. With an address of the host, any client would pass for a private one.
/// Libraries call this one global, unlike 240.0.0.0/4, and nobody owns it: RFC 7526 has retired its block.
pub const PROXIED_SOURCE: Ipv4Addr = Ipv4Addr::new(192, 88, 99, 254);
