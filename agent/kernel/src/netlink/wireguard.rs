//! Configures the kernel's WireGuard links, and reads their state (generic netlink, `linux/wireguard.h`).

use nix::errno::Errno;
use nix::libc::NETLINK_GENERIC;
use shoal_common::{LinkName, tunnel::PublicKey};
use shoal_plan::Peer;
use shoal_tunnel::{KEEPALIVE_SECONDS, LinkState, PrivateKey, SESSION_SECONDS};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::{Duration, SystemTime},
};

use super::{
    Refusal, Socket,
    attr::{NESTED, attribute, attributes, push, request},
};

/// `struct genlmsghdr`: command, version, reserved.
const GENL: usize = 4;
/// GENL_ID_CTRL, the family that knows the numbers of the others.
const CONTROLLER: u16 = 16;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;

const WG_CMD_GET_DEVICE: u8 = 0;
const WG_CMD_SET_DEVICE: u8 = 1;
const WGDEVICE_A_IFNAME: u16 = 2;
const WGDEVICE_A_PRIVATE_KEY: u16 = 3;
const WGDEVICE_A_PUBLIC_KEY: u16 = 4;
const WGDEVICE_A_LISTEN_PORT: u16 = 6;
const WGDEVICE_A_PEERS: u16 = 8;
const WGPEER_A_PUBLIC_KEY: u16 = 1;
const WGPEER_A_FLAGS: u16 = 3;
const WGPEER_A_ENDPOINT: u16 = 4;
const WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL: u16 = 5;
const WGPEER_A_LAST_HANDSHAKE_TIME: u16 = 6;
const WGPEER_A_ALLOWEDIPS: u16 = 9;
const WGPEER_F_REMOVE_ME: u32 = 1;
const WGPEER_F_REPLACE_ALLOWEDIPS: u32 = 2;
const WGALLOWEDIP_A_FAMILY: u16 = 1;
const WGALLOWEDIP_A_IPADDR: u16 = 2;
const WGALLOWEDIP_A_CIDR_MASK: u16 = 3;

const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

/// Peers in one message. Each takes up to 140 bytes, and an attribute ends at 64 KiB.
const PEERS: usize = 200;

/// A socket for the WireGuard links of one network namespace.
#[derive(Debug)]
pub(crate) struct Wireguard {
    socket: Socket,
    family: u16,
}

impl Wireguard {
    /// Opens a socket in the namespace of the calling thread. Loads the module if it is missing.
    pub(crate) fn open() -> Result<Self, Refusal> {
        let mut socket = Socket::open(NETLINK_GENERIC)?;
        let mut body = header(CTRL_CMD_GETFAMILY);
        push(&mut body, CTRL_ATTR_FAMILY_NAME, b"wireguard\0");
        let mut family = None;
        socket.get(&request(CONTROLLER, 0, &body), |message| {
            let id = message.payload.get(GENL..).and_then(|a| attribute(a, CTRL_ATTR_FAMILY_ID)).and_then(half);
            family = family.or(id);
        })?;
        Ok(Self { socket, family: family.ok_or(Errno::ENOENT)? })
    }

    fn request(&self, command: u8, link: &LinkName, more: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut body = header(command);
        push(&mut body, WGDEVICE_A_IFNAME, &[link.as_str().as_bytes(), &[0]].concat());
        more(&mut body);
        request(self.family, 0, &body)
    }

    /// Gives a link its private key and its port.
    pub(crate) fn prepare(&mut self, link: &LinkName, port: u16, key: &PrivateKey) -> Result<(), Refusal> {
        let request = self.request(WG_CMD_SET_DEVICE, link, |body| {
            push(body, WGDEVICE_A_PRIVATE_KEY, &key.0);
            push(body, WGDEVICE_A_LISTEN_PORT, &port.to_ne_bytes());
        });
        self.socket.ask_one(request)
    }

    /// Removes peers, then adds or changes others.
    pub(crate) fn set(&mut self, link: &LinkName, gone: &[PublicKey], come: &[Peer]) -> Result<(), Refusal> {
        let peers: Vec<Vec<u8>> = gone.iter().map(removal).chain(come.iter().map(peer)).collect();
        let requests = peers.chunks(PEERS).map(|peers| {
            self.request(WG_CMD_SET_DEVICE, link, |body| {
                let mut list = Vec::new();
                peers.iter().for_each(|peer| push(&mut list, NESTED, peer));
                push(body, WGDEVICE_A_PEERS | NESTED, &list);
            })
        });
        let requests = requests.collect();
        self.socket.ask(requests).into_iter().collect()
    }

    pub(crate) fn observe(&mut self, link: &LinkName) -> Result<LinkState, Refusal> {
        let mut seen = LinkState {
            key: PublicKey([0; 32]),
            port: 0,
            peers: Vec::new(),
            answering: BTreeSet::new(),
            program: None,
        };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let request = self.request(WG_CMD_GET_DEVICE, link, |_| {});
        let mut parts = Vec::new();
        self.socket.dump(&request, |message| {
            for (kind, value) in message.payload.get(GENL..).into_iter().flat_map(attributes) {
                match kind {
                    WGDEVICE_A_PUBLIC_KEY => seen.key = key(value).unwrap_or(seen.key),
                    WGDEVICE_A_LISTEN_PORT => seen.port = half(value).unwrap_or_default(),
                    WGDEVICE_A_PEERS => parts.extend(attributes(value).map(|(_, part)| part.to_vec())),
                    _ => {}
                }
            }
        })?;
        for parts in parts.chunk_by(|one, next| is_same_peer(one, next)) {
            let Some(peer) = peer_of(parts) else { continue };
            if last_handshake(&parts[0]).is_some_and(|since| now.saturating_sub(since).as_secs() < SESSION_SECONDS) {
                seen.answering.insert(peer.key);
            }
            seen.peers.push(peer);
        }
        Ok(seen)
    }
}

fn header(command: u8) -> Vec<u8> {
    vec![command, 1, 0, 0]
}

fn half(value: &[u8]) -> Option<u16> {
    value.try_into().ok().map(u16::from_ne_bytes)
}

fn key(value: &[u8]) -> Option<PublicKey> {
    value.try_into().ok().map(PublicKey)
}

fn removal(key: &PublicKey) -> Vec<u8> {
    let mut body = Vec::new();
    push(&mut body, WGPEER_A_PUBLIC_KEY, &key.0);
    push(&mut body, WGPEER_A_FLAGS, &WGPEER_F_REMOVE_ME.to_ne_bytes());
    body
}

fn peer(peer: &Peer) -> Vec<u8> {
    let mut body = Vec::new();
    push(&mut body, WGPEER_A_PUBLIC_KEY, &peer.key.0);
    push(&mut body, WGPEER_A_FLAGS, &WGPEER_F_REPLACE_ALLOWEDIPS.to_ne_bytes());
    push(&mut body, WGPEER_A_ENDPOINT, &sockaddr(peer.at));
    let keepalive = if peer.is_quiet { 0 } else { KEEPALIVE_SECONDS };
    push(&mut body, WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL, &keepalive.to_ne_bytes());
    let (family, ip) = octets(peer.ip);
    let mut allowed = Vec::new();
    push(&mut allowed, WGALLOWEDIP_A_FAMILY, &family.to_ne_bytes());
    push(&mut allowed, WGALLOWEDIP_A_IPADDR, &ip);
    push(&mut allowed, WGALLOWEDIP_A_CIDR_MASK, &[u8::try_from(ip.len() * 8).unwrap_or(u8::MAX)]);
    let mut list = Vec::new();
    push(&mut list, NESTED, &allowed);
    push(&mut body, WGPEER_A_ALLOWEDIPS | NESTED, &list);
    body
}

/// If a message is full, the kernel ends a peer early. The next message repeats its key, with the rest of its allowed
/// addresses (`get_peer` in drivers/net/wireguard/netlink.c).
fn is_same_peer(part: &[u8], next: &[u8]) -> bool {
    attribute(part, WGPEER_A_PUBLIC_KEY) == attribute(next, WGPEER_A_PUBLIC_KEY)
}

/// Parses the parts of a peer. If it lacks an endpoint or exactly one allowed address, it is not ours, and gets unspecified
/// addresses.
fn peer_of(parts: &[Vec<u8>]) -> Option<Peer> {
    let (none, value) = (IpAddr::V4(Ipv4Addr::UNSPECIFIED), parts.first()?);
    let lists = parts.iter().filter_map(|part| attribute(part, WGPEER_A_ALLOWEDIPS));
    let allowed: Vec<_> = lists.flat_map(attributes).collect();
    let allowed = if let [(_, allowed)] = allowed[..] { attribute(allowed, WGALLOWEDIP_A_IPADDR) } else { None };
    Some(Peer {
        key: attribute(value, WGPEER_A_PUBLIC_KEY).and_then(key)?,
        ip: allowed.and_then(ip).unwrap_or(none),
        at: attribute(value, WGPEER_A_ENDPOINT).and_then(address).unwrap_or((none, 0).into()),
        is_quiet: attribute(value, WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL).and_then(half).unwrap_or(0) == 0,
    })
}

/// When the last handshake was, since 1970. `None` if there was none.
fn last_handshake(peer: &[u8]) -> Option<Duration> {
    // `struct __kernel_timespec`.
    let seconds = attribute(peer, WGPEER_A_LAST_HANDSHAKE_TIME)?.get(..8)?.try_into().ok().map(i64::from_ne_bytes)?;
    u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

fn octets(ip: IpAddr) -> (u16, Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => (AF_INET, ip.octets().to_vec()),
        IpAddr::V6(ip) => (AF_INET6, ip.octets().to_vec()),
    }
}

fn ip(octets: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(octets).ok().map(IpAddr::from);
    four.or_else(|| <[u8; 16]>::try_from(octets).ok().map(IpAddr::from))
}

/// `struct sockaddr_in` or `struct sockaddr_in6`.
fn sockaddr(at: SocketAddr) -> Vec<u8> {
    let (family, ip) = octets(at.ip());
    let (before, after) = if at.is_ipv4() { (0, 8) } else { (4, 4) };
    [&family.to_ne_bytes()[..], &at.port().to_be_bytes(), &vec![0; before], &ip, &vec![0; after]].concat()
}

fn address(sockaddr: &[u8]) -> Option<SocketAddr> {
    let octets = match sockaddr.get(..2).and_then(half)? {
        AF_INET => sockaddr.get(4..8)?,
        AF_INET6 => sockaddr.get(8..24)?,
        _ => return None,
    };
    let port = sockaddr.get(2..4)?.try_into().ok().map(u16::from_be_bytes)?;
    Some(SocketAddr::new(ip(octets)?, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_reads_back_as_it_was_written() {
        for (ip, at, is_quiet) in
            [("192.0.2.7", "198.51.100.7:4789", true), ("2001:db8::7", "[2001:db8::1]:4789", false)]
        {
            let wanted = Peer { key: PublicKey([7; 32]), ip: ip.parse().unwrap(), at: at.parse().unwrap(), is_quiet };
            let written = peer(&wanted);
            assert!(written.len() <= 140, "{}", written.len());
            assert_eq!((last_handshake(&written), peer_of(&[written])), (None, Some(wanted)));
        }
        let foreign = peer_of(&[removal(&PublicKey([7; 32]))]).unwrap();
        assert!(foreign.ip.is_unspecified() && foreign.at.port() == 0);
    }

    #[test]
    fn a_peer_that_the_kernel_has_split_is_one_peer() {
        let (ip, at) = ("192.0.2.7".parse().unwrap(), "198.51.100.7:4789".parse().unwrap());
        let wanted = Peer { key: PublicKey([7; 32]), ip, at, is_quiet: false };
        let (mut first, mut second) = (Vec::new(), Vec::new());
        push(&mut second, WGPEER_A_PUBLIC_KEY, &wanted.key.0);
        for (kind, value) in attributes(&peer(&wanted)) {
            push(if kind == WGPEER_A_ALLOWEDIPS { &mut second } else { &mut first }, kind, value);
        }
        assert!(is_same_peer(&first, &second) && !is_same_peer(&second, &removal(&PublicKey([8; 32]))));
        assert_eq!(peer_of(&[first, second]), Some(wanted));
    }
}
