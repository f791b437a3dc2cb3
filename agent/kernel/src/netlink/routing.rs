//! Routing by marks, and barriers ([`shoal_plan::routing`]; `linux/fib_rules.h`).

use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use shoal_plan::{
    mesh,
    nft::Ip,
    routing::{
        ARRIVES, BARRIER_METRIC, Lookups, NARROW_MTU, RETURNS, Routing, SOURCE_TABLE, TABLE,
        others::{OtherRule, Selects},
    },
};
use std::{collections::BTreeSet, ffi::CStr, net::IpAddr};

use super::{
    Refusal, Socket,
    attr::{attribute, attributes as all_attributes, push, request},
};

const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_GETRULE: u16 = 34;
/// `struct rtmsg`, and `struct fib_rule_hdr`.
const HEADER: usize = 12;
/// Where both headers have the length of the destination's prefix.
const DESTINATION_BITS: usize = 1;
/// `FR_ACT_BLACKHOLE` has the same number.
const RTN_BLACKHOLE: u8 = 6;
const RTN_UNREACHABLE: u8 = 7;

/// `FRA_DST` has the same number.
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_METRICS: u16 = 8;
const RTAX_MTU: u16 = 2;
/// `FRA_TABLE` has the same number.
const RTA_TABLE: u16 = 15;
const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_SUPPRESS_PREFIXLEN: u16 = 14;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;

const RT_TABLE_MAIN: u32 = 254;
const RT_TABLE_LOCAL: u32 = 255;
/// Our rules and routes claim to come from the kernel, because systemd-networkd deletes all others that it did not create.
const RTPROT_KERNEL: u8 = 2;

/// The header of a route or a rule. `kind` is RTN_UNICAST, which equals FR_ACT_TO_TBL, or 0 in a dump.
fn header(ip: Ip, protocol: u8, kind: u8) -> Vec<u8> {
    vec![if ip == Ip::V4 { 2 } else { 10 }, 0, 0, 0, 0, protocol, 0, kind, 0, 0, 0, 0]
}

/// The attributes by which we recognise a rule as ours.
fn rule(routing: &Routing) -> Vec<(u16, Vec<u8>)> {
    let to = |block: IpNet| (RTA_DST, octets(block.addr()));
    let from = |link: &str| (FRA_IIFNAME, format!("{link}\0").into_bytes());
    let (priority, mark, mask, table, selectors) = match *routing {
        Routing::Confining(block, Lookups::All, priority) => (priority, 0, RETURNS, RT_TABLE_MAIN, vec![to(block)]),
        Routing::Confining(block, Lookups::Local, priority) => {
            (priority, 0, RETURNS, RT_TABLE_MAIN, vec![to(block), from("lo")])
        }
        Routing::Confining(block, Lookups::Marked, priority) => {
            (priority, ARRIVES, ARRIVES | RETURNS, RT_TABLE_MAIN, vec![to(block)])
        }
        Routing::Hiding(block, priority) => (priority, 0, u32::MAX, 0, vec![to(block)]),
        Routing::Holding(ref link, priority) => (priority, 0, u32::MAX, 0, vec![from(link.as_str())]),
        Routing::Arriving(_, priority) => {
            (priority, ARRIVES, ARRIVES, RT_TABLE_MAIN, vec![from(mesh::link().as_str())])
        }
        Routing::Returning(_, priority) => (priority, RETURNS, RETURNS, TABLE, Vec::new()),
        Routing::Answering { priority, mark, table, .. } => (priority, mark, SOURCE_TABLE, table, Vec::new()),
        Routing::Gateway(_) | Routing::Narrow(_) | Routing::Blackhole(_) | Routing::Unreachable(_) => {
            return Vec::new();
        }
    };
    let numbers = [(FRA_PRIORITY, priority), (FRA_FWMARK, mark), (FRA_FWMASK, mask), (RTA_TABLE, table)];
    // The kernel does not report a mark of 0.
    let numbers = numbers.into_iter().filter(|number| *number != (FRA_FWMARK, 0));
    numbers.map(|(kind, value)| (kind, value.to_ne_bytes().into())).chain(selectors).collect()
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    Some(u32::from_ne_bytes(attribute(attributes, kind)?.try_into().ok()?))
}

/// The rule with this header and these attributes, if it is ours.
fn our_rule(ip: Ip, head: &[u8], attributes: &[u8]) -> Option<Routing> {
    let [priority, mark, table] =
        [FRA_PRIORITY, FRA_FWMARK, RTA_TABLE].map(|kind| number(attributes, kind).unwrap_or(0));
    let mut candidates = vec![Routing::Arriving(ip, priority), Routing::Returning(ip, priority)];
    if attribute(attributes, FRA_PROTOCOL) == Some(&[RTPROT_KERNEL]) {
        candidates.push(Routing::Answering { ip, priority, mark, table });
        if let Some(to) = destination(head, attributes) {
            // The rule for all lookups comes last, because that for local ones has all of its attributes.
            let confining = [Lookups::Local, Lookups::Marked, Lookups::All];
            candidates.extend(confining.map(|lookups| Routing::Confining(to, lookups, priority)));
            candidates.push(Routing::Hiding(to, priority));
        }
        let from = attribute(attributes, FRA_IIFNAME).and_then(|name| CStr::from_bytes_until_nul(name).ok());
        candidates.extend(from.and_then(|name| Some(Routing::Holding(name.to_str().ok()?.parse().ok()?, priority))));
    }
    let is_it = |it: &Routing| rule(it).iter().all(|(kind, value)| attribute(attributes, *kind) == Some(value));
    candidates.into_iter().find(is_it)
}

fn destination(head: &[u8], attributes: &[u8]) -> Option<IpNet> {
    IpNet::new(address(attribute(attributes, RTA_DST)?)?, *head.get(DESTINATION_BITS)?).ok()
}

/// Reads the rules of other programs.
pub(crate) fn others(socket: &mut Socket) -> Result<Vec<OtherRule>, Refusal> {
    let mut found = Vec::new();
    for ip in Ip::BOTH {
        let mut has_local = false;
        dump(socket, RTM_GETRULE, &header(ip, 0, 0), |head, attributes| {
            let table = number(attributes, RTA_TABLE).unwrap_or(0);
            match number(attributes, FRA_PRIORITY) {
                // The kernel's first rule has no priority. After it, another one for local addresses finds nothing.
                None => has_local |= table == RT_TABLE_LOCAL,
                Some(_) if (has_local && table == RT_TABLE_LOCAL) || our_rule(ip, head, attributes).is_some() => {}
                Some(priority) => found.push(OtherRule { priority, selects: selects(head, attributes), table }),
            }
        })?;
    }
    Ok(found)
}

fn selects(head: &[u8], attributes: &[u8]) -> Selects {
    const FR_ACT_TO_TBL: u8 = 1;
    const FIB_RULE_INVERT: u32 = 2;
    let &[_, 0, source_bits, 0, _, _, _, FR_ACT_TO_TBL, a, b, c, d] = head else { return Selects::Some };
    let is_inverted = u32::from_ne_bytes([a, b, c, d]) & FIB_RULE_INVERT != 0;
    let has_only = |selectors: &[u16]| {
        let always = [FRA_PRIORITY, RTA_TABLE, FRA_PROTOCOL, FRA_SUPPRESS_PREFIXLEN];
        all_attributes(attributes).all(|(kind, _)| always.contains(&kind) || selectors.contains(&kind))
    };
    let source = attribute(attributes, FRA_SRC).and_then(address).and_then(|ip| IpNet::new(ip, source_bits).ok());
    let suppresses = number(attributes, FRA_SUPPRESS_PREFIXLEN).is_some_and(|length| length != u32::MAX);
    match source {
        Some(block) if !is_inverted && !suppresses && has_only(&[FRA_SRC]) => Selects::From(block.trunc()),
        None if has_only(if is_inverted { &[FRA_FWMARK, FRA_FWMASK] } else { &[] }) => Selects::All,
        Some(_) | None => Selects::Some,
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// The request that adds a rule or a route. `over` is the index of the link of a route with a next hop.
pub(crate) fn add(routing: &Routing, over: Option<u32>) -> Vec<u8> {
    let (mut body, is_route) = describe(routing);
    if let Some(index) = over {
        push(&mut body, RTA_OIF, &index.to_ne_bytes());
    }
    if matches!(routing, Routing::Narrow(_)) {
        let mut metrics = Vec::new();
        push(&mut metrics, RTAX_MTU, &NARROW_MTU.to_ne_bytes());
        push(&mut body, RTA_METRICS, &metrics);
    }
    // The mesh's block contains 255.255.255.255, which must not get the main table's default route past a VPN.
    if matches!(routing, Routing::Confining(IpNet::V4(_), ..)) {
        push(&mut body, FRA_SUPPRESS_PREFIXLEN, &0u32.to_ne_bytes());
    }
    let (kind, flag) = if is_route { (RTM_NEWROUTE, NLM_F_REPLACE) } else { (RTM_NEWRULE, NLM_F_EXCL) };
    request(kind, NLM_F_CREATE | flag, &body)
}

pub(crate) fn delete(routing: &Routing) -> Vec<u8> {
    let (body, is_route) = describe(routing);
    request(if is_route { RTM_DELROUTE } else { RTM_DELRULE }, 0, &body)
}

/// The part of a request that identifies a rule or a route, and whether it is a route.
fn describe(routing: &Routing) -> (Vec<u8>, bool) {
    let ip = routing.ip();
    match *routing {
        Routing::Gateway(via) | Routing::Narrow(via) => {
            let mut body = header(ip, RTPROT_KERNEL, 1);
            push(&mut body, RTA_TABLE, &TABLE.to_ne_bytes());
            push(&mut body, RTA_GATEWAY, &octets(via));
            (body, true)
        }
        Routing::Blackhole(to) | Routing::Unreachable(to) => {
            let kind = if matches!(routing, Routing::Blackhole(_)) { RTN_BLACKHOLE } else { RTN_UNREACHABLE };
            let mut body = header(ip, RTPROT_KERNEL, kind);
            body[DESTINATION_BITS] = to.prefix_len();
            push(&mut body, RTA_TABLE, &RT_TABLE_MAIN.to_ne_bytes());
            push(&mut body, RTA_DST, &octets(to.addr()));
            push(&mut body, RTA_PRIORITY, &BARRIER_METRIC.to_ne_bytes());
            (body, true)
        }
        Routing::Confining(..)
        | Routing::Hiding(..)
        | Routing::Holding(..)
        | Routing::Arriving(..)
        | Routing::Returning(..)
        | Routing::Answering { .. } => {
            let mut body = header(ip, 0, if routing.needs_table() { RTN_BLACKHOLE } else { 1 });
            if let Routing::Confining(to, ..) | Routing::Hiding(to, _) = routing {
                body[DESTINATION_BITS] = to.prefix_len();
            }
            rule(routing).into_iter().for_each(|(kind, value)| push(&mut body, kind, &value));
            push(&mut body, FRA_PROTOCOL, &[RTPROT_KERNEL]);
            (body, false)
        }
    }
}

/// The route with this header and these attributes, if it is a barrier of ours.
fn barrier(head: &[u8], attributes: &[u8]) -> Option<Routing> {
    let &[_, _, _, _, _, RTPROT_KERNEL, _, kind, ..] = head else { return None };
    let to = destination(head, attributes)?;
    let is_ours =
        [RTA_TABLE, RTA_PRIORITY].map(|it| number(attributes, it)) == [RT_TABLE_MAIN, BARRIER_METRIC].map(Some);
    match kind {
        RTN_BLACKHOLE if is_ours => Some(Routing::Blackhole(to)),
        RTN_UNREACHABLE if is_ours => Some(Routing::Unreachable(to)),
        _ => None,
    }
}

/// Whether a notification about a route concerns a barrier of ours.
pub(crate) fn is_barrier(payload: &[u8]) -> bool {
    payload.split_at_checked(HEADER).is_some_and(|(head, attributes)| barrier(head, attributes).is_some())
}

/// Reads our rules and routes. In the host's namespace (`is_host`), the table may also have routes of other programs.
pub(crate) fn observe(socket: &mut Socket, is_host: bool) -> Result<BTreeSet<Routing>, Refusal> {
    let mut found = BTreeSet::new();
    for ip in Ip::BOTH.into_iter().filter(|ip| is_host || *ip == Ip::V6) {
        dump(socket, RTM_GETRULE, &header(ip, 0, 0), |head, attributes| found.extend(our_rule(ip, head, attributes)))?;
        let mut of_table = header(ip, 0, 0);
        push(&mut of_table, RTA_TABLE, &TABLE.to_ne_bytes());
        dump(socket, RTM_GETROUTE, &of_table, |_, attributes| {
            let is_ours = attribute(attributes, RTA_TABLE) == Some(&TABLE.to_ne_bytes());
            let via = attribute(attributes, RTA_GATEWAY).filter(|_| is_ours).and_then(address);
            let mtu = attribute(attributes, RTA_METRICS).and_then(|metrics| attribute(metrics, RTAX_MTU));
            let route = if mtu == Some(&NARROW_MTU.to_ne_bytes()) { Routing::Narrow } else { Routing::Gateway };
            found.extend(via.filter(|via| !is_host || mesh::contains(*via)).map(route));
        })?;
        if is_host {
            // The main table may be huge, so the kernel is asked to filter it.
            let mut of_main = header(ip, RTPROT_KERNEL, 0);
            push(&mut of_main, RTA_TABLE, &RT_TABLE_MAIN.to_ne_bytes());
            dump(socket, RTM_GETROUTE, &of_main, |head, attributes| found.extend(barrier(head, attributes)))?;
        }
    }
    Ok(found)
}

/// Runs a dump that may fail harmlessly: an unused table does not exist, and a kernel may lack IPv6 or policy routing.
fn dump(socket: &mut Socket, kind: u16, body: &[u8], mut each: impl FnMut(&[u8], &[u8])) -> Result<(), Refusal> {
    let dumped = socket.dump(&request(kind, 0, body), |message| {
        // Asked for a family that it lacks, the kernel may answer with the others.
        if let Some((head, attributes)) =
            message.payload.split_at_checked(HEADER).filter(|(head, _)| head[0] == body[0])
        {
            each(head, attributes);
        }
    });
    match dumped {
        Err(refusal) if matches!(refusal.errno, Errno::ENOENT | Errno::EAFNOSUPPORT | Errno::EOPNOTSUPP) => Ok(()),
        dumped => dumped,
    }
}
