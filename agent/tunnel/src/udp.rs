//! The UDP socket on the underlay. It sends and receives many datagrams of one length in one call (UDP_SEGMENT and
//! UDP_GRO), which saves most of what a datagram costs.

use nix::{
    cmsg_space,
    errno::Errno,
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    },
};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsRawFd,
    thread,
    time::{Duration, Instant},
};

/// The socket's buffer, for what arrives while this process is not scheduled.
const BUFFER_BYTES: usize = 8 << 20;
/// What may wait for the underlay. Further datagrams are lost, because a wait would let the link's queue grow to 32 MiB.
const SEND_BUFFER_BYTES: usize = 512 << 10;
/// How long the port of a link that was just deleted may stay taken.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(20);

pub(crate) struct Udp {
    socket: Socket,
    is_v6: bool,
}

impl Udp {
    /// Opens a socket for both families, or for IPv4 alone if the kernel has no IPv6.
    pub(crate) fn bind(port: u16) -> io::Result<Self> {
        let open = |domain| Socket::new(domain, Type::DGRAM, Some(Protocol::UDP));
        let (socket, is_v6) = match open(Domain::IPV6) {
            Ok(socket) => (socket, true),
            Err(error) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => (open(Domain::IPV4)?, false),
            Err(error) => return Err(error),
        };
        let any = if is_v6 {
            socket.set_only_v6(false)?;
            IpAddr::from(Ipv6Addr::UNSPECIFIED)
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        };
        // Root may exceed net.core.rmem_max. Without that right, the size is limited.
        if setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES).is_err() {
            setsockopt(&socket, sockopt::RcvBuf, &BUFFER_BYTES)?;
        }
        if setsockopt(&socket, sockopt::SndBufForce, &SEND_BUFFER_BYTES).is_err() {
            setsockopt(&socket, sockopt::SndBuf, &SEND_BUFFER_BYTES)?;
        }
        // Without UDP_GRO, each call returns one datagram.
        let _ = setsockopt(&socket, sockopt::UdpGroSegment, &true);
        let begun = Instant::now();
        loop {
            match socket.bind(&SocketAddr::new(any, port).into()) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && begun.elapsed() < PORT_TIMEOUT => {
                    thread::sleep(RETRY);
                }
                bound => return bound.map(|()| Self { socket, is_v6 }),
            }
        }
    }

    /// Sends datagrams of `segment` bytes each; the last may be shorter. One that cannot be sent is lost, as on any
    /// network.
    pub(crate) fn send(&self, bytes: &[u8], segment: usize, to: SocketAddr) {
        let to = match to.ip() {
            IpAddr::V4(ip) if self.is_v6 => SocketAddr::new(ip.to_ipv6_mapped().into(), to.port()),
            _ => to,
        };
        let to = SockaddrStorage::from(to);
        let one = |bytes: &[u8], control: &[ControlMessage<'_>]| loop {
            match sendmsg(self.socket.as_raw_fd(), &[IoSlice::new(bytes)], control, MsgFlags::MSG_DONTWAIT, Some(&to)) {
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return true,
                sent => return sent.is_ok(),
            }
        };
        let length = u16::try_from(segment).unwrap_or(u16::MAX);
        // The kernel refuses segments that do not fit into the underlay's MTU, or whose link cannot compute checksums.
        if bytes.len() <= segment || !one(bytes, &[ControlMessage::UdpGsoSegments(&length)]) {
            for datagram in bytes.chunks(segment) {
                one(datagram, &[]);
            }
        }
    }

    /// Waits for datagrams from one sender. Returns how many bytes there are, and the length of each datagram; the last
    /// may be shorter.
    pub(crate) fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, usize, SocketAddr)> {
        let mut control = cmsg_space!(i32);
        let mut buffers = [IoSliceMut::new(buffer)];
        let got =
            recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;
        let segment = got.cmsgs()?.find_map(|message| match message {
            ControlMessageOwned::UdpGroSegments(length) => usize::try_from(length).ok(),
            _ => None,
        });
        let from = got.address.and_then(|from| {
            let v4 = from.as_sockaddr_in().map(|from| SocketAddr::from(*from));
            v4.or_else(|| from.as_sockaddr_in6().map(|from| SocketAddr::from(*from)))
        });
        let from = from.ok_or(io::ErrorKind::InvalidData)?;
        let length = segment.filter(|length| *length > 0).unwrap_or(got.bytes.max(1));
        Ok((got.bytes, length, SocketAddr::new(from.ip().to_canonical(), from.port())))
    }
}
