//! Carries packets: from the link to the underlay, and back.

use boringtun::{
    noise::{
        Packet, Tunn, TunnResult, errors::WireGuardError, handshake::parse_handshake_anon, rate_limiter::RateLimiter,
    },
    x25519::{self, StaticSecret},
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::RwLock;
use shoal_common::{Mtu, tunnel::PublicKey};
use shoal_plan::Peer;
use std::{
    io::{self, IoSlice, Read, Write},
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    sync::Arc,
};

use crate::{
    PrivateKey,
    batch::Batch,
    offload::{self, Flow},
    peers::{self, Peers},
    tun::Link,
    udp::Udp,
    wire::{LinkState, program_id},
};

/// The most handshakes per second. Above that rate, a sender must first prove its address with a cookie.
const HANDSHAKES: u64 = 1_000;
/// The longest IP packet, with its padding.
const MAX_PACKET_BYTES: usize = 1 << 16;
/// The protocol hides the length of a packet by padding it to a multiple of this.
const PADDING: usize = 16;
/// The first byte of a message that only says where to send the next handshake. It proves nothing about its sender.
const COOKIE_REPLY: u8 = 3;

/// A WireGuard link. Three threads share it: one for each direction, and one for its timers and its configuration.
pub(crate) struct Tunnel {
    secret: StaticSecret,
    key: x25519::PublicKey,
    limiter: RateLimiter,
    link: Link,
    udp: Udp,
    port: u16,
    mtu: usize,
    peers: RwLock<Peers>,
}

impl Tunnel {
    pub(crate) fn new(private: &PrivateKey, link: Link, udp: Udp, port: u16, mtu: Mtu) -> Self {
        let secret = StaticSecret::from(private.0);
        let key = x25519::PublicKey::from(&secret);
        let limiter = RateLimiter::new(&key, HANDSHAKES);
        let mtu = usize::try_from(mtu.get()).unwrap_or(MAX_PACKET_BYTES);
        Self { secret, key, limiter, link, udp, port, mtu, peers: RwLock::default() }
    }

    pub(crate) fn seen(&self) -> LinkState {
        let (peers, answering) = self.read(Peers::seen);
        let program = program_id("/proc/self/exe".as_ref());
        LinkState { key: PublicKey(self.key.to_bytes()), port: self.port, peers, answering, program }
    }

    pub(crate) fn set(&self, gone: &[PublicKey], come: &[Peer]) {
        let mut peers = self.peers.write();
        gone.iter().for_each(|key| peers.remove(*key));
        come.iter().for_each(|new| peers.set(new));
    }

    fn read<T>(&self, f: impl FnOnce(&Peers) -> T) -> T {
        f(&self.peers.read())
    }

    /// Sends the handshakes and keepalives that are due. Call it several times per second.
    pub(crate) fn tick(&self) {
        let mut buffer = [0; 256];
        // Without this, the limit would count all handshakes since the start.
        self.limiter.reset_count();
        for peer in self.read(Peers::awake) {
            let mut state = peer.state();
            let (is_new, is_quiet) = (state.is_unused(), state.is_quiet);
            let tunn = state.tunn(&self.secret);
            let due = match tunn.update_timers(&mut buffer) {
                // WireGuard gives up a handshake after 90 s, and an idle session after 9 minutes.
                TunnResult::Err(WireGuardError::ConnectionExpired) => {
                    state.reset();
                    continue;
                }
                TunnResult::Done if is_new && !is_quiet => tunn.format_handshake_initiation(&mut buffer, false),
                due => due,
            };
            if let TunnResult::WriteToNetwork(packet) = due {
                self.udp.send(packet, packet.len(), state.at);
            }
        }
    }

    /// Encrypts what the host sends into the link. Returns when the link was deleted.
    pub(crate) fn send(&self) -> io::Error {
        let (mut read, mut packet) = (vec![0; 2 * MAX_PACKET_BYTES], Vec::new());
        let mut batch = Batch::new(|bytes: &[u8], segment, to| self.udp.send(bytes, segment, to));
        loop {
            match (&self.link.file).read(&mut read) {
                Ok(length) => offload::split(&mut read[..length], &mut packet, |packet| {
                    if let Some((length, to)) = self.encrypt(packet, batch.next_buffer()) {
                        batch.add(length, to);
                    }
                }),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    batch.send();
                    let mut readable = [PollFd::new(self.link.file.as_fd(), PollFlags::POLLIN)];
                    // If this fails, the next read says why.
                    let _ = poll(&mut readable, PollTimeout::NONE);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return error,
            }
        }
    }

    /// Returns the length of the datagram in `buffer`, and where it goes.
    fn encrypt(&self, packet: &mut Vec<u8>, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let to = Tunn::dst_address(packet)?;
        let peer = self.read(|peers| peers.with_ip(to))?;
        packet.resize(packet.len().next_multiple_of(PADDING).min(self.mtu).max(packet.len()), 0);
        let mut state = peer.state();
        match state.tunn(&self.secret).encapsulate(packet, buffer) {
            TunnResult::WriteToNetwork(sent) => Some((sent.len(), state.at)),
            // The packet is queued until a handshake is complete.
            _ => None,
        }
    }

    /// Decrypts what arrives from the underlay. Returns only if the socket fails.
    pub(crate) fn receive(&self) -> io::Error {
        let (mut datagrams, mut buffer) = (vec![0; MAX_PACKET_BYTES], vec![0; MAX_PACKET_BYTES]);
        let mut batch =
            Batch::new(|bytes: &[u8], segment, flow: Flow| self.write(&flow.headers(bytes.len(), segment), bytes));
        loop {
            let (length, each, from) = match self.udp.receive(&mut datagrams) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return error,
            };
            for datagram in datagrams[..length].chunks(each) {
                let Some(packet) = self.decrypt(datagram, from, &mut buffer) else { continue };
                match Flow::of(packet).filter(|_| self.link.has_offloads && each < length) {
                    Some((flow, payload)) => {
                        batch.next_buffer()[..payload.len()].copy_from_slice(payload);
                        batch.add(payload.len(), flow);
                    }
                    None => {
                        batch.send();
                        self.write(&offload::COMPLETE, packet);
                    }
                }
            }
            batch.send();
        }
    }

    fn write(&self, headers: &[u8], rest: &[u8]) {
        // The link may be down, or full.
        let _ = (&self.link.file).write_vectored(&[IoSlice::new(headers), IoSlice::new(rest)]);
    }

    /// Returns the packet in a datagram, if it has one that its sender may send.
    fn decrypt<'b>(&self, datagram: &[u8], from: SocketAddr, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        let peer = match self.limiter.verify_packet(Some(from.ip()), datagram, buffer) {
            Ok(packet) => self.sender(&packet)?,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                self.udp.send(cookie, cookie.len(), from);
                return None;
            }
            Err(_) => return None,
        };
        let mut state = peer.state();
        // A host at its advertised address listens at our port, also if its own source NAT has sent from another.
        let from = if from.ip() == state.ip { SocketAddr::new(state.ip, self.port) } else { from };
        let (length, source): (usize, IpAddr) =
            match state.tunn(&self.secret).decapsulate(Some(from.ip()), datagram, buffer) {
                TunnResult::WriteToTunnelV4(packet, source) => (packet.len(), source.into()),
                TunnResult::WriteToTunnelV6(packet, source) => (packet.len(), source.into()),
                TunnResult::WriteToNetwork(answer) => {
                    if answer.first() != Some(&COOKIE_REPLY) {
                        state.at = from;
                    }
                    self.udp.send(answer, answer.len(), from);
                    // Send the packets that waited for this handshake.
                    while let TunnResult::WriteToNetwork(waiting) =
                        state.tunn(&self.secret).decapsulate(None, &[], buffer)
                    {
                        self.udp.send(waiting, waiting.len(), from);
                    }
                    return None;
                }
                TunnResult::Done => {
                    if datagram.first() != Some(&COOKIE_REPLY) {
                        state.at = from;
                    }
                    return None;
                }
                TunnResult::Err(_) => return None,
            };
        state.at = from;
        (source == state.ip).then_some(&buffer[..length])
    }

    /// The peer that a message claims to come from.
    fn sender(&self, packet: &Packet<'_>) -> Option<Arc<peers::Peer>> {
        let session = match packet {
            Packet::HandshakeInit(init) => {
                let sender = parse_handshake_anon(&self.secret, &self.key, init).ok()?;
                return self.read(|peers| peers.with_key(PublicKey(sender.peer_static_public)));
            }
            Packet::HandshakeResponse(response) => response.receiver_idx,
            Packet::PacketCookieReply(reply) => reply.receiver_idx,
            Packet::PacketData(data) => data.receiver_idx,
        };
        self.read(|peers| peers.with_session(session))
    }
}
