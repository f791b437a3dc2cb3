//! The expressions for each action of a rule.

use shoal_plan::nft::{Action, DROPS_BYTES, DROPS_GROUP, End, IDLE_POLICY, Map, Protocol, RETURN_PORTS, TAG};
use std::net::SocketAddr;

use super::{
    NF_ACCEPT,
    expression::{
        ETHERTYPE_IPV4, Expressions, Family, LINK_HEADER, NFPROTO_IPV4, NFPROTO_IPV6, NFT_META_L4PROTO,
        NFT_META_PROTOCOL, REG_1, REG_2, REG32_01, VERDICT, family, port_bytes,
    },
    number, push,
    rule::{
        NFT_META_IIFNAME, NFT_META_MARK, NFT_META_PKTTYPE, NFT_META_PRIORITY, PACKET_HOST, class, protocol,
        protocol_bytes,
    },
    set::{Element, NFT_GOTO, Set, TYPE_BITS, TYPE_PORT, TYPE_PROTOCOL, Value, bytes_of, verdict},
    string,
};

use crate::netlink::reentry::LOOPBACK_IFINDEX;

const NF_DROP: i32 = 0;

impl Expressions<'_> {
    /// Changes the packet's mark: keeps the `keep` bits and sets the `set` bits.
    pub(super) fn tag(&mut self, keep: u32, set: u32) {
        self.meta(NFT_META_MARK, REG_1);
        self.mixed(&keep.to_ne_bytes(), &set.to_ne_bytes());
        self.set_meta(NFT_META_MARK);
    }

    pub(super) fn action(&mut self, action: &Action) {
        match action {
            Action::Tag => self.tag(!TAG, TAG),
            Action::KeepIdle => {
                const NFT_OBJECT_CT_TIMEOUT: u32 = 7;
                self.push("objref", |b| {
                    number(b, 1, NFT_OBJECT_CT_TIMEOUT);
                    string(b, 2, IDLE_POLICY);
                });
            }
            Action::AddHop(ip) => self.add_hop(*ip),
            Action::Accept => self.immediate(VERDICT, |b| verdict(b, NF_ACCEPT, None)),
            Action::Drop | Action::DropAndLog => {
                self.push("counter", |b| {
                    push(b, 1, &0u64.to_be_bytes());
                    push(b, 2, &0u64.to_be_bytes());
                });
                if *action == Action::DropAndLog {
                    self.push("log", |b| {
                        push(b, 1, &DROPS_GROUP.to_be_bytes());
                        number(b, 3, DROPS_BYTES);
                    });
                }
                self.immediate(VERDICT, |b| verdict(b, NF_DROP, None));
            }
            Action::Masquerade => self.push("masq", |_| {}),
            Action::MarkByPort => {
                self.immediate(REG_1, |b| push(b, 1, &RETURN_PORTS.start().to_be_bytes()));
                self.immediate(REG_2, |b| push(b, 1, &RETURN_PORTS.end().to_be_bytes()));
                self.renumber(REG_1, REG_2);
            }
            Action::TakeIn(bridge) => {
                self.immediate(REG_1, |b| push(b, 1, &bridge.0));
                self.rewrite(LINK_HEADER, 0, 6, None);
                self.immediate(REG_1, |b| push(b, 1, &[PACKET_HOST]));
                self.set_meta(NFT_META_PKTTYPE);
            }
            Action::Reset => self.reject(1, 0),
            Action::Reject => {
                // Port unreachable: for ICMP, for ICMPv6, or for whichever the packet is.
                let (kind, code) = match self.network {
                    NFPROTO_IPV4 => (0, 3),
                    NFPROTO_IPV6 => (0, 4),
                    _ => (2, 1),
                };
                self.reject(kind, code);
            }
            Action::TranslateToOneOf(these) => {
                let family = family(these.iter().copied());
                if let (1, Some(one)) = (these.len(), these.first()) {
                    self.immediate(REG_1, |b| push(b, 1, &bytes_of(*one)));
                } else {
                    self.choose(family.type_, family.bytes, these.iter().map(|ip| bytes_of(*ip)).collect());
                }
                self.translate(family, None);
            }
            Action::TranslateToEither(these) => {
                let family = family(these.iter().map(SocketAddr::ip));
                let all = these.iter().map(|to| [bytes_of(to.ip()), port_bytes(to.port())].concat()).collect();
                self.choose(family.type_ << TYPE_BITS | TYPE_PORT, family.bytes + 4, all);
                self.translate(family, Some(family.second));
            }
            Action::TranslateTo(ip, port) => {
                self.immediate(REG_1, |b| push(b, 1, &bytes_of(*ip)));
                self.immediate(REG_2, |b| push(b, 1, &port.to_be_bytes()));
                self.translate(family([*ip]), Some(REG_2));
            }
            Action::TranslateByPort(ports) => {
                let family = family(ports.values().next().map(SocketAddr::ip));
                self.meta(NFT_META_L4PROTO, REG_1);
                self.payload(2, 2, 2, REG32_01);
                let one = |((transport, port), to): (&(Protocol, u16), &SocketAddr)| Element {
                    key: [protocol_bytes(*transport), port_bytes(*port)].concat(),
                    value: Some(Value::Bytes([bytes_of(to.ip()), port_bytes(to.port())].concat())),
                };
                let set = Set {
                    key_type: TYPE_PROTOCOL << TYPE_BITS | TYPE_PORT,
                    key_bytes: 8,
                    value: Some((family.type_ << TYPE_BITS | TYPE_PORT, family.bytes + 4)),
                    elements: ports.iter().map(one).collect(),
                };
                self.lookup(set, true, Some(REG_1));
                self.translate(family, Some(family.second));
            }
            Action::GotoBy(map) => {
                match *map {
                    Map::Links => self.meta(NFT_META_IIFNAME, REG_1),
                    Map::Vips(ip) => {
                        let family = Family::from(ip);
                        self.of_family(family);
                        self.payload(1, family.destination, family.bytes, REG_1);
                    }
                }
                self.push("lookup", |b| {
                    number(b, 2, REG_1);
                    number(b, 3, VERDICT);
                    string(b, 1, map.name());
                });
            }
            Action::Goto(chain) => self.immediate(VERDICT, |b| verdict(b, NFT_GOTO, Some(chain))),
            Action::GotoFor(end, chains) => self.goto_for(*end, chains),
            Action::Classify(major) => {
                self.immediate(REG_1, |b| push(b, 1, &class(*major)));
                self.set_meta(NFT_META_PRIORITY);
            }
            Action::Mark(bits) => self.tag(!bits, *bits),
            Action::Unmark(bits) => self.tag(!bits, 0),
            Action::SetMark(mark) => {
                self.immediate(REG_1, |b| push(b, 1, &mark.to_ne_bytes()));
                self.set_meta(NFT_META_MARK);
            }
            Action::Copy(to) => {
                self.immediate(REG_1, |b| push(b, 1, &bytes_of(*to)));
                self.push("dup", |b| number(b, 1, REG_1));
            }
            Action::AllowFragments => {
                self.meta(NFT_META_PROTOCOL, REG_1);
                self.compare(true, &ETHERTYPE_IPV4);
                self.payload(1, 6, 2, REG_1);
                self.masked(&[0xbf, 0xff]);
                self.rewrite(1, 6, 2, Some(10));
            }
            Action::ToLoopback => {
                self.immediate(REG_1, |b| push(b, 1, &LOOPBACK_IFINDEX.to_ne_bytes()));
                self.push("fwd", |b| number(b, 1, REG_1));
            }
            Action::ClampSegments(bytes) => {
                const TCPOPT_MSS: u8 = 2;
                const NFT_EXTHDR_OP_TCPOPT: u32 = 1;
                self.immediate(REG_1, |b| push(b, 1, &bytes.to_be_bytes()));
                self.push("exthdr", |b| {
                    number(b, 7, REG_1);
                    push(b, 2, &[TCPOPT_MSS]);
                    number(b, 3, 2);
                    number(b, 4, 2);
                    number(b, 6, NFT_EXTHDR_OP_TCPOPT);
                });
            }
            Action::TranslateSource(ip) => {
                self.immediate(REG_1, |b| push(b, 1, &bytes_of(*ip)));
                self.push("nat", |b| {
                    number(b, 1, 0);
                    number(b, 2, family([*ip]).protocol.into());
                    number(b, 3, REG_1);
                });
            }
            Action::ReturnToIngress(ip) => {
                let family = Family::from(*ip);
                self.of_family(family);
                self.payload(1, family.source + family.bytes - 4, 4, REG_1);
                self.masked(&shoal_plan::mesh::INGRESS_BITS.to_be_bytes());
                self.rewrite(LINK_HEADER, 2, 4, None);
            }
            Action::Untrack => self.push("notrack", |_| {}),
            Action::ReplacePort { sender, transport, old, new } => {
                let offset = if *sender == End::Client { 2 } else { 0 };
                let checksum = if *transport == Protocol::Tcp { 16 } else { 6 };
                self.of_transport(protocol(*transport));
                self.payload(2, offset, 2, REG_1);
                self.compare(true, &old.to_be_bytes());
                self.immediate(REG_1, |b| push(b, 1, &new.to_be_bytes()));
                self.rewrite(2, offset, 2, Some(checksum));
            }
            Action::GotoOneOf(shares) => self.goto_one_of(shares),
        }
    }
}
