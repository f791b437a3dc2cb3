//! The endpoints of a service, as SRV answers name them.

use hickory_proto::rr::Name;
use shoal_common::service::{NamedPort, Protocol};
use std::net::{Ipv4Addr, Ipv6Addr};

/// An endpoint that serves: one target of an SRV answer.
#[derive(Debug, Clone)]
pub(crate) struct Instance {
    /// The task's name: `web.1.`
    pub(crate) target: Name,
    pub(crate) v4: Option<Ipv4Addr>,
    pub(crate) v6: Option<Ipv6Addr>,
}

/// The port of `_name._protocol`. Both labels are in lower case and start with their underscore.
pub(crate) fn port(ports: &[NamedPort], name: &[u8], protocol: &[u8]) -> Option<u16> {
    let name = name.strip_prefix(b"_")?;
    ports_of(ports, protocol).find(|p| p.name.as_str().as_bytes() == name).map(|p| p.port)
}

/// The ports of `_tcp` or `_udp`.
pub(crate) fn ports_of<'p>(ports: &'p [NamedPort], protocol: &[u8]) -> impl Iterator<Item = &'p NamedPort> + use<'p> {
    let protocol = match protocol {
        b"_tcp" => Some(Protocol::Tcp),
        b"_udp" => Some(Protocol::Udp),
        _ => None,
    };
    ports.iter().filter(move |p| Some(p.protocol) == protocol)
}
