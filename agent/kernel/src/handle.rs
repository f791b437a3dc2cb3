//! A handle on one network namespace, for code that only opens sockets there. It has no netlink socket and no
//! subscription.

use nix::{net::if_::if_nameindex, sys::stat::fstat};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead as _, BufReader},
    net::{IpAddr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use crate::{blocking::blocking, netns};

/// One file descriptor. The namespace exists at least until the last clone is dropped.
#[derive(Debug, Clone)]
pub struct NetNs(Arc<OwnedFd>);

impl From<OwnedFd> for NetNs {
    fn from(fd: OwnedFd) -> Self {
        Self(Arc::new(fd))
    }
}

impl AsFd for NetNs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl NetNs {
    /// Device and inode in nsfs. Two handles have the same identity exactly if they refer to the same namespace.
    pub fn identity(&self) -> io::Result<(u64, u64)> {
        let found = fstat(&self.0)?;
        Ok((found.st_dev, found.st_ino))
    }

    /// A UDP socket and a TCP listener at one address in the namespace.
    pub async fn sockets(&self, at: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
        self.enter(move || Ok((UdpSocket::bind(at)?, TcpListener::bind(at)?))).await
    }

    /// The inodes of the UDP sockets and TCP listeners that are bound to this IPv4 address in the namespace.
    pub async fn bound(&self, at: SocketAddrV4) -> io::Result<Vec<u64>> {
        let tables = || Ok(["udp", "tcp"].map(|kind| fs::read_to_string(format!("/proc/thread-self/net/{kind}"))));
        let local = format!("{:08X}:{:04X}", u32::from_ne_bytes(at.ip().octets()), at.port());
        let mut found = Vec::new();
        for table in self.enter(tables).await? {
            // proc_net_tcp(5): local and remote address are the second and third column, the inode is the tenth.
            let rows = table?;
            let rows = rows.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
            let ours = rows.filter(|row| row.get(1) == Some(&&*local) && row.get(2) == Some(&"00000000:0000"));
            found.extend(ours.filter_map(|row| row.get(9)?.parse::<u64>().ok()));
        }
        Ok(found)
    }

    pub async fn udp_socket(&self, local: SocketAddr) -> io::Result<UdpSocket> {
        self.enter(move || UdpSocket::bind(local)).await
    }

    /// A TCP connection from inside the namespace.
    pub async fn tcp_stream(&self, server: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        self.enter(move || TcpStream::connect_timeout(&server, limit)).await
    }

    /// A socket that does not block.
    pub async fn socket(&self, domain: Domain, kind: Type, protocol: Option<Protocol>) -> io::Result<Socket> {
        self.enter(move || Socket::new(domain, kind.nonblocking(), protocol)).await
    }

    /// The names of the namespace's links, by index.
    pub async fn links(&self) -> io::Result<BTreeMap<u32, String>> {
        self.enter(|| {
            let all = if_nameindex()?;
            Ok(all.iter().map(|link| (link.index(), link.name().to_string_lossy().into_owned())).collect())
        })
        .await
    }

    /// The addresses of the namespace's TCP listeners, or of its unconnected UDP sockets.
    pub async fn listening(&self, is_udp: bool) -> io::Result<Vec<SocketAddr>> {
        // The states are `TCP_CLOSE` and `TCP_LISTEN`.
        let (tables, state) = if is_udp { (["udp", "udp6"], "07") } else { (["tcp", "tcp6"], "0A") };
        self.enter(move || {
            let mut found = Vec::new();
            // A kernel may have no IPv6.
            for table in tables.iter().filter_map(|name| fs::File::open(format!("/proc/thread-self/net/{name}")).ok()) {
                for row in BufReader::new(table).lines().skip(1) {
                    let row = row?;
                    match row.split_whitespace().take(4).collect::<Vec<_>>()[..] {
                        [_, local, _, is] if is == state => found.extend(address(local)),
                        _ if is_udp => {}
                        // Stop at the first connection: listeners come first, and a server may have a million
                        // connections.
                        _ => break,
                    }
                }
            }
            Ok(found)
        })
        .await
    }

    async fn enter<T: Send + 'static>(&self, f: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let fd = Arc::clone(&self.0);
        blocking(move || netns::enter(fd.as_fd(), f).and_then(|done| done)).await
    }
}

/// Parses an address of proc_net_tcp(5): words of 32 bits in the machine's byte order, and the port.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |at| Some(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..words.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip =
        <[u8; 4]>::try_from(&*bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    Some(SocketAddr::new(ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
