//! A packet socket on one link of a namespace.

use shoal_common::{LinkName, MacAddr};
use std::io::{self, Read as _};

use crate::{floating::packet_socket, frame, namespace::Namespace, netlink::route};

#[derive(Debug)]
pub(crate) struct LinkSocket {
    socket: socket2::Socket,
    pub(crate) index: u32,
    pub(crate) mac: MacAddr,
}

impl LinkSocket {
    /// With an `ether_type`, it receives the frames of that type that [`frame::filter`] passes. Otherwise it only sends.
    pub(crate) fn open(namespace: &Namespace, link: &LinkName, ether_type: Option<u16>) -> io::Result<Self> {
        let index = route::index(&mut namespace.route(), link.as_str()).map_err(io::Error::other)?;
        let found = route::link(&mut namespace.route(), index).map_err(io::Error::other)?;
        let mac = found.as_ref().and_then(route::mac).ok_or(io::ErrorKind::NotFound)?;
        let socket = namespace.enter(|| packet_socket(index, ether_type.unwrap_or(0), &frame::filter()))??;
        Ok(Self { socket, index, mac })
    }

    /// A frame that cannot be sent counts as lost.
    pub(crate) fn send(&self, frame: &[u8]) {
        if let Err(error) = self.socket.send(frame) {
            tracing::debug!(%error, "cannot send a frame of ARP or neighbour discovery");
        }
    }

    /// The beginnings of the frames that have arrived.
    pub(crate) fn frames(&self) -> impl Iterator<Item = Vec<u8>> {
        std::iter::from_fn(|| {
            let mut bytes = [0; frame::READ_BYTES];
            (&self.socket).read(&mut bytes).ok().map(|length| bytes[..length].to_vec())
        })
    }
}
