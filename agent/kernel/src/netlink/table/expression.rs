//! The expressions of a rule: small programs for the register machine of nftables.

use ipnet::IpNet;
use shoal_plan::nft::{Addresses, Interface, Ip};
use std::net::IpAddr;

use super::{
    Table, nest, number, push,
    set::{
        Element, IFNAME_BYTES, Set, TYPE_IFNAME, TYPE_INTEGER, TYPE_IPV4, TYPE_IPV6, TYPE_VERDICT, Value, bytes_of,
        padded,
    },
    string,
};

pub(super) const NFPROTO_IPV4: u8 = 2;
pub(super) const NFPROTO_IPV6: u8 = 10;

/// Registers: the verdict, the first two 16-byte registers, and bytes 4 to 7 of the first one.
pub(super) const VERDICT: u32 = 0;
pub(super) const REG_1: u32 = 1;
pub(super) const REG_2: u32 = 2;
pub(super) const REG32_01: u32 = 9;

pub(super) const NFT_META_PROTOCOL: u32 = 1;
pub(super) const NFT_META_L4PROTO: u32 = 16;

const NF_NAT_RANGE_PROTO_SPECIFIED: u32 = 2;

pub(super) const NFT_CMP_LTE: u32 = 3;
pub(super) const NFT_CMP_GTE: u32 = 5;

pub(super) const LINK_HEADER: u32 = 0;
pub(super) const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
pub(super) const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
pub(super) const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];

/// A port as part of a key or value. Each part is aligned to 4 bytes.
pub(super) fn port_bytes(port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    vec![high, low, 0, 0]
}

/// What differs between IPv4 and IPv6, in the headers and in the types of `nft`.
#[derive(Clone, Copy)]
pub(super) struct Family {
    pub(super) protocol: u8,
    pub(super) bytes: u32,
    pub(super) source: u32,
    pub(super) destination: u32,
    pub(super) type_: u32,
    /// The register right after an address in the first register.
    pub(super) second: u32,
}

pub(super) fn family(addresses: impl IntoIterator<Item = IpAddr>) -> Family {
    if addresses.into_iter().next().is_some_and(|ip| ip.is_ipv6()) { Ip::V6 } else { Ip::V4 }.into()
}

impl From<Ip> for Family {
    fn from(ip: Ip) -> Self {
        match ip {
            Ip::V4 => Self {
                protocol: NFPROTO_IPV4,
                bytes: 4,
                source: 12,
                destination: 16,
                type_: TYPE_IPV4,
                second: REG32_01,
            },
            Ip::V6 => {
                Self { protocol: NFPROTO_IPV6, bytes: 16, source: 8, destination: 24, type_: TYPE_IPV6, second: REG_2 }
            }
        }
    }
}

/// The expressions of one rule, in the order in which they run.
pub(super) struct Expressions<'a> {
    pub(super) table: &'a Table<'a>,
    pub(super) sets: &'a mut u32,
    pub(super) messages: &'a mut Vec<Vec<u8>>,
    pub(super) bytes: Vec<u8>,
    /// The NFPROTO_* and IPPROTO_* that earlier expressions have already checked.
    pub(super) network: u8,
    pub(super) transport: u8,
}

impl Expressions<'_> {
    pub(super) fn push(&mut self, name: &str, fill: impl FnOnce(&mut Vec<u8>)) {
        nest(&mut self.bytes, 1, |b| {
            string(b, 1, name);
            nest(b, 2, fill);
        });
    }

    pub(super) fn meta(&mut self, key: u32, register: u32) {
        self.push("meta", |b| {
            number(b, 2, key);
            number(b, 1, register);
        });
    }

    pub(super) fn set_meta(&mut self, key: u32) {
        self.push("meta", |b| {
            number(b, 2, key);
            number(b, 3, REG_1);
        });
    }

    pub(super) fn compare(&mut self, equal: bool, value: &[u8]) {
        self.ordered(u32::from(!equal), value);
    }

    /// NFT_CMP_*
    pub(super) fn ordered(&mut self, how: u32, value: &[u8]) {
        self.push("cmp", |b| {
            number(b, 1, REG_1);
            number(b, 2, how);
            nest(b, 3, |b| push(b, 1, value));
        });
    }

    /// Loads a part of a header. `base` is the [`LINK_HEADER`], the network header (1) or the transport header (2).
    pub(super) fn payload(&mut self, base: u32, offset: u32, length: u32, register: u32) {
        self.push("payload", |b| {
            number(b, 1, register);
            number(b, 2, base);
            number(b, 3, offset);
            number(b, 4, length);
        });
    }

    /// Writes the first register into a header. `checksum` is the offset of the header's checksum, if it has one.
    pub(super) fn rewrite(&mut self, base: u32, offset: u32, length: u32, checksum: Option<u32>) {
        self.push("payload", |b| {
            number(b, 5, REG_1);
            number(b, 2, base);
            number(b, 3, offset);
            number(b, 4, length);
            // NFT_PAYLOAD_CSUM_{NONE,INET}
            number(b, 6, checksum.is_some().into());
            number(b, 7, checksum.unwrap_or(0));
            number(b, 8, 0);
        });
    }

    /// Adds 1 to the TTL or the hop limit.
    pub(super) fn add_hop(&mut self, ip: Ip) {
        let (offset, checksum) = match ip {
            Ip::V4 => (8, Some(10)),
            Ip::V6 => (7, None),
        };
        self.of_family(ip.into());
        self.payload(1, offset, 1, REG_1);
        let elements = (1..u8::MAX).map(|hops| Element { key: vec![hops], value: Some(Value::Bytes(vec![hops + 1])) });
        let set =
            Set { key_type: TYPE_INTEGER, key_bytes: 1, value: Some((TYPE_INTEGER, 1)), elements: elements.collect() };
        self.lookup(set, true, Some(REG_1));
        self.rewrite(1, offset, 1, checksum);
    }

    pub(super) fn of_family(&mut self, family: Family) {
        const NFT_META_NFPROTO: u32 = 15;
        const NFPROTO_BRIDGE: u8 = 7;
        if std::mem::replace(&mut self.network, family.protocol) == family.protocol {
            return;
        }
        if self.table.family == NFPROTO_BRIDGE {
            self.meta(NFT_META_PROTOCOL, REG_1);
            self.compare(true, if family.protocol == NFPROTO_IPV4 { &ETHERTYPE_IPV4 } else { &ETHERTYPE_IPV6 });
        } else {
            self.meta(NFT_META_NFPROTO, REG_1);
            self.compare(true, &[family.protocol]);
        }
    }

    pub(super) fn of_transport(&mut self, protocol: u8) {
        if self.transport != protocol {
            self.meta(NFT_META_L4PROTO, REG_1);
            self.compare(true, &[protocol]);
            self.transport = protocol;
        }
    }

    /// Looks the key up in a set. The rule goes on only if the key's presence equals `found`.
    pub(super) fn lookup(&mut self, set: Set, found: bool, result: Option<u32>) {
        const NFT_LOOKUP_F_INV: u32 = 1;
        *self.sets += 1;
        let id = *self.sets;
        let name = if set.value.is_some() { "__map%d" } else { "__set%d" };
        self.table.set(id, set, self.messages);
        self.push("lookup", |b| {
            number(b, 2, REG_1);
            if let Some(register) = result {
                number(b, 3, register);
            }
            string(b, 1, name);
            number(b, 4, id);
            if !found {
                number(b, 5, NFT_LOOKUP_F_INV);
            }
        });
    }

    pub(super) fn one_of(&mut self, these: &Addresses) {
        if let (1, Some(one)) = (these.len(), these.first()) {
            return self.compare(true, &bytes_of(*one));
        }
        let Family { bytes, type_, .. } = family(these.iter().copied());
        let elements = these.iter().map(|ip| Element { key: bytes_of(*ip), value: None }).collect();
        self.lookup(Set { key_type: type_, key_bytes: bytes, value: None, elements }, true, None);
    }

    pub(super) fn interface(&mut self, key: u32, equal: bool, interface: &Interface) {
        self.meta(key, REG_1);
        match interface {
            Interface::Named(name) => self.compare(equal, &padded(name)),
            Interface::Prefixed(prefix) => self.compare(equal, prefix.as_bytes()),
            Interface::OneOf(names) if names.len() == 1 => {
                names.iter().for_each(|name| self.compare(equal, &padded(name)));
            }
            Interface::OneOf(names) => {
                let elements = names.iter().map(|name| Element { key: padded(name), value: None }).collect();
                let set = Set { key_type: TYPE_IFNAME, key_bytes: IFNAME_BYTES, value: None, elements };
                self.lookup(set, equal, None);
            }
        }
    }

    /// Checks whether the address at `offset` of the network header is in the network.
    pub(super) fn in_net(&mut self, net: &IpNet, offset: u32, equal: bool) {
        let (base, mask) = (bytes_of(net.network()), bytes_of(net.netmask()));
        if net.prefix_len().is_multiple_of(8) {
            // Compare only the bytes that the prefix covers.
            let length = usize::from(net.prefix_len() / 8);
            self.payload(1, offset, u32::from(net.prefix_len() / 8), REG_1);
            return self.compare(equal, &base[..length]);
        }
        self.payload(1, offset, u32::try_from(base.len()).unwrap_or(u32::MAX), REG_1);
        self.masked(&mask);
        self.compare(equal, &base);
    }

    pub(super) fn icmp_type(&mut self) {
        const IPPROTO_ICMP: u8 = 1;
        self.message_type(ETHERTYPE_IPV4, IPPROTO_ICMP);
    }

    pub(super) fn icmpv6_type(&mut self) {
        const IPPROTO_ICMPV6: u8 = 58;
        self.message_type(ETHERTYPE_IPV6, IPPROTO_ICMPV6);
    }

    fn message_type(&mut self, ethertype: [u8; 2], protocol: u8) {
        self.payload(LINK_HEADER, 12, 2, REG_1);
        self.compare(true, &ethertype);
        self.of_transport(protocol);
        self.payload(2, 0, 1, REG_1);
    }

    /// Checks that the field at `offset` of a header is none of these.
    pub(super) fn neither<const N: usize>(&mut self, base: u32, offset: u32, these: [Option<[u8; N]>; 2]) {
        for one in these.into_iter().flatten() {
            self.payload(base, offset, N as u32, REG_1);
            self.compare(false, &one);
        }
    }

    pub(super) fn masked(&mut self, mask: &[u8]) {
        self.mixed(mask, &vec![0; mask.len()]);
    }

    /// Keeps the `mask` bits of the first register, then flips the `turned` bits.
    pub(super) fn mixed(&mut self, mask: &[u8], turned: &[u8]) {
        self.push("bitwise", |b| {
            number(b, 1, REG_1);
            number(b, 2, REG_1);
            number(b, 3, u32::try_from(mask.len()).unwrap_or(u32::MAX));
            nest(b, 4, |b| push(b, 1, mask));
            nest(b, 5, |b| push(b, 1, turned));
        });
    }

    pub(super) fn connection(&mut self, key: u32, bits: u32) {
        self.push("ct", |b| {
            number(b, 2, key);
            number(b, 1, REG_1);
        });
        self.masked(&bits.to_ne_bytes());
        self.compare(false, &[0; 4]);
    }

    pub(super) fn immediate(&mut self, register: u32, fill: impl FnOnce(&mut Vec<u8>)) {
        self.push("immediate", |b| {
            number(b, 1, register);
            nest(b, 2, fill);
        });
    }

    /// Translates to the address in the first register, and to the port in the given register.
    pub(super) fn translate(&mut self, family: Family, port: Option<u32>) {
        self.push("nat", |b| {
            number(b, 1, 1);
            number(b, 2, family.protocol.into());
            number(b, 3, REG_1);
            if let Some(port) = port {
                number(b, 5, port);
                number(b, 7, NF_NAT_RANGE_PROTO_SPECIFIED);
            }
        });
    }

    /// Translates the source port to one in the range given by these registers.
    pub(super) fn renumber(&mut self, first: u32, last: u32) {
        const NFPROTO_INET: u32 = 1;
        self.push("nat", |b| {
            number(b, 1, 0);
            number(b, 2, NFPROTO_INET);
            number(b, 5, first);
            number(b, 6, last);
            number(b, 7, NF_NAT_RANGE_PROTO_SPECIFIED);
        });
    }

    pub(super) fn reject(&mut self, kind: u32, code: u8) {
        self.push("reject", |b| {
            number(b, 1, kind);
            push(b, 2, &[code]);
        });
    }

    /// A random number below `end`.
    fn random(&mut self, end: usize) {
        const NFT_NG_RANDOM: u32 = 1;
        self.push("numgen", |b| {
            number(b, 1, REG_1);
            number(b, 2, u32::try_from(end).unwrap_or(u32::MAX));
            number(b, 3, NFT_NG_RANDOM);
            number(b, 4, 0);
        });
    }

    /// Continues at random in one of these chains, each with its share.
    pub(super) fn goto_one_of(&mut self, shares: &[(String, usize)]) {
        const NFT_BYTEORDER_HTON: u32 = 1;
        // Ranges are compared byte by byte.
        let key = |number: usize| u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        let (mut elements, mut end) = (Vec::new(), 0);
        for (chain, share) in shares {
            elements.push(Element { key: key(end), value: Some(Value::Goto(chain.clone())) });
            end += share;
        }
        elements.push(Element { key: key(end), value: Some(Value::End) });
        self.random(end);
        self.push("byteorder", |b| {
            number(b, 1, REG_1);
            number(b, 2, REG_1);
            number(b, 3, NFT_BYTEORDER_HTON);
            number(b, 4, 4);
            number(b, 5, 4);
        });
        let set = Set { key_type: TYPE_INTEGER, key_bytes: 4, value: Some((TYPE_VERDICT, 0)), elements };
        self.lookup(set, true, Some(VERDICT));
    }

    /// Chooses one of these values at random. All have this type and length.
    pub(super) fn choose(&mut self, value_type: u32, value_bytes: u32, these: Vec<Vec<u8>>) {
        self.random(these.len());
        let nth =
            |(n, value): (u32, Vec<u8>)| Element { key: n.to_ne_bytes().to_vec(), value: Some(Value::Bytes(value)) };
        let set = Set {
            key_type: TYPE_INTEGER,
            key_bytes: 4,
            value: Some((value_type, value_bytes)),
            elements: (0..).zip(these).map(nth).collect(),
        };
        self.lookup(set, true, Some(REG_1));
    }
}
