//! Notes which WireGuard packets pass the host's own links during a trace, and reads the keys of its tunnel.
//!
//! Outside the tunnel a probe cannot be recognised, so hosts report WireGuard's packets, whose session indexes match
//! across NAT. The filter drops a session's data once it has seen it, so bulk traffic hides no other host.

use nix::sys::socket::{LinkAddr, recvfrom};
use shoal_kernel::NetNs;
use shoal_plan::{Ns, Peer, names};
use shoal_proto::pb::{self, tunnel_packet::Kind};
use socket2::{Domain, Socket, Type};
use std::{collections::BTreeMap, io, os::fd::AsRawFd as _, pin::pin, time::Duration};
use tokio::time::{Instant, timeout};

use super::packet::{self, ALL_PROTOCOLS, FOR_ANOTHER, OUTGOING};
use crate::Host;

/// How many different packets are noted. It also limits the length of the filter.
const MAX_NOTED: usize = 128;
/// How many packets are read at a time. The socket holds fewer.
const READS: usize = 1024;
/// How often the socket is read. Bulk traffic can fill it for this long, before the filter leaves its session out.
const READ_EVERY: Duration = Duration::from_millis(20);

pub(super) struct TunnelTap {
    socket: Socket,
    port: u16,
    opened: Instant,
    packets: Vec<pb::TunnelPacket>,
}

impl TunnelTap {
    pub(super) async fn open(host: &NetNs, port: u16) -> io::Result<Self> {
        let socket = host.socket(Domain::PACKET, Type::DGRAM, Some(ALL_PROTOCOLS.into())).await?;
        socket.attach_filter(&packet::tunnel_filter(port, &[]))?;
        let mut tap = Self { socket, port, opened: Instant::now(), packets: Vec::new() };
        // The packets that arrived before the filter was attached may have filled the socket.
        tap.read();
        Ok(tap)
    }

    /// Notes packets until `ended`.
    pub(super) async fn watch(&mut self, ended: impl Future<Output = ()>) {
        let mut ended = pin!(ended);
        while timeout(READ_EVERY, ended.as_mut()).await.is_err() {
            self.read();
        }
        self.read();
    }

    fn read(&mut self) {
        let (before, mut buffer) = (self.packets.len(), [0; packet::CAPTURED_BYTES]);
        for _ in 0..READS {
            if self.packets.len() >= MAX_NOTED {
                return;
            }
            let Ok((length, Some(at))) = recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut buffer) else { break };
            let seen = packet::of_tunnel(&buffer[..length.min(buffer.len())], self.port, at.pkttype() == OUTGOING);
            if let Some(seen) = seen.filter(|it| at.pkttype() != FOR_ANOTHER && !self.packets.contains(it)) {
                self.packets.push(seen);
            }
        }
        if self.packets.len() > before {
            let sessions = Vec::from_iter(self.packets.iter().filter(|it| it.kind() == Kind::Data).map(|it| it.index));
            // If this fails, the former filter stays, which passes more.
            let _ = self.socket.attach_filter(&packet::tunnel_filter(self.port, &sessions));
        }
    }

    /// `peers` are the VTEPs of the trace's hosts. Returns `None` if the kernel cannot be read.
    pub(super) async fn report(&self, host: &Host, peers: &[String]) -> Option<pb::TunnelReport> {
        let watched_ms = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        let world = host.kernel().observe(&[Ns::Tunnel].into()).await.ok()?;
        let link = world.namespaces.get(&Ns::Tunnel).and_then(|ns| ns.links.get(&names::tunnel()));
        let row = |peer: &Peer| {
            let has_session = link.is_some_and(|link| link.answering.contains(&peer.key));
            (peer.ip.to_string(), pb::ObservedPeer { key: peer.key.to_string(), at: peer.at.to_string(), has_session })
        };
        let asked = link.into_iter().flat_map(|link| link.peers.iter()).filter(|it| peers.contains(&it.ip.to_string()));
        Some(pb::TunnelReport {
            key: link.and_then(|link| link.key).map(|key| key.to_string()).unwrap_or_default(),
            peers: BTreeMap::from_iter(asked.map(row)),
            packets: self.packets.clone(),
            is_partial: self.packets.len() >= MAX_NOTED,
            watched_ms,
        })
    }
}
