use super::*;

const VXLAN: [u8; 8] = [8, 0, 0, 0, 0, 0x10, 0, 0];
const ETHERNET: [u8; 14] = [2; 14];

/// The sum of RFC 1071, not inverted.
fn sum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|it| u64::from(it[0]) << 8 | u64::from(it.get(1).copied().unwrap_or(0)));
    ((words.sum::<u64>() - 1) % 0xffff + 1) as u16
}

/// An IP packet around `transport`. Its checksum covers only the pseudo-header if it `is_partial`, as the kernel leaves it.
fn ip(is_v6: bool, id: u16, protocol: u8, mut transport: Vec<u8>, is_partial: bool) -> Vec<u8> {
    let length = (transport.len() as u16).to_be_bytes();
    let addresses = Vec::from_iter(200..if is_v6 { 232 } else { 208 });
    let pseudo = [&addresses, &[0, protocol][..], &length].concat();
    let check = if is_partial { sum(&pseudo) } else { !sum(&[pseudo, transport.clone()].concat()) };
    put(&mut transport, if protocol == TCP { 16 } else { 6 }, check.into());
    if is_v6 {
        return [&[0x60, 0, 0, 0][..], &length, &[protocol, 64], &addresses, &transport].concat();
    }
    let length = (20 + transport.len() as u16).to_be_bytes();
    let mut header = [&[0x45, 0][..], &length, &id.to_be_bytes(), &[0, 0, 64, protocol, 0, 0], &addresses].concat();
    let check = !sum(&header);
    put(&mut header, 10, check.into());
    [header, transport].concat()
}

fn udp(is_v6: bool, id: u16, payload: &[u8], is_partial: bool) -> Vec<u8> {
    let length = (8 + payload.len() as u16).to_be_bytes();
    ip(is_v6, id, UDP, [&[1, 2, 0x12, 0xb5][..], &length, &[0, 0], payload].concat(), is_partial)
}

/// TCP with an option, in VXLAN. The ids and the sequence number are about to wrap.
fn tcp([outer, inner]: [bool; 2], later: u16, sent: u32, flags: u8, data: &[u8], is_partial: bool) -> Vec<u8> {
    let (id, sequence) = (later.wrapping_sub(2), sent.wrapping_sub(1_500).to_be_bytes());
    let tcp = [&[0, 9, 0, 80][..], &sequence, &[7; 4], &[0x60, flags, 1, 1, 0, 0, 0, 0], &[1; 4], data].concat();
    udp(outer, id, &[&VXLAN[..], &ETHERNET, &ip(inner, id, TCP, tcp, is_partial)].concat(), is_partial)
}

fn read(flags: u8, fields: [usize; 5], packet: &[u8]) -> Vec<Vec<u8>> {
    let (mut read, mut all) = ([&COMPLETE, packet].concat(), Vec::new());
    read[0] = flags;
    for (at, value) in [4, 6, 8, 20, 22].into_iter().zip(fields) {
        read[at..at + 2].copy_from_slice(&(value as u16).to_le_bytes());
    }
    split(&mut read, &mut Vec::new(), |packet| all.push(packet.clone()));
    all
}

fn header_bytes(is_v6: bool) -> usize {
    if is_v6 { 40 } else { 20 }
}

#[test]
fn a_large_packet_becomes_those_that_tcp_would_have_sent() {
    for families in [[false, false], [false, true], [true, false], [true, true]] {
        for length in [1_001, 3_000, 60_001] {
            let data = Vec::from_iter((0..length).map(|n| (n % 251) as u8));
            let wanted = data.chunks(1_000).zip(0..).map(|(part, n)| {
                let flags = if usize::from(n + 1) * 1_000 < length { 0x10 } else { 0x19 };
                tcp(families, n, u32::from(n) * 1_000, flags, part, false)
            });
            let udp = header_bytes(families[0]);
            let fields = [1_000, udp + 30 + header_bytes(families[1]), 16, udp, udp + 30];
            let (mut large, wanted) = (tcp(families, 0, 0, 0x19, &data, true), Vec::from_iter(wanted));
            assert!(
                read(NEEDS_CHECKSUM | TUNNEL_NEEDS_CHECKSUM, fields, &large) == wanted,
                "{length} bytes in {families:?}"
            );
            // A network card has joined it, and left any checksum.
            put(&mut large, fields[1] + 16, 0xdead);
            assert!(
                read(TUNNEL_NEEDS_CHECKSUM, [1_000, 0, 0, udp, udp + 30], &large) == wanted,
                "{length} joined bytes in {families:?}"
            );
        }
    }
}

#[test]
fn a_small_packet_gets_only_a_missing_checksum() {
    let [partial, whole] = [true, false].map(|is_partial| udp(false, 1, b"odd", is_partial));
    assert_eq!(read(NEEDS_CHECKSUM, [0, 20, 6, 0, 0], &partial), [&*whole]);
    assert_eq!(read(0, [0; 5], &whole), [whole]);
}

#[test]
fn packets_are_written_together_only_with_one_sender_and_one_vni() {
    for is_v6 in [false, true] {
        let flow = |packet: &[u8]| Flow::of(packet).map(|(flow, _)| flow);
        let (first, at) = (udp(is_v6, 1, &[&VXLAN[..], b"one"].concat(), false), header_bytes(is_v6));
        assert_eq!(flow(&first).unwrap(), flow(&udp(is_v6, 2, &[&VXLAN[..], b"another"].concat(), false)).unwrap());
        // Congestion, both addresses, both ports, the length of UDP, and the header of VXLAN.
        let addresses = if is_v6 { 8 } else { 12 }..at;
        for changed in [1].into_iter().chain(addresses).chain(at..at + 6).chain(at + 8..at + 16) {
            let mut other = first.clone();
            other[changed] ^= 0x10;
            assert_ne!(flow(&other), flow(&first), "byte {changed}");
        }
        assert!((0..first.len()).all(|length| flow(&first[..length]).is_none()));
    }
}

#[test]
fn a_fragment_is_written_alone() {
    for fragment in [[0x20, 0], [0, 1], [1, 0]] {
        let mut packet = udp(false, 1, &VXLAN, false);
        packet[6..8].copy_from_slice(&fragment);
        assert_eq!(Flow::of(&packet), None);
    }
}

#[test]
fn the_payloads_of_a_flow_get_the_headers_of_one_large_datagram() {
    for is_v6 in [false, true] {
        let (flow, _) = Flow::of(&udp(is_v6, 7, &VXLAN, false)).unwrap();
        let payloads = VXLAN.repeat(3);
        let written = [flow.headers(payloads.len(), VXLAN.len()), payloads.clone()].concat();
        assert_eq!(written[HEADER_BYTES..], udp(is_v6, 0, &payloads, true));
    }
}
