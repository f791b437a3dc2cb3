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
    fs::File,
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    sync::Arc,
};

use crate::{
    PrivateKey,
    peers::{self, Peers},
    udp::{Batch, Udp},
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
    link: File,
    udp: Udp,
    port: u16,
    mtu: usize,
    peers: RwLock<Peers>,
}

impl Tunnel {
    pub(crate) fn new(private: &PrivateKey, link: File, udp: Udp, port: u16, mtu: Mtu) -> Self {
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
        let mut packet = vec![0; MAX_PACKET_BYTES + PADDING];
        let mut batch = Batch::new(&self.udp);
        loop {
            match (&self.link).read(&mut packet[..MAX_PACKET_BYTES]) {
                Ok(length) => self.encrypt(&mut packet, length, &mut batch),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    batch.send();
                    let mut readable = [PollFd::new(self.link.as_fd(), PollFlags::POLLIN)];
                    // If this fails, the next read says why.
                    let _ = poll(&mut readable, PollTimeout::NONE);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return error,
            }
        }
    }

    fn encrypt(&self, packet: &mut [u8], length: usize, batch: &mut Batch<'_>) {
        let to = Tunn::dst_address(&packet[..length]);
        let Some(peer) = to.and_then(|to| self.read(|peers| peers.with_ip(to))) else { return };
        let padded = length.next_multiple_of(PADDING).min(self.mtu).max(length);
        packet[length..padded].fill(0);
        let mut state = peer.state();
        let at = state.at;
        let written = match state.tunn(&self.secret).encapsulate(&packet[..padded], batch.next_buffer()) {
            TunnResult::WriteToNetwork(sent) => sent.len(),
            // The packet is queued until a handshake is complete.
            _ => 0,
        };
        drop(state);
        batch.add(written, at);
    }

    /// Decrypts what arrives from the underlay. Returns only if the socket fails.
    pub(crate) fn receive(&self) -> io::Error {
        let (mut datagrams, mut packet) = (vec![0; MAX_PACKET_BYTES], vec![0; MAX_PACKET_BYTES]);
        loop {
            match self.udp.receive(&mut datagrams) {
                Ok((length, each, from)) => {
                    for datagram in datagrams[..length].chunks(each) {
                        self.decrypt(datagram, from, &mut packet);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return error,
            }
        }
    }

    fn decrypt(&self, datagram: &[u8], from: SocketAddr, buffer: &mut [u8]) {
        let peer = match self.limiter.verify_packet(Some(from.ip()), datagram, buffer) {
            Ok(packet) => self.sender(&packet),
            Err(TunnResult::WriteToNetwork(cookie)) => return self.udp.send(cookie, cookie.len(), from),
            Err(_) => return,
        };
        let Some(peer) = peer else { return };
        let mut state = peer.state();
        // A host at its advertised address listens at our port, also if its own source NAT has sent from another.
        let from = if from.ip() == state.ip { SocketAddr::new(state.ip, self.port) } else { from };
        let (packet, source): (&[u8], IpAddr) =
            match state.tunn(&self.secret).decapsulate(Some(from.ip()), datagram, buffer) {
                TunnResult::WriteToTunnelV4(packet, source) => (packet, source.into()),
                TunnResult::WriteToTunnelV6(packet, source) => (packet, source.into()),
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
                    return;
                }
                TunnResult::Done => {
                    if datagram.first() != Some(&COOKIE_REPLY) {
                        state.at = from;
                    }
                    return;
                }
                TunnResult::Err(_) => return,
            };
        state.at = from;
        let is_its_own = source == state.ip;
        drop(state);
        if is_its_own {
            // The link may be down, or full.
            let _ = (&self.link).write(packet);
        }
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
