//! Sends probes from a network namespace.

use nix::errno::Errno;
use shoal_kernel::NetNs;
use shoal_proto::pb::{self, probe_result::Outcome};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};
use tokio::{
    net::{TcpSocket, UdpSocket},
    time::{Instant, sleep, timeout},
};

use super::packet;
use crate::health::BURST;

/// How long to wait for a connection. It allows for one retransmission of the SYN, which TCP sends after a second.
const TCP_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long to wait for a UDP answer. Most servers ignore an empty datagram, so even a healthy trace waits this long.
const UDP_TIMEOUT: Duration = Duration::from_millis(400);
/// How long to wait for the first pings, and for the second attempt, which tries more sizes.
const PING_TIMEOUT: [Duration; 2] = [Duration::from_millis(400), Duration::from_millis(1000)];
const BURST_TIMEOUT: Duration = Duration::from_millis(1500);
/// Long enough for one lost packet to be sent again.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const SMALL_BYTES: u16 = 84;
/// The largest ping that is sent. The MTU of loopback is larger than an IP packet can be.
const MAX_BYTES: u16 = 65_000;
/// How many packets are read at a time. A socket for pings also gets the container's own ICMP traffic from the probed address.
const READS: usize = 256;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Probe {
    pub(crate) to: SocketAddr,
    pub(crate) is_udp: bool,
    /// With 0, the kernel chooses the port.
    pub(crate) source_port: u16,
    pub(crate) tries_sizes: bool,
}

impl Probe {
    /// Sends the probe: a TCP connection that is closed at once, or an empty datagram.
    pub(crate) async fn send(self, from: &NetNs) -> pb::ProbeResult {
        let sizes = async { if self.tries_sizes { sizes(from, self.to.ip()).await.ok() } else { None } };
        let mut begun = Instant::now();
        let contact = async { (self.contact(from, &mut begun).await, begun.elapsed()) };
        let ((contact, took), sizes) = tokio::join!(contact, sizes);
        let outcome = match contact.as_ref().map_err(io::Error::kind) {
            Ok(()) => Outcome::Answered,
            Err(io::ErrorKind::ConnectionRefused) => Outcome::Refused,
            Err(io::ErrorKind::TimedOut) => Outcome::Silent,
            Err(io::ErrorKind::NetworkUnreachable) => Outcome::NoRoute,
            Err(_) => Outcome::Failed,
        };
        let (mtu, largest) = sizes.unwrap_or_default();
        let error = contact.err().map(|error| error.raw_os_error().map_or("", |n| Errno::from_raw(n).desc()));
        pb::ProbeResult {
            outcome: outcome.into(),
            error: error.unwrap_or_default().to_owned(),
            micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            mtu_bytes: mtu.into(),
            largest_bytes: largest.into(),
        }
    }

    async fn contact(self, from: &NetNs, begun: &mut Instant) -> io::Result<()> {
        let kind = if self.is_udp { Type::DGRAM } else { Type::STREAM };
        let socket = from.socket(Domain::for_address(self.to), kind, None).await?;
        let any: IpAddr = if self.to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // An earlier trace may have left this port in TIME_WAIT.
        socket.set_reuse_address(!self.is_udp)?;
        socket.bind(&SocketAddr::new(any, self.source_port).into())?;
        *begun = Instant::now();
        if !self.is_udp {
            return timeout(TCP_TIMEOUT, TcpSocket::from_std_stream(socket.into()).connect(self.to)).await?.map(drop);
        }
        let socket = UdpSocket::from_std(socket.into())?;
        socket.connect(self.to).await?;
        socket.send(&[]).await?;
        timeout(UDP_TIMEOUT, socket.recv(&mut [0])).await?.map(drop)
    }
}

/// Whether the other end answers a TCP handshake from this socket. A refusal is an answer. The handshake is broken off before
/// its last step, so the server's program sees no connection. An error is this host's own.
pub(crate) async fn knock(socket: TcpSocket, to: SocketAddr) -> io::Result<bool> {
    SockRef::from(&socket).set_tcp_quickack(false)?;
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    match timeout(KNOCK_TIMEOUT, socket.connect(to)).await {
        Ok(Ok(_)) => Ok(true),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(true),
        Ok(Err(error)) if error.kind() != io::ErrorKind::HostUnreachable => Err(error),
        Ok(Err(_)) | Err(_) => Ok(false),
    }
}

/// Like [`knock`], from a namespace.
pub(crate) async fn knock_from(from: &NetNs, to: SocketAddr) -> io::Result<bool> {
    let socket = from.socket(Domain::for_address(to), Type::STREAM, None).await?;
    knock(TcpSocket::from_std_stream(socket.into()), to).await
}

/// Sends [`BURST`] small pings at once, and returns how many came back. Their sizes differ, to tell them apart.
pub(crate) async fn burst(from: &NetNs, to: IpAddr) -> io::Result<u16> {
    let (socket, id, mut answered) = (ping_socket(from, to).await?, rand::random(), BTreeSet::new());
    for bytes in SMALL_BYTES..SMALL_BYTES + BURST {
        socket.send(&packet::echo(to.is_ipv4(), id, bytes))?;
    }
    let is_last = |got: &[u8]| {
        packet::echoed(to.is_ipv4(), id, got)
            .is_some_and(|bytes| answered.insert(bytes) && answered.len() >= BURST.into())
    };
    read_answers(&socket, BURST_TIMEOUT, is_last).await;
    Ok(u16::try_from(answered.len()).unwrap_or(BURST))
}

async fn ping_socket(from: &NetNs, to: IpAddr) -> io::Result<Socket> {
    let (at, icmp) = (SocketAddr::new(to, 0), if to.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 });
    let socket = from.socket(Domain::for_address(at), Type::RAW, Some(icmp)).await?;
    socket.connect(&at.into()).map(|()| socket)
}

/// Passes each received packet to `is_last`, until that returns true or the time is up.
async fn read_answers(mut socket: &Socket, wait: Duration, mut is_last: impl FnMut(&[u8]) -> bool) {
    let (end, mut pause, mut buffer) = (Instant::now() + wait, Duration::from_millis(1), [0; packet::CAPTURED_BYTES]);
    loop {
        // Read once more after the deadline, so that a busy daemon misses no answer.
        let is_over = Instant::now() >= end;
        for _ in 0..READS {
            match socket.read(&mut buffer) {
                Ok(length) if is_last(&buffer[..length]) => return,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Ok(_) | Err(_) => {}
            }
        }
        if is_over {
            return;
        }
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

/// Returns the MTU of the route, and the size of the largest ping that came back. If a router reports that the first
/// attempt is too large, the kernel fragments the second one, so such a path counts as working.
pub(crate) async fn sizes(from: &NetNs, to: IpAddr) -> io::Result<(u16, u16)> {
    let (is_v4, id, socket) = (to.is_ipv4(), rand::random(), ping_socket(from, to).await?);
    let mtu = if is_v4 { rustix::net::sockopt::ip_mtu(&socket) } else { rustix::net::sockopt::ipv6_mtu(&socket) }?;
    Ok(largest(&socket, mtu, |bytes| packet::echo(is_v4, id, bytes), |got| packet::echoed(is_v4, id, got)).await)
}

/// Like [`sizes`], for the routing mesh, which carries no pings. The packets are SYNs with data. The server's kernel ignores
/// the data and answers, and this host's kernel resets the handshake, so the server's program sees nothing.
pub(crate) async fn sizes_at_port(from: &NetNs, to: SocketAddr, room_bytes: u32) -> io::Result<(u16, u16)> {
    let socket = from.socket(Domain::IPV4, Type::RAW, Some(Protocol::TCP)).await?;
    // No connection can take the source port while this socket has it.
    let reserved = from.socket(Domain::IPV4, Type::STREAM, None).await?;
    reserved.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
    let port = reserved.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidData)?.port();
    socket.attach_filter(&packet::to_port(port))?;
    // The task's network may have a smaller MTU than the mesh. That is no fault, so its host may fragment the packets.
    rustix::net::sockopt::set_ip_mtu_discover(&socket, rustix::net::sockopt::Ipv4PathMtuDiscovery::DONT)?;
    socket.connect(&SocketAddr::new(to.ip(), 0).into())?;
    let (Some(own), SocketAddr::V4(to)) = (socket.local_addr()?.as_socket_ipv4(), to) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let (own, mtu) = (SocketAddrV4::new(*own.ip(), port), rustix::net::sockopt::ip_mtu(&socket)?.min(room_bytes));
    Ok(largest(&socket, mtu, |bytes| packet::syn(own, to, bytes), |got| packet::acknowledged(port, got)).await)
}

/// Sends a packet of the MTU's size, and smaller ones if that gets no answer. Returns the MTU and the largest size that got one.
async fn largest(
    socket: &Socket,
    mtu: u32,
    of_size: impl Fn(u16) -> Vec<u8>,
    answered: impl Fn(&[u8]) -> Option<u16>,
) -> (u16, u16) {
    let mtu = u16::try_from(mtu).unwrap_or(u16::MAX).min(MAX_BYTES);
    let below = (0..=20).map(|step| mtu.saturating_sub(step * 10)).chain([1450, 1400, 1350, 1300, 1200, 1000, 576]);
    let ladder: BTreeSet<u16> =
        below.filter(|bytes| (SMALL_BYTES..=mtu).contains(bytes)).chain([SMALL_BYTES]).collect();
    let mut largest = 0;
    for (sizes, wait) in [[mtu].into(), ladder].into_iter().zip(PING_TIMEOUT) {
        // The largest comes first, because a server answers only the first SYN that arrives from a port.
        for bytes in sizes.into_iter().rev() {
            // A packet that cannot be sent counts as lost.
            let _ = socket.send(&of_size(bytes));
        }
        let is_last = |got: &[u8]| {
            largest = largest.max(answered(got).unwrap_or(0));
            largest >= mtu
        };
        read_answers(socket, wait, is_last).await;
        if largest >= mtu {
            return (mtu, mtu);
        }
    }
    (mtu, largest)
}
