//! Turns the matches of `iptables` that have no form in nftables into tests (`linux/netfilter/xt_*.h`).

use shoal_plan::firewall::{Field, Test};

use super::number;
use crate::netlink::attr::attribute;

/// Decodes the expression `match`. Returns `None` for an unknown one.
pub(super) fn tests(data: &[u8]) -> Option<Vec<Test>> {
    // NFTA_MATCH_{NAME,REV,INFO}
    let info = attribute(data, 3)?;
    match (attribute(data, 1)?, number(data, 2)?) {
        (b"addrtype\0", 1) => addrtype(info).map(|test| vec![test]),
        (b"conntrack\0", 3) => conntrack(info),
        (b"multiport\0", 1) => multiport(info).map(|test| vec![test]),
        // A packet without a socket matches if each test is negated: `match` equals `invert`.
        (b"owner\0", 1) => Some(Vec::from_iter((info.get(16)? != info.get(17)?).then(Test::never))),
        (b"rt\0", 0) => Some(vec![Test::never()]),
        (b"tcp\0", 0) => ports(info, *info.get(11)?, info.get(8..10)? != [0, 0]),
        (b"udp\0", 0) => ports(info, *info.get(8)?, false),
        _ => None,
    }
}

fn word(info: &[u8], at: usize) -> Option<u16> {
    info.get(at..)?.first_chunk().copied().map(u16::from_ne_bytes)
}

/// `struct xt_addrtype_info_v1`, if it tests only the destination. The answer is right for an address of this host.
fn addrtype(info: &[u8]) -> Option<Test> {
    const XT_ADDRTYPE_LOCAL: u16 = 1 << 2;
    const XT_ADDRTYPE_INVERT_DEST: u32 = 2;
    let flags = u32::from_ne_bytes(*info.get(4..)?.first_chunk()?);
    let has_local = word(info, 2)? & XT_ADDRTYPE_LOCAL != 0;
    let is_plain = word(info, 0)? == 0 && flags & !XT_ADDRTYPE_INVERT_DEST == 0;
    is_plain.then(|| Test::is_local(has_local == (flags == XT_ADDRTYPE_INVERT_DEST)))
}

/// `-m conntrack` or `-m state`, as far as it tests the connection's state and its original port.
fn conntrack(info: &[u8]) -> Option<Vec<Test>> {
    /// Offsets in `struct xt_conntrack_mtinfo3`.
    const ORIGDST_PORT: usize = 140;
    const MATCH_FLAGS: usize = 146;
    const INVERT_FLAGS: usize = 148;
    const STATE_MASK: usize = 150;
    const ORIGDST_PORT_HIGH: usize = 156;
    const XT_CONNTRACK_STATE: u16 = 1;
    const XT_CONNTRACK_ORIGDST_PORT: u16 = 1 << 9;
    const XT_CONNTRACK_STATE_ALIAS: u16 = 1 << 13;
    let (flags, inverted) = (word(info, MATCH_FLAGS)?, word(info, INVERT_FLAGS)?);
    let state = Test::has_state(word(info, STATE_MASK)?, inverted & XT_CONNTRACK_STATE != 0);
    let range = [word(info, ORIGDST_PORT)?, word(info, ORIGDST_PORT_HIGH)?];
    let port = Test::of_ports(Field::AskedPort, [range], inverted & XT_CONNTRACK_ORIGDST_PORT != 0);
    let known = XT_CONNTRACK_STATE | XT_CONNTRACK_STATE_ALIAS | XT_CONNTRACK_ORIGDST_PORT;
    let tests = [(XT_CONNTRACK_STATE, state), (XT_CONNTRACK_ORIGDST_PORT, port), (!known, Test::Unknown)];
    Some(tests.into_iter().filter(|(bits, _)| flags & bits != 0).map(|(_, test)| test).collect())
}

/// `struct xt_multiport_v1`, if it tests the destination port.
fn multiport(info: &[u8]) -> Option<Test> {
    const XT_MULTIPORT_DESTINATION: u8 = 1;
    const PORTS: usize = 2;
    const BEGINS_RANGE: usize = 32;
    const INVERT: usize = 47;
    let [XT_MULTIPORT_DESTINATION, count] = *info.first_chunk()? else { return None };
    let (mut each, mut ranges) = (0..usize::from(count), Vec::new());
    while let Some(first) = each.next() {
        let last = if *info.get(BEGINS_RANGE + first)? == 0 { first } else { each.next()? };
        ranges.push([word(info, PORTS + 2 * first)?, word(info, PORTS + 2 * last)?]);
    }
    Some(Test::of_ports(Field::DestinationPort, ranges, *info.get(INVERT)? != 0))
}

/// The ranges of source and destination ports, with which `struct xt_tcp` and `struct xt_udp` begin.
fn ports(info: &[u8], inverted: u8, tests_more: bool) -> Option<Vec<Test>> {
    const INVERT_DESTINATION: u8 = 2;
    let is_unknown = tests_more || [word(info, 0)?, word(info, 2)?] != [0, u16::MAX];
    let port =
        Test::of_ports(Field::DestinationPort, [[word(info, 4)?, word(info, 6)?]], inverted & INVERT_DESTINATION != 0);
    Some([port].into_iter().chain(is_unknown.then_some(Test::Unknown)).collect())
}
