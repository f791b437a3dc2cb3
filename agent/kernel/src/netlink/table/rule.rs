//! The expressions for each match of a rule.

use shoal_common::Vni;
use shoal_plan::nft::{Ip, Match, Protocol, RETURN_PORTS, Receiver, TAG, vni_halves};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::{
    expression::{
        ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6, Expressions, LINK_HEADER, NFT_CMP_GTE, NFT_CMP_LTE,
        NFT_META_L4PROTO, NFT_META_PROTOCOL, REG_1, REG_2, REG32_01, family, port_bytes,
    },
    number,
    set::{
        Element, IFNAME_BYTES, Set, TYPE_BITS, TYPE_ICMPV6, TYPE_IFNAME, TYPE_PORT, TYPE_PROTOCOL, bytes_of, padded,
    },
};

pub(super) const NFT_META_PRIORITY: u32 = 2;
pub(super) const NFT_META_MARK: u32 = 3;
pub(super) const NFT_META_IIFNAME: u32 = 6;
pub(super) const NFT_META_PKTTYPE: u32 = 19;
/// `linux/if_packet.h`
pub(super) const PACKET_HOST: u8 = 0;

pub(super) fn class(major: u16) -> [u8; 4] {
    (u32::from(major) << 16).to_ne_bytes()
}

impl Expressions<'_> {
    pub(super) fn matched(&mut self, matched: &Match) {
        const NFT_META_OIFNAME: u32 = 7;
        const NFT_CT_STATE: u32 = 0;
        const NFT_CT_STATUS: u32 = 2;
        const IPS_DST_NAT: u32 = 1 << 5;
        const STATE_INVALID: u32 = 1;
        const STATE_ESTABLISHED: u32 = 2;
        const STATE_RELATED: u32 = 4;
        const STATE_NEW: u32 = 8;
        const STATE_UNTRACKED: u32 = 64;
        match matched {
            Match::Of(ip) => self.of_family((*ip).into()),
            Match::From(these) => {
                let family = family(these.iter().copied());
                self.of_family(family);
                self.payload(1, family.source, family.bytes, REG_1);
                self.one_of(these);
            }
            Match::To(these) => {
                let family = family(these.iter().copied());
                self.of_family(family);
                self.payload(1, family.destination, family.bytes, REG_1);
                self.one_of(these);
            }
            Match::ToItself(these) => {
                let family = family(these.iter().copied());
                self.of_family(family);
                self.payload(1, family.source, family.bytes, REG_1);
                self.payload(1, family.destination, family.bytes, family.second);
                let twice = |ip: &IpAddr| Element { key: [bytes_of(*ip), bytes_of(*ip)].concat(), value: None };
                let set = Set {
                    key_type: family.type_ << TYPE_BITS | family.type_,
                    key_bytes: family.bytes * 2,
                    value: None,
                    elements: these.iter().map(twice).collect(),
                };
                self.lookup(set, true, None);
            }
            Match::ToOneOf(these) => {
                let family = family(these.iter().map(|to| to.ip()));
                self.of_family(family);
                self.payload(1, family.destination, family.bytes, REG_1);
                self.payload(2, 2, 2, family.second);
                let keys = these.iter().map(|to| [bytes_of(to.ip()), port_bytes(to.port())].concat());
                let set = Set {
                    key_type: family.type_ << TYPE_BITS | TYPE_PORT,
                    key_bytes: family.bytes + 4,
                    value: None,
                    elements: keys.map(|key| Element { key, value: None }).collect(),
                };
                self.lookup(set, true, None);
            }
            Match::FromNet(net) => {
                let family = family([net.addr()]);
                self.of_family(family);
                self.in_net(net, family.source, true);
            }
            Match::ToNet(net) | Match::NotToNet(net) => {
                let family = family([net.addr()]);
                self.of_family(family);
                self.in_net(net, family.destination, matches!(matched, Match::ToNet(_)));
            }
            Match::ToHere | Match::FromHere => {
                const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
                const NFTA_FIB_F_SADDR: u32 = 1;
                const NFTA_FIB_F_DADDR: u32 = 2;
                const RTN_LOCAL: u32 = 2;
                self.push("fib", |b| {
                    number(b, 1, REG_1);
                    number(b, 2, NFT_FIB_RESULT_ADDRTYPE);
                    number(b, 3, if *matched == Match::ToHere { NFTA_FIB_F_DADDR } else { NFTA_FIB_F_SADDR });
                });
                self.compare(true, &RTN_LOCAL.to_ne_bytes());
            }
            Match::Translated => self.connection(NFT_CT_STATUS, IPS_DST_NAT),
            Match::UnderWay => self.connection(NFT_CT_STATE, STATE_ESTABLISHED | STATE_RELATED),
            Match::Fresh => self.connection(NFT_CT_STATE, STATE_INVALID | STATE_NEW | STATE_UNTRACKED),
            Match::Invalid => self.connection(NFT_CT_STATE, STATE_INVALID),
            Match::Within(names) => {
                self.meta(NFT_META_IIFNAME, REG_1);
                self.meta(NFT_META_OIFNAME, REG_2);
                let twice = |name: &String| Element { key: [padded(name), padded(name)].concat(), value: None };
                let set = Set {
                    key_type: TYPE_IFNAME << TYPE_BITS | TYPE_IFNAME,
                    key_bytes: IFNAME_BYTES * 2,
                    value: None,
                    elements: names.iter().map(twice).collect(),
                };
                self.lookup(set, true, None);
            }
            Match::In(interface) => self.interface(NFT_META_IIFNAME, true, interface),
            Match::NotIn(interface) => self.interface(NFT_META_IIFNAME, false, interface),
            Match::Out(interface) => self.interface(NFT_META_OIFNAME, true, interface),
            Match::NotOut(interface) => self.interface(NFT_META_OIFNAME, false, interface),
            Match::NotOwnMac(own) => {
                self.payload(LINK_HEADER, 6, 6, REG_1);
                self.compare(false, &own.0);
            }
            Match::NotOwnV4(own) => {
                self.meta(NFT_META_PROTOCOL, REG_1);
                self.compare(true, &ETHERTYPE_IPV4);
                self.neither(1, 12, [Some(Ipv4Addr::UNSPECIFIED), *own].map(|ip| ip.map(|ip| ip.octets())));
            }
            Match::NotOwnV6(own) => {
                self.meta(NFT_META_PROTOCOL, REG_1);
                self.compare(true, &ETHERTYPE_IPV6);
                self.payload(1, 8, 16, REG_1);
                let (mask, link_local) = ([0xff, 0xc0], [0xfe, 0x80]);
                self.masked(&[&mask[..], &[0; 14]].concat());
                self.compare(false, &[&link_local[..], &[0; 14]].concat());
                self.neither(1, 8, [Some(Ipv6Addr::UNSPECIFIED), *own].map(|ip| ip.map(|ip| ip.octets())));
            }
            Match::NotOwnArpMac(own) => {
                self.payload(LINK_HEADER, 12, 2, REG_1);
                self.compare(true, &ETHERTYPE_ARP);
                self.payload(1, 8, 6, REG_1);
                self.compare(false, &own.0);
            }
            Match::NotOwnArp(own) => {
                self.payload(LINK_HEADER, 12, 2, REG_1);
                self.compare(true, &ETHERTYPE_ARP);
                self.neither(1, 14, [Some(Ipv4Addr::UNSPECIFIED), *own].map(|ip| ip.map(|ip| ip.octets())));
            }
            Match::NotOwnNeighbour(own) => {
                const ND_NEIGHBOR_ADVERT: u8 = 136;
                self.icmpv6_type();
                self.compare(true, &[ND_NEIGHBOR_ADVERT]);
                self.payload(2, 8, 2, REG_1);
                self.masked(&[0xff, 0xc0]);
                self.compare(false, &[0xfe, 0x80]);
                self.neither(2, 8, [Some(Ipv6Addr::UNSPECIFIED), *own].map(|ip| ip.map(|ip| ip.octets())));
            }
            Match::RouterAdvertisement => {
                const ND_ROUTER_ADVERT: u8 = 134;
                self.icmpv6_type();
                self.compare(true, &[ND_ROUTER_ADVERT]);
            }
            Match::Redirect => {
                const ND_REDIRECT: u8 = 137;
                self.icmpv6_type();
                self.compare(true, &[ND_REDIRECT]);
            }
            Match::FindsNeighbours => {
                const IPPROTO_ICMPV6: u8 = 58;
                const ND_NEIGHBOR_SOLICIT: u8 = 135;
                const ND_NEIGHBOR_ADVERT: u8 = 136;
                self.of_transport(IPPROTO_ICMPV6);
                self.payload(2, 0, 1, REG_1);
                let types = [ND_NEIGHBOR_SOLICIT, ND_NEIGHBOR_ADVERT];
                let elements = types.map(|t| Element { key: vec![t], value: None }).into();
                self.lookup(Set { key_type: TYPE_ICMPV6, key_bytes: 1, value: None, elements }, true, None);
            }
            Match::VxlanFrom(peers) => {
                let family = family(peers.iter().map(|(ip, _)| *ip));
                self.of_family(family);
                self.payload(1, family.source, family.bytes, REG_1);
                self.payload(2, 12, 2, family.second);
                self.payload(2, 14, 2, REG32_01 + family.bytes / 4);
                let one = |(ip, vni): &(IpAddr, Vni)| {
                    let [high, low] = vni_halves(*vni).map(port_bytes);
                    Element { key: [bytes_of(*ip), high, low].concat(), value: None }
                };
                let set = Set {
                    // The halves are declared as ports, which nft lists as numbers and can load again. An integer has no
                    // length of its own, and nft 1.0.6 crashes when it lists one.
                    key_type: (family.type_ << TYPE_BITS | TYPE_PORT) << TYPE_BITS | TYPE_PORT,
                    key_bytes: family.bytes + 8,
                    value: None,
                    elements: peers.iter().map(one).collect(),
                };
                self.lookup(set, true, None);
            }
            Match::Tag => self.tag(!TAG, TAG),
            Match::Marked(bits) => {
                self.meta(NFT_META_MARK, REG_1);
                self.masked(&bits.to_ne_bytes());
                self.compare(true, &bits.to_ne_bytes());
            }
            Match::Unmarked => {
                self.meta(NFT_META_MARK, REG_1);
                self.compare(true, &[0; 4]);
            }
            Match::Class(major) | Match::NotClass(major) => {
                self.meta(NFT_META_PRIORITY, REG_1);
                self.compare(matches!(matched, Match::Class(_)), &class(*major));
            }
            Match::FromProcess => {
                const NFT_META_SKUID: u32 = 10;
                self.meta(NFT_META_SKUID, REG_1);
                self.compare(false, &u32::MAX.to_ne_bytes());
            }
            Match::Ports(these) => self.port_among(2, these),
            Match::Answers(these) => {
                self.port_among(0, these);
                self.payload(2, 2, 2, REG_1);
                self.ordered(NFT_CMP_GTE, &RETURN_PORTS.start().to_be_bytes());
                self.ordered(NFT_CMP_LTE, &RETURN_PORTS.end().to_be_bytes());
            }
            Match::FromReturnPort => {
                self.of_transport(protocol(Protocol::Tcp));
                self.payload(2, 0, 2, REG_1);
                self.ordered(NFT_CMP_GTE, &RETURN_PORTS.start().to_be_bytes());
                self.ordered(NFT_CMP_LTE, &RETURN_PORTS.end().to_be_bytes());
            }
            Match::NotTo(receiver) => {
                const PACKET_OTHERHOST: u8 = 3;
                self.meta(NFT_META_PKTTYPE, REG_1);
                self.compare(false, &[if *receiver == Receiver::Host { PACKET_HOST } else { PACKET_OTHERHOST }]);
            }
            Match::Unreachable(Ip::V4) => {
                const ICMP_DEST_UNREACH: u8 = 3;
                self.icmp_type();
                self.compare(true, &[ICMP_DEST_UNREACH]);
            }
            Match::Unreachable(Ip::V6) => {
                const ICMPV6_DEST_UNREACH: u8 = 1;
                self.icmpv6_type();
                self.compare(true, &[ICMPV6_DEST_UNREACH]);
            }
            Match::Fragment(Ip::V4) => {
                self.meta(NFT_META_PROTOCOL, REG_1);
                self.compare(true, &ETHERTYPE_IPV4);
                self.payload(1, 6, 2, REG_1);
                self.masked(&[0x3f, 0xff]);
                self.compare(false, &[0, 0]);
            }
            Match::LastHop(ip) => {
                self.payload(1, if *ip == Ip::V4 { 8 } else { 7 }, 1, REG_1);
                self.masked(&[0xfe]);
                self.compare(true, &[0]);
            }
            Match::AllowsFragments => {
                self.payload(1, 6, 2, REG_1);
                self.masked(&[0x40, 0]);
                self.compare(true, &[0, 0]);
            }
            Match::Fragment(Ip::V6) => {
                const NEXTHDR_FRAGMENT: u8 = 44;
                self.of_family(Ip::V6.into());
                self.payload(1, 6, 1, REG_1);
                self.compare(true, &[NEXTHDR_FRAGMENT]);
            }
            Match::HasPorts => {
                self.meta(NFT_META_L4PROTO, REG_1);
                let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].map(|t| vec![protocol(t)]);
                let elements = all.map(|key| Element { key, value: None }).into();
                self.lookup(Set { key_type: TYPE_PROTOCOL, key_bytes: 1, value: None, elements }, true, None);
            }
            Match::AskedAt(net) => self.asked_at(net),
            Match::SentBy(end) => self.sent_by(*end),
            Match::Among(end, these) => self.among(*end, these),
            Match::AmongAt(end, transport, these) => self.among_at(*end, protocol(*transport), these),
            Match::Opens => {
                const SYN: u8 = 2;
                self.of_transport(protocol(Protocol::Tcp));
                self.payload(2, 13, 1, REG_1);
                self.masked(&[SYN]);
                self.compare(false, &[0]);
            }
            Match::FrameTo(mac) => {
                self.payload(LINK_HEADER, 0, 6, REG_1);
                self.compare(true, &mac.0);
            }
            Match::NotIp => {
                for known in [ETHERTYPE_IPV4, ETHERTYPE_IPV6, ETHERTYPE_ARP] {
                    self.payload(LINK_HEADER, 12, 2, REG_1);
                    self.compare(false, &known);
                }
            }
            Match::Tcp => self.of_transport(protocol(Protocol::Tcp)),
            Match::Port(transport, port) => {
                self.of_transport(protocol(*transport));
                self.payload(2, 2, 2, REG_1);
                self.compare(true, &port.to_be_bytes());
            }
        }
    }

    /// Checks whether the protocol and the port at `offset` of the transport header are among these.
    fn port_among(&mut self, offset: u32, these: &BTreeSet<(Protocol, u16)>) {
        self.meta(NFT_META_L4PROTO, REG_1);
        self.payload(2, offset, 2, REG32_01);
        let one = |(transport, port): &(Protocol, u16)| Element {
            key: [protocol_bytes(*transport), port_bytes(*port)].concat(),
            value: None,
        };
        let set = Set {
            key_type: TYPE_PROTOCOL << TYPE_BITS | TYPE_PORT,
            key_bytes: 8,
            value: None,
            elements: these.iter().map(one).collect(),
        };
        self.lookup(set, true, None);
    }
}

/// A protocol as part of a key.
pub(super) fn protocol_bytes(transport: Protocol) -> Vec<u8> {
    vec![protocol(transport), 0, 0, 0]
}

pub(super) fn protocol(transport: Protocol) -> u8 {
    match transport {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}
