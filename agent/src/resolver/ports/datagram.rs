//! Datagrams at a socket that listens at all addresses. A client accepts an answer only from the address that it has
//! asked, and the kernel would choose the host's first one.

use nix::{
    cmsg_space,
    libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
        sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo},
    },
};
use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd as _,
};
use tokio::{io::Interest, net::UdpSocket};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Client {
    pub(super) at: SocketAddr,
    /// The address of this host to which the client has sent.
    pub(super) asked: Option<IpAddr>,
}

/// Makes the kernel report the destination of each datagram.
pub(super) fn report_destinations(socket: &UdpSocket) -> io::Result<()> {
    match socket.local_addr()?.is_ipv4() {
        true => Ok(setsockopt(socket, Ipv4PacketInfo, &true)?),
        false => Ok(setsockopt(socket, Ipv6RecvPacketInfo, &true)?),
    }
}

pub(super) async fn receive(socket: &UdpSocket, into: &mut [u8]) -> io::Result<(usize, Client)> {
    let once = || {
        let (mut pieces, mut control) = ([IoSliceMut::new(into)], cmsg_space!(in6_pktinfo));
        let message =
            recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut pieces, Some(&mut control), MsgFlags::empty())?;
        let asked = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())),
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        let at = message.address.and_then(|at| match (at.as_sockaddr_in(), at.as_sockaddr_in6()) {
            (Some(v4), _) => Some(SocketAddr::V4((*v4).into())),
            (_, v6) => v6.map(|v6| SocketAddr::V6((*v6).into())),
        });
        let at = at.ok_or_else(|| io::Error::other("a datagram has no sender"))?;
        Ok((message.bytes, Client { at, asked: asked.filter(|ip| !ip.is_multicast()) }))
    };
    socket.async_io(Interest::READABLE | Interest::ERROR, once).await
}

pub(super) async fn answer(socket: &UdpSocket, bytes: &[u8], to: Client) -> io::Result<usize> {
    let send = |control: &[ControlMessage<'_>]| {
        let at = SockaddrStorage::from(to.at);
        Ok(sendmsg(socket.as_raw_fd(), &[IoSlice::new(bytes)], control, MsgFlags::empty(), Some(&at))?)
    };
    let once = || match to.asked {
        Some(IpAddr::V4(ip)) => {
            let (ipi_spec_dst, ipi_addr) = (in_addr { s_addr: u32::from_ne_bytes(ip.octets()) }, in_addr { s_addr: 0 });
            send(&[ControlMessage::Ipv4PacketInfo(&in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr })])
        }
        Some(IpAddr::V6(ip)) => {
            let ipi6_addr = in6_addr { s6_addr: ip.octets() };
            send(&[ControlMessage::Ipv6PacketInfo(&in6_pktinfo { ipi6_ifindex: 0, ipi6_addr })])
        }
        None => send(&[]),
    };
    socket.async_io(Interest::WRITABLE, once).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_comes_from_the_address_that_was_asked() {
        let (server, client) =
            (UdpSocket::bind("0.0.0.0:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        report_destinations(&server).unwrap();
        let (asked, mut bytes) = (SocketAddr::from(([127, 0, 0, 50], server.local_addr().unwrap().port())), [0; 8]);
        client.send_to(b"ping", asked).await.unwrap();
        let (length, from) = receive(&server, &mut bytes).await.unwrap();
        answer(&server, &bytes[..length], from).await.unwrap();
        assert_eq!(client.recv_from(&mut bytes).await.unwrap(), (4, asked));
    }
}
