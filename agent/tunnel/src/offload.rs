//! The offloads of a TUN link, which let one system call move up to 64 KiB. A header of virtio precedes each packet.
//!
//! The crates for TUN links neither split TCP inside VXLAN, nor keep the VNIs of one UDP flow apart.

use internet_checksum::{Checksum, checksum};

/// The size of `struct virtio_net_hdr_v1_hash_tunnel`.
pub(crate) const HEADER_BYTES: usize = 24;
/// The header of a packet that is complete.
pub(crate) const COMPLETE: [u8; HEADER_BYTES] = [0; HEADER_BYTES];

const NEEDS_CHECKSUM: u8 = 1;
const TUNNEL_NEEDS_CHECKSUM: u8 = 8;
const GSO_UDP: u8 = 5;

const IPV4_BYTES: usize = 20;
const IPV6_BYTES: usize = 40;
const UDP_BYTES: usize = 8;
const VXLAN_BYTES: usize = 8;
const TCP: u8 = 6;
const TCP_CHECKSUM: usize = 16;
const UDP: u8 = 17;
const UDP_CHECKSUM: usize = 6;
const FIN_AND_PUSH: u8 = 0x09;

/// Gives `each` the complete packets of one read, in the buffer `made`. The kernel has made the header, so its offsets lie in the packet.
pub(crate) fn split(read: &mut [u8], made: &mut Vec<u8>, mut each: impl FnMut(&mut Vec<u8>)) {
    let (header, packet) = read.split_at_mut(HEADER_BYTES);
    let field = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
    let [flags, size, start, offset, udp, inner] =
        [header[0].into(), field(4), field(6), field(8), field(20), field(22)];
    let needs = |flag: u8| flags & usize::from(flag) != 0;
    if size == 0 {
        if needs(NEEDS_CHECKSUM) {
            complete(&mut packet[start..], offset, None);
        }
        made.clear();
        made.extend_from_slice(packet);
        return each(made);
    }
    // The link takes only TCP in large packets. One that a network card has joined may have no partial checksum.
    let (whole, start) = (packet.len(), if needs(NEEDS_CHECKSUM) { start } else { inner + ip_bytes(&packet[inner..]) });
    if !needs(NEEDS_CHECKSUM) {
        let protocol = packet[inner + if is_v6(&packet[inner..]) { 6 } else { 9 }];
        if protocol != TCP {
            return;
        }
        let sum = pseudo_header(&packet[inner..], TCP, whole - start);
        put(packet, start + TCP_CHECKSUM, sum);
    }
    let (headers, data) = packet.split_at(start + usize::from(packet[start + 12] >> 4) * 4);
    let sequence = u32::from_be_bytes([0, 1, 2, 3].map(|n| headers[start + 4 + n]));
    for (n, part) in data.chunks(size).enumerate() {
        made.clear();
        made.extend_from_slice(headers);
        made.extend_from_slice(part);
        let length = made.len();
        made[start + 4..][..4].copy_from_slice(&sequence.wrapping_add((n * size) as u32).to_be_bytes());
        if (n + 1) * size < data.len() {
            made[start + 13] &= !FIN_AND_PUSH;
        }
        complete(&mut made[start..], TCP_CHECKSUM, Some(whole - start));
        fit_ip(made, length, n);
        if udp > 0 {
            fit_ip(&mut made[inner..], length - inner, n);
            put(made, udp + 4, length - udp);
        }
        if needs(TUNNEL_NEEDS_CHECKSUM) {
            complete(&mut made[udp..], UDP_CHECKSUM, Some(whole - udp));
        }
        each(made);
    }
}

/// Completes a checksum of TCP or UDP whose field has the sum of the pseudo-header. That may be for a `former` length.
fn complete(transport: &mut [u8], field: usize, former: Option<usize>) {
    let mut sum = Checksum::new();
    if let Some(former) = former {
        sum.add_bytes(&(!(former as u16)).to_be_bytes());
        sum.add_bytes(&(transport.len() as u16).to_be_bytes());
    }
    sum.add_bytes(transport);
    // In UDP, 0 means that there is no checksum.
    let sum = Some(sum.checksum()).filter(|sum| *sum != [0; 2]).unwrap_or([0xff; 2]);
    transport[field..][..2].copy_from_slice(&sum);
}

/// Makes an IP header that of a packet with this length, which is so many packets later.
fn fit_ip(header: &mut [u8], length: usize, later: usize) {
    if is_v6(header) {
        return put(header, 4, length - IPV6_BYTES);
    }
    put(header, 2, length);
    put(header, 4, get(header, 4) + later);
    put(header, 10, 0);
    let sum = checksum(&header[..ip_bytes(header)]);
    header[10..12].copy_from_slice(&sum);
}

fn is_v6(header: &[u8]) -> bool {
    header[0] >> 4 == 6
}

fn ip_bytes(header: &[u8]) -> usize {
    if is_v6(header) { IPV6_BYTES } else { usize::from(header[0] & 0xf) * 4 }
}

/// The partial checksum of so many bytes of TCP or UDP behind this IP header.
fn pseudo_header(header: &[u8], protocol: u8, length: usize) -> usize {
    let addresses = if is_v6(header) { &header[8..IPV6_BYTES] } else { &header[12..IPV4_BYTES] };
    !get(&checksum(&[addresses, &[0, protocol], &(length as u16).to_be_bytes()].concat()), 0)
}

fn get(bytes: &[u8], at: usize) -> usize {
    u16::from_be_bytes([bytes[at], bytes[at + 1]]).into()
}

fn put(bytes: &mut [u8], at: usize, value: usize) {
    bytes[at..at + 2].copy_from_slice(&(value as u16).to_be_bytes());
}

/// What VXLAN packets must have in common to be written together. The host's filter sees only the first of them, so
/// this includes the VNI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Flow {
    /// The headers of IP and UDP, without lengths, id and checksums.
    headers: [u8; IPV6_BYTES + UDP_BYTES],
    udp: usize,
    vxlan: [u8; VXLAN_BYTES],
}

impl Flow {
    /// Also returns the payload of UDP. `None` for a fragment, and for anything but plain UDP.
    pub(crate) fn of(packet: &[u8]) -> Option<(Self, &[u8])> {
        let (udp, varying): (usize, &[usize]) = match *packet {
            [0x45, _, _, _, _, _, 0 | 0x40, 0, _, UDP, ..] => (IPV4_BYTES, &[2, 4, 10]),
            [0x60..0x70, _, _, _, _, _, UDP, ..] => (IPV6_BYTES, &[4]),
            _ => return None,
        };
        let (own, payload) = packet.split_at_checked(udp + UDP_BYTES)?;
        let mut flow = Self { headers: [0; _], udp, vxlan: *payload.first_chunk()? };
        flow.headers[..own.len()].copy_from_slice(own);
        varying.iter().chain(&[udp + 4, udp + UDP_CHECKSUM]).for_each(|at| put(&mut flow.headers, *at, 0));
        (get(own, udp + 4) == UDP_BYTES + payload.len()).then_some((flow, payload))
    }

    /// What precedes `length` bytes of payloads in a write. Each has `segment` bytes, except for the last.
    pub(crate) fn headers(&self, length: usize, segment: usize) -> Vec<u8> {
        let (udp, length) = (self.udp, UDP_BYTES + length);
        let mut all = [&COMPLETE, &self.headers[..udp + UDP_BYTES]].concat();
        let (virtio, headers) = all.split_at_mut(HEADER_BYTES);
        virtio[..2].copy_from_slice(&[NEEDS_CHECKSUM, GSO_UDP]);
        for (field, value) in virtio[2..].chunks_mut(2).zip([udp + UDP_BYTES, segment, udp, UDP_CHECKSUM]) {
            field.copy_from_slice(&(value as u16).to_le_bytes());
        }
        fit_ip(headers, udp + length, 0);
        put(headers, udp + 4, length);
        let sum = pseudo_header(headers, UDP, length);
        put(headers, udp + UDP_CHECKSUM, sum);
        all
    }
}

#[cfg(test)]
mod tests;
