//! Builds and recognizes the packets of probes. Pure.

use shoal_common::port::Protocol;
use shoal_proto::pb::{self, tunnel_packet::Kind};
use socket2::SockFilter;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};

/// `ETH_P_ALL` in network byte order. Such a socket sees incoming packets before all firewalls, and outgoing ones after them.
pub(super) const ALL_PROTOCOLS: i32 = 3_u16.to_be() as i32;
/// PACKET_OUTGOING of packet(7).
pub(super) const OUTGOING: u8 = 4;
/// PACKET_OTHERHOST: a frame for another MAC address. Outside of a sandbox, the kernel discards it.
pub(super) const FOR_ANOTHER: u8 = 3;
/// How many source ports one trace has. The first of them is a multiple of this number.
const PORTS: u16 = 32;
/// How much of a packet is captured. It reaches the ports even of IPv6 inside VXLAN inside IPv6.
pub(super) const CAPTURED_BYTES: usize = 128;
/// The size of the UDP, VXLAN and Ethernet headers before an inner packet.
const ENCAPSULATION_BYTES: usize = 8 + 8 + 14;
const TCP: u8 = 6;
const UDP: u8 = 17;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A packet of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Traced {
    pub(super) port: u16,
    pub(super) is_answer: bool,
    pub(super) is_encapsulated: bool,
    pub(super) to: IpAddr,
}

/// Builds a classic BPF program that passes only plain or encapsulated packets with a port of the trace. Without it,
/// the traffic of a busy host would fill the socket first. It passes nothing of WireGuard, whose random bytes would match
/// now and then.
pub(super) fn filter(first_port: u16, data_path_port: u16) -> Vec<SockFilter> {
    // BPF_LD|BPF_H|BPF_ABS, BPF_ALU|BPF_AND|BPF_K, BPF_JMP|BPF_JEQ|BPF_K and BPF_RET|BPF_K of linux/bpf_common.h.
    let [load, and, equals, done] = [0x28, 0x54, 0x15, 0x06];
    // The offsets must rise, because a load beyond the end of a packet rejects that packet.
    let offsets = [20, 40, 70, 90, 110].into_iter().flat_map(|source| [source, source + 2]);
    let test = |offset| {
        [
            SockFilter::new(load, 0, 0, offset),
            SockFilter::new(and, 0, 0, (!(PORTS - 1)).into()),
            SockFilter::new(equals, 0, 1, first_port.into()),
            SockFilter::new(done, 0, 0, CAPTURED_BYTES as u32),
        ]
    };
    let reject = || SockFilter::new(done, 0, 0, 0);
    if_wireguard(data_path_port, vec![reject()], offsets.flat_map(test).chain([reject()]).collect())
}

/// Builds a classic BPF program that passes only WireGuard at this port, and no data of the `known` sessions.
pub(super) fn tunnel_filter(port: u16, known: &[u32]) -> Vec<SockFilter> {
    // BPF_LD|BPF_W|BPF_IND, BPF_JMP|BPF_JEQ|BPF_K and BPF_RET|BPF_K of linux/bpf_common.h.
    let [load, equals, done] = [0x40, 0x15, 0x06];
    let (pass, reject) = (|| SockFilter::new(done, 0, 0, CAPTURED_BYTES as u32), || SockFilter::new(done, 0, 0, 0));
    let head = [SockFilter::new(equals, 1, 0, Kind::Data as u32), pass(), SockFilter::new(load, 0, 0, 12)];
    let sessions = known.iter().flat_map(|index| [SockFilter::new(equals, 0, 1, *index), reject()]);
    if_wireguard(port, head.into_iter().chain(sessions).chain([pass()]).collect(), vec![reject()])
}

/// Runs `then` for WireGuard from or to this port, with the message type in A and the offset of the UDP header in X.
fn if_wireguard(port: u16, then: Vec<SockFilter>, otherwise: Vec<SockFilter>) -> Vec<SockFilter> {
    // BPF_LD|BPF_B|BPF_ABS, BPF_LD|BPF_B|BPF_IND, BPF_LD|BPF_H|BPF_IND, BPF_LDX|BPF_IMM and BPF_LDX|BPF_B|BPF_MSH.
    let [byte, udp_byte, udp_half, skip, skip_header] = [0x30, 0x50, 0x48, 0x01, 0xb1];
    // BPF_ALU|BPF_AND|BPF_K, BPF_JMP|BPF_JA, BPF_JMP|BPF_JEQ|BPF_K and BPF_JMP|BPF_JGT|BPF_K.
    let [and, jump, equals, above] = [0x54, 0x05, 0x15, 0x25];
    let head: [(u16, u8, u8, u32); 16] = [
        (byte, 0, 0, 0),
        (and, 0, 0, 0xf0),
        (equals, 0, 3, 0x60),
        // IPv6
        (skip, 0, 0, 40),
        (byte, 0, 0, 6),
        (jump, 0, 0, 2),
        // IPv4
        (skip_header, 0, 0, 0),
        (byte, 0, 0, 9),
        // Both. A packet that fails a test goes to the last jump.
        (equals, 0, 6, UDP.into()),
        (udp_half, 0, 0, 0),
        (equals, 2, 0, port.into()),
        (udp_half, 0, 0, 2),
        (equals, 0, 2, port.into()),
        (udp_byte, 0, 0, 8),
        (above, 0, 1, Kind::Data as u32),
        (jump, 0, 0, u32::try_from(then.len()).unwrap_or(u32::MAX)),
    ];
    head.into_iter().map(|(code, yes, no, k)| SockFilter::new(code, yes, no, k)).chain(then).chain(otherwise).collect()
}

/// Parses a WireGuard packet of this host's port. `packet` begins with its IP header.
pub(super) fn of_tunnel(packet: &[u8], own_port: u16, is_outgoing: bool) -> Option<pb::TunnelPacket> {
    let (UDP, to, rest) = ip(packet)? else { return None };
    let [a, b, c, d, _, _, _, _, kind @ 1..=4, 0, 0, 0, e, f, g, h] = *rest.first_chunk::<16>()? else { return None };
    let from: IpAddr = match to {
        IpAddr::V4(_) => (*packet[12..].first_chunk::<4>()?).into(),
        IpAddr::V6(_) => (*packet[8..].first_chunk::<16>()?).into(),
    };
    let (from, to) =
        (SocketAddr::new(from, u16::from_be_bytes([a, b])), SocketAddr::new(to, u16::from_be_bytes([c, d])));
    let (own, other) = if is_outgoing { (from, to) } else { (to, from) };
    // The index is in the byte order in which a filter loads it.
    let index = u32::from_be_bytes([e, f, g, h]);
    (own.port() == own_port).then(|| pb::TunnelPacket {
        kind: kind.into(),
        index,
        is_outgoing,
        other: other.to_string(),
    })
}

/// Parses a packet if it belongs to the trace. `packet` begins with its IP header.
pub(super) fn traced(packet: &[u8], first_port: u16, vxlan_port: u16) -> Option<Traced> {
    let (protocol, to, rest) = ip(packet)?;
    let port = |at: usize| Some(u16::from_be_bytes(*rest.get(at..)?.first_chunk()?));
    let (source, destination) = (port(0)?, port(2)?);
    if protocol == UDP && destination == vxlan_port {
        let inner = traced(rest.get(ENCAPSULATION_BYTES..)?, first_port, vxlan_port)?;
        return Some(Traced { is_encapsulated: true, ..inner });
    }
    let is_ours = |port: &u16| port & !(PORTS - 1) == first_port && [TCP, UDP].contains(&protocol);
    let port = [source, destination].into_iter().find(is_ours)?;
    Some(Traced { port, is_answer: port != source, is_encapsulated: false, to })
}

/// The ends of the connection that a packet opens. `None` for TCP without SYN, and for packets that have no ports.
pub(crate) fn opening(packet: &[u8]) -> Option<(SocketAddr, SocketAddr, Protocol)> {
    let (protocol, to, rest) = ip(packet)?;
    let (from, is_later_fragment): (IpAddr, _) = match to {
        IpAddr::V4(_) => ((*packet[12..].first_chunk::<4>()?).into(), packet[6] & 0x1f != 0 || packet[7] != 0),
        IpAddr::V6(_) => ((*packet[8..].first_chunk::<16>()?).into(), false),
    };
    let protocol = match protocol {
        TCP if rest.get(13)? & (SYN | ACK) == SYN => Protocol::Tcp,
        UDP => Protocol::Udp,
        _ => return None,
    };
    let [a, b, c, d] = *rest.first_chunk().filter(|_| !is_later_fragment)?;
    Some(((from, u16::from_be_bytes([a, b])).into(), (to, u16::from_be_bytes([c, d])).into(), protocol))
}

/// Returns the protocol, the destination and the payload of an IP packet.
fn ip(packet: &[u8]) -> Option<(u8, IpAddr, &[u8])> {
    let first = *packet.first()?;
    match first >> 4 {
        4 => {
            let to = IpAddr::from(*packet.get(16..)?.first_chunk::<4>()?);
            Some((packet[9], to, packet.get(usize::from(first & 0xf) * 4..)?))
        }
        6 => {
            let to = IpAddr::from(*packet.get(24..)?.first_chunk::<16>()?);
            Some((packet[6], to, &packet[40..]))
        }
        _ => None,
    }
}

/// Builds an echo request whose size, with the IP header, is `bytes`. That size is also its sequence number.
pub(super) fn echo(is_v4: bool, id: u16, bytes: u16) -> Vec<u8> {
    let (kind, header): (u16, u16) = if is_v4 { (8 << 8, 20) } else { (128 << 8, 40) };
    // The payload is zeros, which do not change the checksum (RFC 1071). For IPv6, the kernel writes the checksum.
    let mut echo =
        [kind, if is_v4 { checksum([kind, id, bytes]) } else { 0 }, id, bytes].map(u16::to_be_bytes).concat();
    echo.resize(usize::from(bytes.saturating_sub(header)).max(echo.len()), 0);
    echo
}

/// Returns the size of the echo request that this packet answers. A raw socket includes the IP header only for IPv4.
pub(super) fn echoed(is_v4: bool, id: u16, received: &[u8]) -> Option<u16> {
    let (kind, icmp) = if is_v4 { (0, ip(received)?.2) } else { (129, received) };
    let [found, _, _, _, a, b, c, d] = *icmp.first_chunk()?;
    (found == kind && [a, b] == id.to_be_bytes()).then(|| u16::from_be_bytes([c, d]))
}

/// Builds a TCP SYN with data, whose size with the IP header is `bytes`. That size is also its sequence number, which keeps
/// all sizes within the window that connection tracking accepts.
pub(super) fn syn(from: SocketAddrV4, to: SocketAddrV4, bytes: u16) -> Vec<u8> {
    const HEADER_WORDS: u16 = 5;
    let length = bytes.saturating_sub(20).max(HEADER_WORDS * 4);
    let mut header = [from.port(), to.port(), 0, bytes, 0, 0, HEADER_WORDS << 12 | u16::from(SYN), u16::MAX, 0, 0];
    let addresses = [from, to].map(|it| it.ip().octets());
    let addresses = addresses.into_iter().flat_map(|[a, b, c, d]| [[a, b], [c, d]].map(u16::from_be_bytes));
    header[8] = checksum(addresses.chain([TCP.into(), length]).chain(header));
    let mut syn = header.map(u16::to_be_bytes).concat();
    syn.resize(length.into(), 0);
    syn
}

/// Returns the size of the [`syn`] from this port that an IP packet acknowledges.
pub(super) fn acknowledged(port: u16, received: &[u8]) -> Option<u16> {
    const RST: u8 = 0x04;
    let [_, _, a, b, _, _, _, _, c, d, e, f, _, flags] = *ip(received)?.2.first_chunk()?;
    let next = u32::from_be_bytes([c, d, e, f]).checked_sub(1)?;
    // A reset acknowledges the data too, which is the size less 40 bytes of headers.
    let bytes = if flags & RST == 0 { next } else { next / 2 + 20 };
    u16::try_from(bytes).ok().filter(|_| [a, b] == port.to_be_bytes() && flags & ACK != 0)
}

/// Builds a classic BPF program that passes only IPv4 packets to this port. The answers to a busy proxy would fill the socket.
pub(super) fn to_port(port: u16) -> [SockFilter; 5] {
    // BPF_LDX|BPF_B|BPF_MSH, BPF_LD|BPF_H|BPF_IND, BPF_JMP|BPF_JEQ|BPF_K and BPF_RET|BPF_K of linux/bpf_common.h.
    let [skip_header, load, equals, done] = [0xb1, 0x48, 0x15, 0x06];
    [
        SockFilter::new(skip_header, 0, 0, 0),
        SockFilter::new(load, 0, 0, 2),
        SockFilter::new(equals, 0, 1, port.into()),
        SockFilter::new(done, 0, 0, CAPTURED_BYTES as u32),
        SockFilter::new(done, 0, 0, 0),
    ]
}

/// The internet checksum (RFC 1071).
fn checksum(words: impl IntoIterator<Item = u16>) -> u16 {
    !words.into_iter().fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v4(protocol: u8, source: u16, destination: u16, rest: &[u8]) -> Vec<u8> {
        let header = [0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocol, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2];
        [&header[..], &source.to_be_bytes(), &destination.to_be_bytes(), rest].concat()
    }

    #[test]
    fn a_probe_is_recognized_inside_vxlan_and_no_part_of_one_is() {
        let answer = v4(TCP, 80, 61_123, &[]);
        let outer = v4(UDP, 61_121, 4789, &[&[0; ENCAPSULATION_BYTES - 4][..], &answer].concat());
        let expected = Traced { port: 61_123, is_answer: true, is_encapsulated: true, to: [10, 0, 0, 2].into() };
        assert_eq!(traced(&outer, 61_120, 4789), Some(expected));
        assert_eq!(traced(&outer, 61_152, 4789), None);
        assert!((0..outer.len()).all(|length| traced(&outer[..length], 61_120, 4789).is_none()));
    }

    fn wireguard(source: u16, kind: u8, index: u8) -> Vec<u8> {
        // The trace's port stands where the ciphertext could have it by chance.
        v4(UDP, source, 4789, &[&[0, 0, 0, 0, kind, 0, 0, 0, 0, 0, 0, index][..], &[0xee, 0xc0].repeat(8)].concat())
    }

    /// Asks the kernel, which also filters the datagrams of Unix sockets.
    fn passes(filter: &[SockFilter], packet: &[u8]) -> bool {
        let (from, to) = std::os::unix::net::UnixDatagram::pair().unwrap();
        socket2::SockRef::from(&to).attach_filter(filter).unwrap();
        to.set_nonblocking(true).unwrap();
        from.send(packet).unwrap();
        to.recv(&mut [0]).is_ok()
    }

    #[test]
    fn the_data_of_a_known_session_passes_no_filter() {
        let as_v6 = |v4: &[u8]| [&[0x60, 0, 0, 0, 0, 0, v4[9]][..], &[0; 33], &v4[20..]].concat();
        for (packet, of_tunnel, of_trace) in [
            (wireguard(4789, 4, 7), false, false),
            (wireguard(4789, 4, 8), true, false),
            (wireguard(50_000, 2, 7), true, false),
            (wireguard(4789, 8, 8), false, true),
            (v4(TCP, 61_120, 4789, &[4; 16]), false, true),
            (v4(UDP, 53, 53, &[4; 16]), false, false),
        ] {
            for packet in [as_v6(&packet), packet] {
                assert_eq!(passes(&tunnel_filter(4789, &[6, 7]), &packet), of_tunnel, "{packet:?}");
                assert_eq!(passes(&filter(61_120, 4789), &packet), of_trace, "{packet:?}");
            }
        }
    }

    #[test]
    fn a_packet_of_wireguard_names_its_other_end() {
        let (packet, other) = (wireguard(50_000, 1, 7), "10.0.0.1:50000".to_owned());
        let expected = pb::TunnelPacket { kind: Kind::Initiation.into(), index: 7, is_outgoing: false, other };
        assert_eq!(of_tunnel(&packet, 4789, false), Some(expected));
        assert_eq!(of_tunnel(&packet, 4789, true), None);
        assert!((0..36).all(|length| of_tunnel(&packet[..length], 4789, false).is_none()));
    }

    #[test]
    fn an_echo_request_has_its_size_and_a_valid_checksum() {
        let request = echo(true, 0xfffe, 1450);
        let sum: u32 = request.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1])).sum();
        assert_eq!((request.len(), sum % 0xffff), (1430, 0));
    }
}
