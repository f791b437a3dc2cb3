//! The Ethernet frames that ask for an address and announce it: ARP (RFC 5227) and neighbour discovery (RFC 4861). Pure.

use shoal_common::MacAddr;
use socket2::SockFilter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Enough for a neighbour advertisement with its first option.
pub const READ_BYTES: usize = 86;

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The flag that replaces what a neighbour has cached.
const OVERRIDE: u8 = 0x20;
/// The option with the target's MAC address, and its length in units of 8 bytes.
const TARGET_MAC: [u8; 2] = [2, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Offsets in a frame.
const NEXT_HEADER_AT: u8 = 20;
const ICMPV6_AT: u8 = 54;

pub fn ether_type(ip: IpAddr) -> u16 {
    if ip.is_ipv4() { ARP } else { IPV6 }
}

/// A classic BPF program that passes ARP and neighbour advertisements. All other IPv6 of the link stays in the kernel.
pub fn filter() -> [SockFilter; 8] {
    // BPF_LD|BPF_H|BPF_ABS, BPF_LD|BPF_B|BPF_ABS, BPF_JMP|BPF_JEQ|BPF_K and BPF_RET|BPF_K of linux/bpf_common.h.
    let [load_two, load_one, equals, done] = [0x28, 0x30, 0x15, 0x06];
    [
        SockFilter::new(load_two, 0, 0, 12),
        SockFilter::new(equals, 4, 0, ARP.into()),
        SockFilter::new(load_one, 0, 0, NEXT_HEADER_AT.into()),
        SockFilter::new(equals, 0, 3, ICMPV6.into()),
        SockFilter::new(load_one, 0, 0, ICMPV6_AT.into()),
        SockFilter::new(equals, 0, 1, ADVERTISEMENT.into()),
        SockFilter::new(done, 0, 0, u32::MAX),
        SockFilter::new(done, 0, 0, 0),
    ]
}

/// A frame that asks who has the address. It has no source address, so it changes no neighbour's cache.
pub fn probe(own: MacAddr, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp(own, Ipv4Addr::UNSPECIFIED, ip),
        IpAddr::V6(ip) => {
            let solicited = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits() | (ip.to_bits() & 0xff_ffff);
            let message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &ip.octets()].concat();
            icmpv6(own, Ipv6Addr::UNSPECIFIED, solicited.into(), message)
        }
    }
}

/// Tells all neighbours that the address is at `own`.
pub fn announcement(own: MacAddr, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp(own, ip, ip),
        IpAddr::V6(ip) => {
            let message =
                [&[ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0][..], &ip.octets(), &TARGET_MAC, &own.0].concat();
            icmpv6(own, ip, ALL_NODES, message)
        }
    }
}

/// The address that the sender of a frame announces as its own, and the sender's MAC address.
pub fn announced(frame: &[u8]) -> Option<(IpAddr, MacAddr)> {
    fn at<const N: usize>(frame: &[u8], offset: usize) -> Option<[u8; N]> {
        frame.get(offset..)?.first_chunk().copied()
    }
    let icmp = usize::from(ICMPV6_AT);
    match u16::from_be_bytes(at(frame, 12)?) {
        ARP if at(frame, 14)? == ARP_HEADER => Some((at::<4>(frame, 28)?.into(), MacAddr(at(frame, 22)?))),
        IPV6 if at(frame, NEXT_HEADER_AT.into())? == [ICMPV6] && at(frame, icmp)? == [ADVERTISEMENT] => {
            let mac = if at(frame, icmp + 24) == Some(TARGET_MAC) { icmp + 26 } else { 6 };
            Some((at::<16>(frame, icmp + 8)?.into(), MacAddr(at(frame, mac)?)))
        }
        _ => None,
    }
}

/// Whether this is an ARP reply to one machine's request that was no probe. A router with proxy ARP answers an
/// announcement up to a second late, when the next holder of the address may be probing.
pub fn answers_another_question(frame: &[u8]) -> bool {
    let is_reply = frame.get(12..14) == Some(&ARP.to_be_bytes()) && frame.get(20..22) == Some(&[0, 2]);
    is_reply && frame[0] & 1 == 0 && frame.get(38..42) != Some(&[0; 4])
}

fn arp(own: MacAddr, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &own.0, &ARP.to_be_bytes()].concat();
    [&ethernet[..], &ARP_HEADER, &ARP_REQUEST, &own.0, &sender.octets(), &[0; 6], &target.octets()].concat()
}

/// Builds an ICMPv6 frame to the multicast address `group`. `message` has an even length below 256, and no checksum
/// yet.
fn icmpv6(own: MacAddr, from: Ipv6Addr, group: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let length = u8::try_from(message.len()).expect("a message of neighbour discovery is short");
    let (from, group) = (from.octets(), group.octets());
    let summed = [&from[..], &group, &[0, length, 0, ICMPV6], &message].concat();
    let add = |sum: u16, word: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    };
    message[2..4].copy_from_slice(&(!summed.as_chunks().0.iter().fold(0, add)).to_be_bytes());
    let ethernet = [&[0x33, 0x33][..], &group[12..], &own.0, &IPV6.to_be_bytes()].concat();
    // Neighbours accept only the hop limit 255.
    [&ethernet[..], &[0x60, 0, 0, 0, 0, length, ICMPV6, 255], &from, &group, &message].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_names_its_address_and_neither_a_probe_nor_a_part_of_a_frame_does() {
        let own = MacAddr([2, 0, 0, 0, 0, 7]);
        for ip in ["192.0.2.50", "2001:db8::50"].map(|ip| ip.parse().unwrap()) {
            let frame = announcement(own, ip);
            assert!(frame.len() <= READ_BYTES);
            assert_eq!(announced(&frame), Some((ip, own)));
            assert_ne!(announced(&probe(own, ip)).map(|(announced, _)| announced), Some(ip));
            for length in 0..frame.len() {
                assert!(announced(&frame[..length]).is_none_or(|election| election == (ip, own)));
            }
        }
    }
}
