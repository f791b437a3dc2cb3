//! The nftables expressions that test the client or the server of a packet's tracked connection.

use ipnet::IpNet;
use shoal_plan::nft::{End, Ip};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    expression::{Expressions, Family, REG_1, VERDICT, port_bytes},
    number, push,
    set::{Element, Set, TYPE_BITS, TYPE_PORT, TYPE_VERDICT, Value, bytes_of},
};

const NFT_CT_DIRECTION: u32 = 1;
const NFT_CT_PROTOCOL: u32 = 10;
const NFT_CT_PROTO_SRC: u32 = 11;
const NFT_CT_SRC_IP: u32 = 19;
const NFT_CT_DST_IP: u32 = 20;
const NFT_CT_SRC_IP6: u32 = 21;
const NFT_CT_DST_IP6: u32 = 22;

/// The direction (`IP_CT_DIR_*`) in which this end sends.
fn direction(end: End) -> u8 {
    (end == End::Server).into()
}

impl Expressions<'_> {
    /// Loads a key of the tracked connection. The rule ends here if the packet is untracked, or of the other address
    /// family.
    fn tracked(&mut self, key: u32, sent_by: Option<End>, register: u32) {
        self.push("ct", |b| {
            number(b, 2, key);
            number(b, 1, register);
            if let Some(end) = sent_by {
                push(b, 3, &[direction(end)]);
            }
        });
    }

    /// Loads the client's or the server's address, masked to the prefix length of `like`.
    fn subnet(&mut self, end: End, like: IpNet) -> Family {
        self.tracked(if like.addr().is_ipv4() { NFT_CT_SRC_IP } else { NFT_CT_SRC_IP6 }, Some(end), REG_1);
        if like.prefix_len() < like.max_prefix_len() {
            self.masked(&bytes_of(like.netmask()));
        }
        Ip::of(like.addr()).into()
    }

    pub(super) fn sent_by(&mut self, end: End) {
        self.tracked(NFT_CT_DIRECTION, None, REG_1);
        self.compare(true, &[direction(end)]);
    }

    pub(super) fn asked_at(&mut self, net: &IpNet) {
        self.tracked(if net.addr().is_ipv4() { NFT_CT_DST_IP } else { NFT_CT_DST_IP6 }, Some(End::Client), REG_1);
        self.masked(&bytes_of(net.netmask()));
        self.compare(true, &bytes_of(net.network()));
    }

    pub(super) fn among(&mut self, end: End, these: &BTreeSet<IpNet>) {
        let Some(first) = these.first() else { return };
        self.subnet(end, *first);
        self.one_of(&these.iter().map(IpNet::addr).collect());
    }

    /// Matches one end's subnet and the server's port. Tests the connection's protocol, so its ICMP errors match too.
    pub(super) fn among_at(&mut self, end: End, protocol: u8, these: &BTreeSet<(IpNet, u16)>) {
        let Some((first, _)) = these.first() else { return };
        self.tracked(NFT_CT_PROTOCOL, None, REG_1);
        self.compare(true, &[protocol]);
        let family = self.subnet(end, *first);
        self.tracked(NFT_CT_PROTO_SRC, Some(End::Server), family.second);
        let one = |(net, port): &(IpNet, u16)| Element {
            key: [bytes_of(net.addr()), port_bytes(*port)].concat(),
            value: None,
        };
        let (key_type, key_bytes) = (family.type_ << TYPE_BITS | TYPE_PORT, family.bytes + 4);
        self.lookup(Set { key_type, key_bytes, value: None, elements: these.iter().map(one).collect() }, true, None);
    }

    pub(super) fn goto_for(&mut self, end: End, chains: &BTreeMap<IpAddr, String>) {
        let Some(first) = chains.keys().next() else { return };
        let Family { type_: key_type, bytes: key_bytes, .. } = self.subnet(end, (*first).into());
        let one =
            |(ip, chain): (&IpAddr, &String)| Element { key: bytes_of(*ip), value: Some(Value::Goto(chain.clone())) };
        let set =
            Set { key_type, key_bytes, value: Some((TYPE_VERDICT, 0)), elements: chains.iter().map(one).collect() };
        self.lookup(set, true, Some(VERDICT));
    }
}
