//! Reads nftables (`linux/netfilter/nf_tables.h`) over netlink: which tables exist, and whether anything in them has
//! changed. Running `nft` instead would cost 4 ms of CPU per namespace and reconcile pass.

use nix::errno::Errno;
use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hasher},
};

use super::{
    Refusal, Socket,
    attr::{Message, NFGEN, attribute, attributes, push, request, text},
};

/// NFNL_SUBSYS_NFTABLES, in the upper byte of a message's type.
pub(super) const SUBSYSTEM: u16 = 10 << 8;
const GET_TABLE: u16 = SUBSYSTEM | 1;
const GET_CHAIN: u16 = SUBSYSTEM | 4;
const GET_RULE: u16 = SUBSYSTEM | 7;
const GET_SET: u16 = SUBSYSTEM | 10;
const GET_ELEMENT: u16 = SUBSYSTEM | 13;
const GET_GENERATION: u16 = SUBSYSTEM | 16;

/// NFTA_{TABLE,SET}_NAME and NFTA_{CHAIN,RULE,SET,SET_ELEM_LIST}_TABLE.
const TABLE: u16 = 1;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_ELEM_LIST_SET: u16 = 2;
const NFTA_GEN_ID: u16 = 1;

/// NFPROTO_*.
pub(crate) const ANY: u8 = 0;
pub(crate) const INET: u8 = 1;
pub(crate) const IPV4: u8 = 2;
pub(crate) const IPV6: u8 = 10;

fn body(family: u8) -> Vec<u8> {
    vec![family, 0, 0, 0]
}

/// A request's body with these strings.
fn named(family: u8, names: &[(u16, &str)]) -> Vec<u8> {
    let mut body = body(family);
    names.iter().for_each(|(kind, name)| push(&mut body, *kind, &[name.as_bytes(), b"\0"].concat()));
    body
}

fn inner<'a>(message: &Message<'a>) -> &'a [u8] {
    message.payload.get(NFGEN..).unwrap_or(&[])
}

/// The generation of the namespace's rule set. Every transaction increments it, by whatever program.
pub(crate) fn generation(socket: &mut Socket) -> Result<Option<u32>, Refusal> {
    let mut generation = None;
    socket.get(&request(GET_GENERATION, 0, &body(ANY)), |message| {
        let id = attribute(inner(&message), NFTA_GEN_ID).and_then(|v| v.try_into().ok());
        generation = generation.or(id.map(u32::from_be_bytes));
    })?;
    Ok(generation)
}

/// The family and the name of each table of the namespace.
pub(crate) fn tables(socket: &mut Socket) -> Result<Vec<(u8, String)>, Refusal> {
    let mut tables = Vec::new();
    socket.dump(&request(GET_TABLE, 0, &body(ANY)), |message| {
        if let (Some(family), Some(name)) = (message.payload.first(), attribute(inner(&message), TABLE)) {
            tables.push((*family, text(name)));
        }
    })?;
    Ok(tables)
}

/// Calls `each` with the family and the attributes of every chain of a family.
pub(super) fn chains(socket: &mut Socket, family: u8, mut each: impl FnMut(u8, &[u8])) -> Result<(), Refusal> {
    socket.dump(&request(GET_CHAIN, 0, &body(family)), |message| {
        each(message.payload.first().copied().unwrap_or(ANY), inner(&message));
    })
}

/// The attributes of a chain, if it exists.
pub(super) fn chain(socket: &mut Socket, family: u8, table: &str, chain: &str) -> Result<Option<Vec<u8>>, Refusal> {
    const NFTA_CHAIN_NAME: u16 = 3;
    one(socket, GET_CHAIN, &named(family, &[(TABLE, table), (NFTA_CHAIN_NAME, chain)]))
}

fn one(socket: &mut Socket, kind: u16, asked: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
    let mut found = None;
    absent_is_empty(socket.get(&request(kind, 0, asked), |message| found = Some(inner(&message).to_vec())))?;
    Ok(found)
}

/// Whether the elements of a set are ranges. `None` if it does not exist.
pub(super) fn has_ranges(socket: &mut Socket, family: u8, table: &str, set: &str) -> Result<Option<bool>, Refusal> {
    const NFTA_SET_FLAGS: u16 = 3;
    const NFT_SET_INTERVAL: u8 = 4;
    let set = one(socket, GET_SET, &named(family, &[(TABLE, table), (NFTA_SET_NAME, set)]))?;
    Ok(set.map(|set| has_flag(&set, NFTA_SET_FLAGS, NFT_SET_INTERVAL)))
}

fn has_flag(attributes: &[u8], flags: u16, flag: u8) -> bool {
    attribute(attributes, flags).and_then(<[u8]>::last).is_some_and(|lowest| lowest & flag != 0)
}

/// Whether the kernel consults a table: it exists and is not dormant.
pub(super) fn is_awake(socket: &mut Socket, family: u8, table: &str) -> Result<bool, Refusal> {
    const NFTA_TABLE_FLAGS: u16 = 2;
    const NFT_TABLE_F_DORMANT: u8 = 1;
    let table = one(socket, GET_TABLE, &named(family, &[(TABLE, table)]))?;
    Ok(table.is_some_and(|table| !has_flag(&table, NFTA_TABLE_FLAGS, NFT_TABLE_F_DORMANT)))
}

/// Calls `each` with every element of a set.
pub(super) fn elements(
    socket: &mut Socket,
    family: u8,
    table: &str,
    set: &str,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Refusal> {
    const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
    let asked = named(family, &[(TABLE, table), (NFTA_SET_ELEM_LIST_SET, set)]);
    socket.dump(&request(GET_ELEMENT, 0, &asked), |message| {
        let all = attribute(inner(&message), NFTA_SET_ELEM_LIST_ELEMENTS).into_iter().flat_map(attributes);
        all.for_each(|(_, element)| each(element));
    })
}

/// Treats a missing table as empty, because another program may delete its tables at any time.
pub(super) fn absent_is_empty(read: Result<(), Refusal>) -> Result<(), Refusal> {
    read.or_else(|refusal| if refusal.errno == Errno::ENOENT { Ok(()) } else { Err(refusal) })
}

/// Calls `each` with every rule of a chain.
pub(super) fn rules(
    socket: &mut Socket,
    family: u8,
    table: &str,
    chain: &str,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Refusal> {
    const NFTA_RULE_CHAIN: u16 = 2;
    let asked = named(family, &[(TABLE, table), (NFTA_RULE_CHAIN, chain)]);
    socket.dump(&request(GET_RULE, 0, &asked), |message| each(inner(&message)))
}

/// A 64-bit hash of a table's chains, rules, sets and elements as the kernel reports them. It includes their handles,
/// so replacing a table with an equal one changes the hash as well. Use counts are left out: they follow from the rest.
/// So are the values of counters, which change with each dropped packet.
pub(crate) fn fingerprint(socket: &mut Socket, family: u8, table: &str) -> Result<u64, Refusal> {
    let mut hasher = DefaultHasher::new();
    let named = named(family, &[(TABLE, table)]);
    let of_table = |message: &Message<'_>| {
        message.payload.first() == Some(&family) && attribute(inner(message), TABLE).map(text).as_deref() == Some(table)
    };
    let mut sets = BTreeSet::new();
    for kind in [GET_CHAIN, GET_RULE, GET_SET] {
        // The kernel cannot filter chains by table, so pick ours from all of them.
        let asked = if kind == GET_CHAIN { body(family) } else { named.clone() };
        socket.dump(&request(kind, 0, &asked), |message| {
            if of_table(&message) {
                hash(&mut hasher, kind, inner(&message));
                if kind == GET_SET {
                    sets.extend(attribute(inner(&message), NFTA_SET_NAME).map(text));
                }
            }
        })?;
    }
    for set in sets {
        // A hash table returns its elements in any order, so add up their hashes.
        let mut sum = 0u64;
        elements(socket, family, table, &set, |element| {
            let mut one = DefaultHasher::new();
            one.write(element);
            sum = sum.wrapping_add(one.finish());
        })?;
        hasher.write_u64(sum);
    }
    Ok(hasher.finish())
}

fn hash(hasher: &mut DefaultHasher, kind: u16, bytes: &[u8]) {
    const NFTA_CHAIN_USE: u16 = 6;
    const NFTA_RULE_EXPRESSIONS: u16 = 4;
    const NFTA_EXPR_NAME: u16 = 1;
    hasher.write_u16(kind);
    for (attr, value) in attributes(bytes) {
        hasher.write_u16(attr);
        match (kind, attr) {
            (GET_CHAIN, NFTA_CHAIN_USE) => {}
            (GET_RULE, NFTA_RULE_EXPRESSIONS) => {
                for (_, expression) in attributes(value) {
                    let counter = attribute(expression, NFTA_EXPR_NAME).filter(|name| *name == b"counter\0");
                    hasher.write(counter.unwrap_or(expression));
                }
            }
            _ => hasher.write(value),
        }
    }
}
