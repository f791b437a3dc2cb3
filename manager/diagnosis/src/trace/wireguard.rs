//! Explains why a packet that has entered the tunnel on one host has not left it on the other.
//!
//! The hosts cannot tell which encrypted packet is the probe, so this judges all WireGuard packets between the two. A packet
//! is recognized by its kind and its index, which a router's NAT does not change.

use shoal_common::finding::Code;
use shoal_proto::pb::{self, tunnel_packet::Kind};
use std::time::Duration;

use super::{end::End, evidence::Evidence};

/// A capture of this length sees a handshake, if one is tried. WireGuard repeats it after 5 s and some jitter.
pub const HANDSHAKE_CAPTURE: Duration = Duration::from_secs(6);
/// The end of the message if the capture was too short.
pub(crate) const TRACE_AGAIN: &str = "trace again to see where it is lost";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Tunnel,
    Underlay,
    Firewall,
}

pub(crate) struct Loss<'a> {
    pub(crate) stage: Stage,
    /// `None`: it may be either host.
    pub(crate) at: Option<&'a End>,
    pub(crate) code: Code,
    pub(crate) message: String,
}

/// One of the two hosts.
#[derive(Clone, Copy)]
struct Side<'a> {
    end: &'a End,
    tunnel: &'a pb::TunnelReport,
}

impl<'a> Side<'a> {
    fn of(evidence: &'a Evidence, end: &'a End) -> Option<Self> {
        Some(Self { end, tunnel: evidence.report(end.node)?.tunnel.as_ref()? })
    }

    fn peer(self, other: Self) -> Option<&'a pb::ObservedPeer> {
        self.tunnel.peers.get(&other.end.vtep)
    }

    fn sent_to(self, other: Self) -> Vec<&'a pb::TunnelPacket> {
        let at = self.peer(other).map(|peer| &peer.at);
        self.tunnel.packets.iter().filter(|it| it.is_outgoing && Some(&it.other) == at).collect()
    }

    fn has_got(self, sent: &pb::TunnelPacket) -> bool {
        self.tunnel.packets.iter().any(|it| !it.is_outgoing && (it.kind, it.index) == (sent.kind, sent.index))
    }

    fn blamed(self, stage: Stage, code: Code, message: String) -> Loss<'a> {
        Loss { stage, at: Some(self.end), code, message }
    }

    fn unreached_by(self, other: Self, what: &str) -> Loss<'a> {
        let message =
            format!("{what} leaves {} and does not reach {} ({})", other.end.host, self.end.host, self.end.vtep);
        self.blamed(Stage::Underlay, Code::PathBroken, message)
    }

    fn drops_from(self, other: Self) -> Loss<'a> {
        let message = format!("{} drops WireGuard from {}", self.end.host, other.end.host);
        self.blamed(Stage::Firewall, Code::FirewallBlocks, message)
    }

    fn wrong_key_for(self, other: Self) -> Option<Loss<'a>> {
        let (here, there, key) = (&self.end.host, &other.end.host, &other.tunnel.key);
        let message = match self.peer(other) {
            None => format!("the tunnel of {here} has no key for {there}"),
            Some(peer) if peer.key == *key => return None,
            Some(peer) => format!(
                "{here} has a wrong key for {there}: {} instead of {key}; the managers pass a new key on once they reach both",
                peer.key
            ),
        };
        Some(self.blamed(Stage::Tunnel, Code::KernelDiffers, message))
    }
}

/// Where a packet from `from` to `to` was lost, if it was. `None` if a host has not watched all packets of its tunnel.
pub(crate) fn loss<'a>(evidence: &'a Evidence, from: &'a End, to: &'a End) -> Option<Loss<'a>> {
    let (near, far) = (Side::of(evidence, from)?, Side::of(evidence, to)?);
    let lacking = Vec::from_iter([far, near].into_iter().filter(|side| side.tunnel.key.is_empty()));
    if let Some(first) = lacking.first() {
        let hosts = Vec::from_iter(lacking.iter().map(|side| side.end.host.as_str())).join(" and ");
        return Some(first.blamed(Stage::Tunnel, Code::KernelDiffers, format!("no tunnel runs on {hosts}")));
    }
    if let Some(wrong) = near.wrong_key_for(far).or_else(|| far.wrong_key_for(near)) {
        return Some(wrong);
    }
    if near.tunnel.is_partial || far.tunnel.is_partial {
        return None;
    }
    let is_filtered = evidence.report(to.node).is_some_and(|it| !it.firewall.is_empty() || !it.tables.is_empty());
    let mut loss = of_packets(near, far, is_filtered);
    if from.is_behind_nat && to.is_behind_nat && loss.code == Code::PathBroken && loss.at.is_some() {
        loss.message += "; both hosts are behind NAT, and no packet passes between two routers";
    }
    Some(loss)
}

/// `is_filtered`: another program filters the input of `far`.
fn of_packets<'a>(near: Side<'a>, far: Side<'a>, is_filtered: bool) -> Loss<'a> {
    let (here, there) = (&near.end.host, &far.end.host);
    let (sent, sent_back) = (near.sent_to(far), far.sent_to(near));
    if sent.is_empty() {
        let has_session = near.peer(far).is_some_and(|peer| peer.has_session);
        if !has_session && Duration::from_millis(near.tunnel.watched_ms) < HANDSHAKE_CAPTURE {
            let message =
                format!("{here} has no session with {there}, and tries a handshake only every 5 s; {TRACE_AGAIN}");
            return Loss { stage: Stage::Underlay, at: None, code: Code::PathBroken, message };
        }
        let why = "a firewall drops its outgoing WireGuard, or it has no route or no neighbour";
        let message = format!("{here} sends nothing to {there} ({}): {why}", far.end.vtep);
        return near.blamed(Stage::Tunnel, Code::PathBroken, message);
    }
    let data = Vec::from_iter(sent.iter().copied().filter(|it| it.kind() == Kind::Data));
    // A host that accepts a response sends data with its index at once.
    let responses = Vec::from_iter(sent_back.iter().copied().filter(|it| it.kind() == Kind::Response));
    if !responses.is_empty() && !responses.iter().any(|response| data.iter().any(|it| it.index == response.index)) {
        return match responses.iter().any(|it| near.has_got(it)) {
            true => near.drops_from(far),
            false => near.unreached_by(far, "the answer to the handshake"),
        };
    }
    let (telling, what) = if data.is_empty() { (&sent, "the handshake") } else { (&data, "the packet") };
    if !telling.iter().any(|it| far.has_got(it)) {
        return far.unreached_by(near, what);
    }
    // Without an answer, the handshake may be dropped on its way in, or the answer on its way out.
    if data.is_empty() && sent_back.is_empty() && !is_filtered {
        let why = "a firewall drops its WireGuard, or it has no route or no neighbour";
        let message = format!("{there} gets the handshake of {here}, and sends nothing back: {why}");
        return far.blamed(Stage::Firewall, Code::PathBroken, message);
    }
    far.drops_from(near)
}
