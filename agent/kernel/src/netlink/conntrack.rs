//! Lists and deletes tracked connections (`linux/netfilter/nfnetlink_conntrack.h`). A translated connection stays with
//! its backend even after that backend is gone.

use ipnet::IpNet;
use shoal_common::port::ExposedPort;
use shoal_plan::{Backend, Flow, nft::Protocol};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use super::{
    Refusal, Socket,
    attr::{Message, NESTED, NFGEN, attribute, push, request},
};

/// A tracked connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub client: IpAddr,
    /// The client's port, or 0 if the protocol has no ports.
    pub client_port: u16,
    /// The server's address, after the translation of a VIP.
    pub server: IpAddr,
    /// The server's port, or `None` if the protocol has no ports.
    pub port: Option<ExposedPort>,
    pub is_answered: bool,
}

const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const GET_STATS: u16 = SUBSYSTEM | 5;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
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

const IPS_SEEN_REPLY: u32 = 1 << 1;
const IPS_SRC_NAT: u32 = 1 << 4;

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

fn status(body: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(attribute(body, CTA_STATUS)?.try_into().ok()?))
}

fn is_opening(body: &[u8]) -> bool {
    const TCP_CONNTRACK_SYN_SENT: u8 = 1;
    let state = attribute(body, CTA_PROTOINFO)
        .and_then(|info| attribute(info, CTA_PROTOINFO_TCP))
        .and_then(|tcp| attribute(tcp, CTA_PROTOINFO_TCP_STATE));
    state.and_then(<[u8]>::first) == Some(&TCP_CONNTRACK_SYN_SENT)
}

/// Parses a tracked connection. Returns `None` for a protocol other than TCP, UDP and SCTP.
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

/// A selection of connections that the kernel can filter by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Among {
    All,
    AnsweredBy(Backend),
    ToUdpPort(u16),
}

impl Among {
    pub(crate) fn holds(self, flow: &Flow) -> bool {
        match self {
            Among::All => true,
            Among::AnsweredBy(by) => by.ip == flow.answers.ip() && by.port.is_none_or(|it| it == flow.answers.port()),
            Among::ToUdpPort(port) => flow.transport == Protocol::Udp && flow.to.port() == port,
        }
    }

    /// The dump requests that return at least these connections. Linux before 5.8 ignores the filter.
    fn dumps(self) -> Vec<Vec<u8>> {
        const AF_INET: u8 = 2;
        const AF_INET6: u8 = 10;
        const IPPROTO_UDP: u8 = 17;
        const CTA_FILTER: u16 = 25;
        /// CTA_FILTER_F_CTA_*: the parts of a tuple that are compared.
        const IP_SRC: u32 = 1;
        const PROTO_NUM: u32 = 1 << 3;
        const PROTO_DST_PORT: u32 = 1 << 5;
        let attributes = |all: &[(u16, &[u8])]| {
            let mut bytes = Vec::new();
            all.iter().for_each(|(kind, value)| push(&mut bytes, *kind, value));
            bytes
        };
        // CTA_FILTER_{ORIG,REPLY}_FLAGS have the numbers of their tuples.
        let filtered = |family: u8, tuple: u16, compared: u32, parts: &[(u16, &[u8])]| {
            let flags = attributes(&[(tuple, &compared.to_ne_bytes())]);
            let filter = attributes(&[(tuple | NESTED, &attributes(parts)), (CTA_FILTER | NESTED, &flags)]);
            [vec![family, 0, 0, 0], filter].concat()
        };
        match self {
            Among::All => vec![vec![0; NFGEN]],
            Among::AnsweredBy(Backend { ip: IpAddr::V4(ip), .. }) => {
                let from = attributes(&[(CTA_IP_V4_SRC, &ip.octets())]);
                vec![filtered(AF_INET, CTA_TUPLE_REPLY, IP_SRC, &[(CTA_TUPLE_IP | NESTED, &from)])]
            }
            // Many kernels invert the comparison of IPv6 addresses (ctnetlink_filter_match_tuple).
            Among::AnsweredBy(Backend { ip: IpAddr::V6(_), .. }) => vec![vec![AF_INET6, 0, 0, 0]],
            Among::ToUdpPort(port) => {
                let to = attributes(&[(CTA_PROTO_NUM, &[IPPROTO_UDP]), (CTA_PROTO_DST_PORT, &port.to_be_bytes())]);
                let of = |family| {
                    filtered(family, CTA_TUPLE_ORIG, PROTO_NUM | PROTO_DST_PORT, &[(CTA_TUPLE_PROTO | NESTED, &to)])
                };
                vec![of(AF_INET), of(AF_INET6)]
            }
        }
    }
}

/// Calls `each` at least once for every selected connection.
fn visit(
    socket: &mut Socket,
    among: &BTreeSet<Among>,
    mut each: impl FnMut(Flow, &Message<'_>),
) -> Result<(), Refusal> {
    /// The cost of one dump, in copied connections. The kernel has no index, so each dump walks the buckets of all
    /// namespaces.
    const ONE_PASS: usize = 2_000;
    let tracked = if among.is_empty() { Some(0) } else { count(socket)? };
    if tracked == Some(0) {
        return Ok(());
    }
    let mut dumps: BTreeSet<Vec<u8>> = among.iter().flat_map(|among| among.dumps()).collect();
    if among.contains(&Among::All) || tracked.is_some_and(|all| (all as usize) < (dumps.len() - 1) * ONE_PASS) {
        dumps = Among::All.dumps().into_iter().collect();
    }
    for dump in dumps {
        socket.dump(&request(GET, 0, &dump), |message| {
            if let Some(flow) = flow(&message).filter(|flow| among.iter().any(|among| among.holds(flow))) {
                each(flow, &message);
            }
        })?;
    }
    Ok(())
}

/// The flows of the selected connections, without duplicates.
pub(crate) fn flows(socket: &mut Socket, among: &BTreeSet<Among>) -> Result<BTreeSet<Flow>, Refusal> {
    let mut flows = BTreeSet::new();
    visit(socket, among, |flow, _| flows.extend([flow]))?;
    Ok(flows)
}

/// The ends of all connections, of any protocol.
pub(crate) fn connections(socket: &mut Socket) -> Result<BTreeSet<Connection>, Refusal> {
    let connection = |message: &Message<'_>| {
        let body = inner(message);
        let source = |tuple| address(attribute(body, tuple)?, CTA_IP_V4_SRC, CTA_IP_V6_SRC);
        Some(Connection {
            client: source(CTA_TUPLE_ORIG)?,
            client_port: port(attribute(body, CTA_TUPLE_ORIG)?, CTA_PROTO_SRC_PORT),
            server: source(CTA_TUPLE_REPLY)?,
            port: flow(message).map(|flow| ExposedPort { number: flow.answers.port(), protocol: flow.transport }),
            is_answered: status(body)? & IPS_SEEN_REPLY != 0,
        })
    };
    let mut all = BTreeSet::new();
    if !is_empty(socket)? {
        socket.dump(&request(GET, 0, &[0; NFGEN]), |message| all.extend(connection(&message)))?;
    }
    Ok(all)
}

/// Deletes the connections with these flows and returns how many there were. A connection that ended in the meantime
/// counts as well.
pub(crate) fn forget(socket: &mut Socket, among: &BTreeSet<Among>, these: &BTreeSet<Flow>) -> Result<usize, Refusal> {
    let deletions = deletions(socket, among, these)?;
    delete(socket, deletions)
}

/// Deletes the unanswered connections that leave these subnets with their own source address.
pub(crate) fn forget_untranslated(socket: &mut Socket, from: &[IpNet]) -> Result<usize, Refusal> {
    let is_inside = |ip: IpAddr| from.iter().any(|net| net.contains(&ip));
    let mut deletions = Vec::new();
    visit(socket, &[Among::All].into(), |flow, message| {
        let client = attribute(inner(message), CTA_TUPLE_ORIG).and_then(|it| address(it, CTA_IP_V4_SRC, CTA_IP_V6_SRC));
        let is_stuck = status(inner(message)).is_some_and(|status| status & (IPS_SEEN_REPLY | IPS_SRC_NAT) == 0);
        if is_stuck && client.is_some_and(is_inside) && !is_inside(flow.answers.ip()) {
            deletions.extend(deletion(message));
        }
    })?;
    delete(socket, deletions)
}

fn delete(socket: &mut Socket, deletions: Vec<Vec<u8>>) -> Result<usize, Refusal> {
    let count = deletions.len();
    for answer in socket.ask(deletions) {
        match answer {
            Err(refusal) if refusal.errno != nix::errno::Errno::ENOENT => return Err(refusal),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(count)
}

pub(super) fn deletions(
    socket: &mut Socket,
    among: &BTreeSet<Among>,
    these: &BTreeSet<Flow>,
) -> Result<Vec<Vec<u8>>, Refusal> {
    let mut deletions = Vec::new();
    visit(socket, among, |flow, message| deletions.extend(these.contains(&flow).then(|| deletion(message)).flatten()))?;
    Ok(deletions)
}

/// Until the deletion, the client may use its port again and reach another backend. Only the reply's tuple tells the two
/// connections apart: CTA_ID is a hash of the original tuple and of a pointer, which the kernel reuses.
fn deletion(message: &Message<'_>) -> Option<Vec<u8>> {
    let mut body = message.payload[..NFGEN].to_vec();
    push(&mut body, CTA_TUPLE_REPLY | NESTED, attribute(inner(message), CTA_TUPLE_REPLY)?);
    Some(request(DELETE, 0, &body))
}
