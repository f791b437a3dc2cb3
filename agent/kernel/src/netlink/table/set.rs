//! Sets and maps: anonymous ones, filled in the transaction that creates them, and named maps that lead to chains.

use shoal_plan::nft::{Ip, Key, Map};
use std::net::IpAddr;

use super::{super::attr::NESTED, NEW_ELEMENTS, NEW_SET, NLM_F_CREATE, Table, nest, number, push, string, userdata};

/// IFNAMSIZ.
pub(super) const IFNAME_BYTES: u32 = 16;

pub(super) const NFT_GOTO: i32 = -4;

pub(super) const SET_ANONYMOUS: u32 = 1;
pub(super) const SET_CONSTANT: u32 = 2;
pub(super) const SET_INTERVAL: u32 = 4;
pub(super) const SET_MAP: u32 = 8;
/// The numbers that `nft` uses for data types. It needs them to print a set.
pub(super) const TYPE_INTEGER: u32 = 4;
pub(super) const TYPE_IPV4: u32 = 7;
pub(super) const TYPE_IPV6: u32 = 8;
pub(super) const TYPE_ICMPV6: u32 = 29;
pub(super) const TYPE_PROTOCOL: u32 = 12;
pub(super) const TYPE_PORT: u32 = 13;
pub(super) const TYPE_IFNAME: u32 = 41;
pub(super) const TYPE_BITS: u32 = 6;
pub(super) const TYPE_VERDICT: u32 = 0xffff_ff00;

/// Elements per message, in bytes. They are all in one attribute, whose length field has 16 bits.
pub(super) const ELEMENTS_BYTES: usize = 32 << 10;

/// An anonymous set or map.
pub(super) struct Set {
    pub(super) key_type: u32,
    pub(super) key_bytes: u32,
    /// For a map, the type and length of its values.
    pub(super) value: Option<(u32, u32)>,
    pub(super) elements: Vec<Element>,
}

pub(super) struct Element {
    pub(super) key: Vec<u8>,
    pub(super) value: Option<Value>,
}

pub(super) enum Value {
    Bytes(Vec<u8>),
    Goto(String),
    /// Marks the end of the last range in a set of ranges. Every other range ends where the next one begins.
    End,
}

impl Table<'_> {
    pub(super) fn set(&self, id: u32, set: Set, messages: &mut Vec<Vec<u8>>) {
        let (name, is_map) = if set.value.is_some() { ("__map%d", SET_MAP) } else { ("__set%d", 0) };
        messages.push(self.message(NEW_SET, NLM_F_CREATE, |b| {
            string(b, 2, name);
            let has_ranges = set.elements.iter().any(|element| matches!(element.value, Some(Value::End)));
            number(b, 3, SET_ANONYMOUS | SET_CONSTANT | is_map | if has_ranges { SET_INTERVAL } else { 0 });
            number(b, 4, set.key_type);
            number(b, 5, set.key_bytes);
            if let Some((value_type, length)) = set.value {
                number(b, 6, value_type);
                number(b, 7, length);
            }
            number(b, 10, id);
            nest(b, 9, |b| number(b, 1, u32::try_from(set.elements.len()).unwrap_or(u32::MAX)));
            // NFTNL_UDATA_SET_{KEYBYTEORDER,DATABYTEORDER}: numbers are in host byte order, addresses in network byte
            // order.
            let in_hosts = [TYPE_INTEGER, TYPE_IFNAME].contains(&set.key_type);
            let order = |key: bool| if key && in_hosts { 1u32 } else { 2 };
            let mut user = userdata(0, &order(true).to_ne_bytes());
            if set.value.is_some() {
                user.extend(userdata(1, &order(false).to_ne_bytes()));
            }
            push(b, 13, &user);
        }));
        let mut elements = Vec::new();
        for element in set.elements {
            nest(&mut elements, 1, |b| element.fill(b));
            if elements.len() >= ELEMENTS_BYTES {
                messages.push(self.elements(name, id, &std::mem::take(&mut elements)));
            }
        }
        if !elements.is_empty() {
            messages.push(self.elements(name, id, &elements));
        }
    }

    /// A named map, still empty.
    pub(super) fn map(&self, map: Map, id: u32) -> Vec<u8> {
        // The name of a link is in host byte order (1), an address and a verdict are not (2).
        let (key_type, key_bytes, order) = match map {
            Map::Links => (TYPE_IFNAME, IFNAME_BYTES, 1u32),
            Map::Vips(Ip::V4) => (TYPE_IPV4, 4, 2),
            Map::Vips(Ip::V6) => (TYPE_IPV6, 16, 2),
        };
        self.message(NEW_SET, NLM_F_CREATE, |b| {
            string(b, 2, map.name());
            number(b, 3, SET_MAP);
            number(b, 4, key_type);
            number(b, 5, key_bytes);
            number(b, 6, TYPE_VERDICT);
            number(b, 7, 0);
            number(b, 10, id);
            push(b, 13, &[userdata(0, &order.to_ne_bytes()), userdata(1, &2u32.to_ne_bytes())].concat());
        })
    }

    /// Adds a key and its chain to their map, or deletes the key.
    pub(super) fn element(&self, kind: u16, key: &Key, chain: Option<&str>) -> Vec<u8> {
        let bytes = match key {
            Key::Link(link) => padded(link),
            Key::Vip(ip) => bytes_of(*ip),
        };
        let element = Element { key: bytes, value: chain.map(|chain| Value::Goto(chain.to_owned())) };
        self.message(kind, if kind == NEW_ELEMENTS { NLM_F_CREATE } else { 0 }, |b| {
            string(b, 2, key.map().name());
            nest(b, 3, |b| nest(b, 1, |b| element.fill(b)));
        })
    }

    fn elements(&self, name: &str, id: u32, elements: &[u8]) -> Vec<u8> {
        self.message(NEW_ELEMENTS, NLM_F_CREATE, |b| {
            string(b, 2, name);
            number(b, 4, id);
            push(b, 3 | NESTED, elements);
        })
    }
}

impl Element {
    fn fill(&self, bytes: &mut Vec<u8>) {
        nest(bytes, 1, |b| push(b, 1, &self.key));
        match &self.value {
            None => {}
            Some(Value::Bytes(value)) => nest(bytes, 2, |b| push(b, 1, value)),
            Some(Value::Goto(chain)) => nest(bytes, 2, |b| verdict(b, NFT_GOTO, Some(chain))),
            Some(Value::End) => {
                const NFT_SET_ELEM_INTERVAL_END: u32 = 1;
                number(bytes, 3, NFT_SET_ELEM_INTERVAL_END);
            }
        }
    }
}

pub(super) fn verdict(bytes: &mut Vec<u8>, code: i32, chain: Option<&str>) {
    nest(bytes, 2, |b| {
        push(b, 1, &code.to_be_bytes());
        if let Some(chain) = chain {
            string(b, 2, chain);
        }
    });
}

pub(super) fn bytes_of(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

pub(super) fn padded(name: &str) -> Vec<u8> {
    let mut padded = name.as_bytes().to_vec();
    padded.resize(IFNAME_BYTES as usize, 0);
    padded
}
