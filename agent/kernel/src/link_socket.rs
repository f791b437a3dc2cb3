//! A packet socket on one link of a namespace.

use shoal_common::{LinkName, MacAddr};
use std::{
    io::{self, Read as _},
    thread,
};

use crate::{floating::packet_socket, frame, namespace::Namespace, netlink::route};

#[derive(Debug)]
pub(crate) struct LinkSocket {
    /// `None` only while this is dropped.
    socket: Option<socket2::Socket>,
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
        Ok(Self { socket: Some(socket), index, mac })
    }

    /// A frame that cannot be sent counts as lost.
    pub(crate) fn send(&self, frame: &[u8]) {
        if let Some(Err(error)) = self.socket.as_ref().map(|socket| socket.send(frame)) {
            tracing::debug!(%error, "cannot send a frame of ARP or neighbour discovery");
        }
    }

    /// The beginnings of the frames that have arrived.
    pub(crate) fn frames(&self) -> impl Iterator<Item = Vec<u8>> {
        std::iter::from_fn(|| {
            let mut bytes = [0; frame::READ_BYTES];
            self.socket.as_ref()?.read(&mut bytes).ok().map(|length| bytes[..length].to_vec())
        })
    }
}

/// The last close of a packet socket waits for the kernel's RCU grace period, some 15 ms, so each gets a thread for that. They must
/// not wait for their turn: a new process has all open sockets until its `exec`, and might then have to close one after another.
impl Drop for LinkSocket {
    fn drop(&mut self) {
        let socket = self.socket.take();
        // Without a thread, the socket is closed here.
        let _ = thread::Builder::new().name("close".to_owned()).spawn(move || drop(socket));
    }
}
