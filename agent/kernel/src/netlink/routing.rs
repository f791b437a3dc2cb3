//! Routing by marks ([`shoal_plan::routing`]; `linux/fib_rules.h`).

use nix::errno::Errno;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use shoal_plan::{
    mesh,
    nft::Ip,
    routing::{ARRIVES, NARROW_MTU, RETURNS, Routing, TABLE},
};
use std::{collections::BTreeSet, net::IpAddr};

use super::{
    Refusal, Socket,
    attr::{attribute, push, request},
};

const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_GETRULE: u16 = 34;
/// `struct rtmsg`, and `struct fib_rule_hdr`.
const HEADER: usize = 12;

const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_METRICS: u16 = 8;
const RTAX_MTU: u16 = 2;
/// `FRA_TABLE` has the same number.
const RTA_TABLE: u16 = 15;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;

const RT_TABLE_MAIN: u32 = 254;
/// Our rules and routes claim to come from the kernel, because systemd-networkd deletes all others that it did not create.
const RTPROT_KERNEL: u8 = 2;

/// The header of a route or a rule. `kind` is RTN_UNICAST, which equals FR_ACT_TO_TBL, or 0 in a dump.
fn header(ip: Ip, protocol: u8, kind: u8) -> Vec<u8> {
    vec![if ip == Ip::V4 { 2 } else { 10 }, 0, 0, 0, 0, protocol, 0, kind, 0, 0, 0, 0]
}

/// The attributes by which we recognise a rule as ours.
fn rule(routing: Routing) -> Vec<(u16, Vec<u8>)> {
    let (priority, bit, table, link) = match routing {
        Routing::Arriving(_) => (Routing::ARRIVING, ARRIVES, RT_TABLE_MAIN, Some(mesh::link())),
        Routing::Returning(_) | Routing::Gateway(_) | Routing::Narrow(_) => (Routing::RETURNING, RETURNS, TABLE, None),
    };
    let numbers = [(FRA_PRIORITY, priority), (FRA_FWMARK, bit), (FRA_FWMASK, bit), (RTA_TABLE, table)];
    let link = link.map(|link| (FRA_IIFNAME, format!("{link}\0").into_bytes()));
    numbers.into_iter().map(|(kind, value)| (kind, value.to_ne_bytes().into())).chain(link).collect()
}

/// The request that adds a rule or route over the link with this index, or deletes it if there is no index.
pub(crate) fn change(routing: Routing, over: Option<u32>) -> Vec<u8> {
    match routing {
        Routing::Gateway(via) | Routing::Narrow(via) => {
            let mut body = header(Ip::of(via), RTPROT_KERNEL, 1);
            push(&mut body, RTA_TABLE, &TABLE.to_ne_bytes());
            match via {
                IpAddr::V4(via) => push(&mut body, RTA_GATEWAY, &via.octets()),
                IpAddr::V6(via) => push(&mut body, RTA_GATEWAY, &via.octets()),
            }
            let Some(index) = over else { return request(RTM_DELROUTE, 0, &body) };
            push(&mut body, RTA_OIF, &index.to_ne_bytes());
            if matches!(routing, Routing::Narrow(_)) {
                let mut metrics = Vec::new();
                push(&mut metrics, RTAX_MTU, &NARROW_MTU.to_ne_bytes());
                push(&mut body, RTA_METRICS, &metrics);
            }
            request(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &body)
        }
        Routing::Arriving(ip) | Routing::Returning(ip) => {
            let mut body = header(ip, 0, 1);
            rule(routing).into_iter().for_each(|(kind, value)| push(&mut body, kind, &value));
            push(&mut body, FRA_PROTOCOL, &[RTPROT_KERNEL]);
            if over.is_some() {
                request(RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, &body)
            } else {
                request(RTM_DELRULE, 0, &body)
            }
        }
    }
}

/// Reads our rules and routes. In the host's namespace (`is_host`), the table may also have routes of other programs.
pub(crate) fn observe(socket: &mut Socket, is_host: bool) -> Result<BTreeSet<Routing>, Refusal> {
    let mut found = BTreeSet::new();
    for ip in Ip::BOTH.into_iter().filter(|ip| is_host || *ip == Ip::V6) {
        dump(socket, RTM_GETRULE, &header(ip, 0, 0), |attributes| {
            let is_it =
                |it: &Routing| rule(*it).iter().all(|(kind, value)| attribute(attributes, *kind) == Some(value));
            found.extend([Routing::Arriving(ip), Routing::Returning(ip)].into_iter().filter(is_it));
        })?;
        let mut of_table = header(ip, 0, 0);
        push(&mut of_table, RTA_TABLE, &TABLE.to_ne_bytes());
        dump(socket, RTM_GETROUTE, &of_table, |attributes| {
            let is_ours = attribute(attributes, RTA_TABLE) == Some(&TABLE.to_ne_bytes());
            let via = attribute(attributes, RTA_GATEWAY).filter(|_| is_ours).unwrap_or_default();
            let via =
                <[u8; 4]>::try_from(via).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(via).map(IpAddr::from));
            let mtu = attribute(attributes, RTA_METRICS).and_then(|metrics| attribute(metrics, RTAX_MTU));
            let route = if mtu == Some(&NARROW_MTU.to_ne_bytes()) { Routing::Narrow } else { Routing::Gateway };
            found.extend(via.ok().filter(|via| !is_host || mesh::contains(*via)).map(route));
        })?;
    }
    Ok(found)
}

/// Runs a dump that may fail harmlessly: an unused table does not exist, and a kernel may lack IPv6 or policy routing.
fn dump(socket: &mut Socket, kind: u16, body: &[u8], mut each: impl FnMut(&[u8])) -> Result<(), Refusal> {
    match socket.dump(&request(kind, 0, body), |message| each(message.payload.get(HEADER..).unwrap_or_default())) {
        Err(refusal) if matches!(refusal.errno, Errno::ENOENT | Errno::EAFNOSUPPORT | Errno::EOPNOTSUPP) => Ok(()),
        dumped => dumped,
    }
}
