//! Lists and deletes tracked connections (`linux/netfilter/nfnetlink_conntrack.h`). A translated connection stays with
//! its backend even after that backend is gone.

use shoal_plan::{Flow, nft::Protocol};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use super::{
    Refusal, Socket,
    attr::{Message, NESTED, NFGEN, attribute, push, request},
};

const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const GET_STATS: u16 = SUBSYSTEM | 5;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_IP_V6_DST: u16 = 4;

fn inner<'a>(message: &Message<'a>) -> &'a [u8] {
    message.payload.get(NFGEN..).unwrap_or(&[])
}

fn port(tuple: &[u8], which: u16) -> u16 {
    let port = attribute(tuple, CTA_TUPLE_PROTO).and_then(|proto| attribute(proto, which));
    // Not every protocol has ports.
    port.and_then(|v| <[u8; 2]>::try_from(v).ok()).map_or(0, u16::from_be_bytes)
}

fn address(tuple: &[u8], v4: u16, v6: u16) -> Option<IpAddr> {
    let ip = attribute(tuple, CTA_TUPLE_IP)?;
    let four = attribute(ip, v4).and_then(|v| <[u8; 4]>::try_from(v).ok()).map(IpAddr::from);
    four.or_else(|| attribute(ip, v6).and_then(|v| <[u8; 16]>::try_from(v).ok()).map(IpAddr::from))
}

fn transport(protocol: u8) -> Option<Protocol> {
    match protocol {
        6 => Some(Protocol::Tcp),
        17 => Some(Protocol::Udp),
        132 => Some(Protocol::Sctp),
        _ => None,
    }
}

fn is_opening(body: &[u8]) -> bool {
    const TCP_CONNTRACK_SYN_SENT: u8 = 1;
    let state = attribute(body, CTA_PROTOINFO)
        .and_then(|info| attribute(info, CTA_PROTOINFO_TCP))
        .and_then(|tcp| attribute(tcp, CTA_PROTOINFO_TCP_STATE));
    state.and_then(<[u8]>::first) == Some(&TCP_CONNTRACK_SYN_SENT)
}

/// `None` for a protocol other than TCP, UDP and SCTP.
fn flow(message: &Message<'_>) -> Option<Flow> {
    let body = inner(message);
    let (original, reply) = (attribute(body, CTA_TUPLE_ORIG)?, attribute(body, CTA_TUPLE_REPLY)?);
    let protocol = *attribute(attribute(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)?.first()?;
    Some(Flow {
        transport: transport(protocol)?,
        to: SocketAddr::new(address(original, CTA_IP_V4_DST, CTA_IP_V6_DST)?, port(original, CTA_PROTO_DST_PORT)),
        answers: SocketAddr::new(address(reply, CTA_IP_V4_SRC, CTA_IP_V6_SRC)?, port(reply, CTA_PROTO_SRC_PORT)),
        opening: is_opening(body),
    })
}

/// How many connections this namespace tracks.
pub(crate) fn count(socket: &mut Socket) -> Result<Option<u32>, Refusal> {
    const CTA_STATS_GLOBAL_ENTRIES: u16 = 1;
    let mut entries = None;
    socket.get(&request(GET_STATS, 0, &[0; NFGEN]), |message| {
        let found = attribute(inner(&message), CTA_STATS_GLOBAL_ENTRIES).and_then(|v| v.try_into().ok());
        entries = entries.or(found.map(u32::from_be_bytes));
    })?;
    Ok(entries)
}

/// Whether this namespace has no tracked connections.
pub(super) fn is_empty(socket: &mut Socket) -> Result<bool, Refusal> {
    Ok(count(socket)? == Some(0))
}

/// The flows that match `which`. Equal ones are returned once.
pub(crate) fn flows(socket: &mut Socket, which: impl Fn(&Flow) -> bool) -> Result<BTreeSet<Flow>, Refusal> {
    let mut flows = BTreeSet::new();
    // A dump walks the table of all namespaces, which takes 7 ms with the kernel's defaults.
    if is_empty(socket)? {
        return Ok(flows);
    }
    socket.dump(&request(GET, 0, &[0; NFGEN]), |message| flows.extend(flow(&message).filter(&which)))?;
    Ok(flows)
}

/// Deletes the connections with these flows and returns how many there were. A connection that ended in the meantime
/// counts as well.
pub(crate) fn forget(socket: &mut Socket, these: &BTreeSet<Flow>) -> Result<usize, Refusal> {
    let mut deletions = Vec::new();
    socket.dump(&request(GET, 0, &[0; NFGEN]), |message| {
        if flow(&message).is_some_and(|f| these.contains(&f))
            && let Some(original) = attribute(inner(&message), CTA_TUPLE_ORIG)
        {
            let mut body = message.payload[..NFGEN].to_vec();
            push(&mut body, CTA_TUPLE_ORIG | NESTED, original);
            deletions.push(request(DELETE, 0, &body));
        }
    })?;
    let count = deletions.len();
    for answer in socket.ask(deletions) {
        match answer {
            Err(refusal) if refusal.errno != nix::errno::Errno::ENOENT => return Err(refusal),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(count)
}
