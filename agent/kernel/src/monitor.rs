//! Watches the kernel's notifications and reports which namespaces have changed.
//!
//! The content of a notification is not used: the agent observes the whole namespace again. So a lost notification does
//! no harm if we know that one was lost, and our own changes cost at most one reconcile pass that finds nothing to do.
//! Changes that the kernel makes by itself (neighbours that come and go, cached routes) must be ignored, or the passes
//! would never end.

use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv},
};
use parking_lot::Mutex;
use rtnetlink::{
    packet_route::address::AddressCacheInfo,
    sys::{self, SocketAddr},
};
use shoal_plan::{Firewall, Ns};
use std::{collections::BTreeSet, io, net::IpAddr, os::fd::AsRawFd, sync::Arc};
use tokio::{io::unix::AsyncFd, runtime, sync::Notify, task::AbortHandle};

use crate::{
    floating::is_brief,
    netlink::{
        attr::{NFGEN, attribute, messages, text},
        routing,
    },
    ours::{FIREWALLD, is_kernels, is_our_table},
};

/// RTNLGRP_* of `linux/rtnetlink.h`: links, neighbours, traffic control, addresses, routes, routing rules, and the sysctls that send
/// notifications.
const ROUTE_GROUPS: [u32; 11] = [1, 3, 4, 5, 7, 8, 9, 11, 19, 24, 25];
/// NFNLGRP_NFTABLES of `linux/netfilter/nfnetlink.h`.
const NFTABLES_GROUP: u32 = 7;
/// A notification has about 1.5 KiB. One that exceeds this buffer is not parsed, and counts as a change.
const NOTIFICATION_BYTES: usize = 8 << 10;

/// The namespaces to observe again.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    namespaces: Mutex<BTreeSet<Ns>>,
    notify: Notify,
}

impl Dirty {
    pub(crate) fn mark(&self, ns: Ns) {
        self.namespaces.lock().insert(ns);
        self.notify.notify_one();
    }

    fn take(&self) -> BTreeSet<Ns> {
        std::mem::take(&mut self.namespaces.lock())
    }
}

/// Reports changes in the kernel, to one consumer. Changes between two calls are merged.
#[derive(Debug)]
pub struct Changes(pub(crate) Arc<Dirty>);

impl Changes {
    /// Waits until some namespaces have changed, and returns all of them. Cancel-safe.
    pub async fn next(&mut self) -> BTreeSet<Ns> {
        loop {
            let namespaces = self.0.take();
            if !namespaces.is_empty() {
                return namespaces;
            }
            self.0.notify.notified().await;
        }
    }
}

/// The subscriptions in one namespace. Dropping this ends them.
#[derive(Debug)]
pub(crate) struct Monitor(AbortHandle);

impl Drop for Monitor {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Sockets that are subscribed but not read yet.
pub(crate) struct Subscriptions {
    route: sys::Socket,
    nftables: sys::Socket,
}

impl Subscriptions {
    /// Subscribes in the namespace of the calling thread.
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            route: subscribe(NETLINK_ROUTE, &ROUTE_GROUPS)?,
            nftables: subscribe(NETLINK_NETFILTER, &[NFTABLES_GROUP])?,
        })
    }

    /// Listens until the monitor is dropped.
    pub(crate) fn listen(self, ns: Ns, dirty: Arc<Dirty>, runtime: &runtime::Handle) -> Monitor {
        let task = runtime.spawn(async move {
            if let Err(error) = listen(ns, self, &dirty).await {
                // The periodic reconcile passes continue.
                tracing::error!(%ns, %error, "cannot receive the kernel's notifications any longer");
            }
        });
        Monitor(task.abort_handle())
    }
}

fn subscribe(protocol: i32, groups: &[u32]) -> io::Result<sys::Socket> {
    let socket = sys::Socket::new(protocol)?;
    socket.bind(&SocketAddr::new(0, 0))?;
    for group in groups {
        socket.add_membership(*group)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Whether a notification of this type, with this payload, reports a change that an observation would show.
type Matters = fn(Ns, u16, &[u8]) -> bool;

async fn listen(ns: Ns, subscriptions: Subscriptions, dirty: &Dirty) -> io::Result<()> {
    let (route, nftables) = (watched(subscriptions.route)?, watched(subscriptions.nftables)?);
    loop {
        let (mut ready, matters): (_, Matters) = tokio::select! {
            ready = route.readable() => (ready?, route_matters),
            ready = nftables.readable() => (ready?, nftables_matters),
        };
        if let Ok(fired) = ready.try_io(|socket| read_one(socket.get_ref(), |kind, payload| matters(ns, kind, payload)))
            && fired?
        {
            dirty.mark(ns);
        }
    }
}

#[allow(unsafe_code)]
fn watched(socket: sys::Socket) -> io::Result<AsyncFd<sys::Socket>> {
    // SAFETY: the socket owns its descriptor, always returns the same one, and is closed only after `AsyncFd` has
    // released it.
    unsafe { AsyncFd::register(socket) }.map_err(io::Error::from)
}

/// Whether the next datagram reports a relevant change. `WouldBlock` if there is none.
fn read_one(socket: &sys::Socket, matters: impl Fn(u16, &[u8]) -> bool) -> io::Result<bool> {
    let mut buffer = [0; NOTIFICATION_BYTES];
    match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_TRUNC) {
        Ok(length) if length > buffer.len() => Ok(true),
        Ok(length) => Ok(messages(&buffer[..length]).any(|m| matters(m.kind, m.payload))),
        // Notifications were lost, and any of them may have been relevant.
        Err(Errno::ENOBUFS) => Ok(true),
        Err(Errno::EINTR) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_NEWNEIGH: u16 = 28;
const RTM_DELNEIGH: u16 = 29;
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_DELQDISC: u16 = 37;
const RTM_DELTFILTER: u16 = 45;
const RTM_NEWNETCONF: u16 = 80;
const RTM_DELNETCONF: u16 = 81;

const AF_BRIDGE: u8 = 7;
const NUD_FAILED: u16 = 0x20;
const NUD_NOARP: u16 = 0x40;
const NUD_PERMANENT: u16 = 0x80;
const RT_TABLE_MAIN: u8 = 254;
const RTPROT_REDIRECT: u8 = 1;
const RTPROT_RA: u8 = 9;
/// RTM_F_CLONED: a cached route.
const CLONED: u32 = 0x200;

fn route_matters(ns: Ns, kind: u16, payload: &[u8]) -> bool {
    match kind {
        RTM_NEWLINK | RTM_DELLINK | RTM_NEWNETCONF | RTM_DELNETCONF | RTM_DELRULE => true,
        // Our own rules must come before a new one.
        RTM_NEWRULE => ns == Ns::Host,
        RTM_DELQDISC | RTM_DELTFILTER => ns == Ns::Host,
        RTM_NEWADDR if renews_floating(payload) => false,
        // The kernel adds its own link-local addresses some time after a link is up. They are not changes.
        RTM_NEWADDR | RTM_DELADDR => !v6_of(payload).is_some_and(|ip| is_kernels(ns, ip)),
        RTM_NEWNEIGH | RTM_DELNEIGH => {
            let (Some(&family), Some(&[low, high])) = (payload.first(), payload.get(8..10)) else { return true };
            let state = u16::from_ne_bytes([low, high]);
            if family == AF_BRIDGE {
                // Only configured entries count, not learned ones.
                state & (NUD_PERMANENT | NUD_NOARP) != 0
            } else {
                // The kernel marks a permanent neighbour as FAILED before it deletes it, so the deletion looks like an
                // expiry. Count both as changes, but only in sandboxes: our entries are there, and few others expire there.
                let told = matches!(ns, Ns::Sandbox(_)) && kind == RTM_DELNEIGH && state & NUD_FAILED != 0;
                state & NUD_PERMANENT != 0 || told
            }
        }
        // The routes of a host may change all the time, so only the loss of a barrier counts.
        RTM_DELROUTE if ns == Ns::Host => routing::is_barrier(payload),
        RTM_NEWROUTE if ns == Ns::Host => false,
        RTM_NEWROUTE | RTM_DELROUTE => {
            let (Some(&[table, protocol]), Some(flags)) = (payload.get(4..6), payload.get(8..12)) else { return true };
            let cloned = flags.try_into().is_ok_and(|f| u32::from_ne_bytes(f) & CLONED != 0);
            table == RT_TABLE_MAIN && !cloned && protocol != RTPROT_REDIRECT && protocol != RTPROT_RA
        }
        _ => false,
    }
}

/// `struct ifaddrmsg`.
const IFADDRMSG: usize = 8;

/// Whether a notification only says that the lifetime of a floating address has begun again.
fn renews_floating(payload: &[u8]) -> bool {
    const IFA_CACHEINFO: u16 = 6;
    let lifetime =
        payload.get(IFADDRMSG..).and_then(|rest| AddressCacheInfo::parse(attribute(rest, IFA_CACHEINFO)?).ok());
    lifetime.is_some_and(|lifetime| is_brief(&lifetime) && lifetime.tstamp != lifetime.cstamp)
}

/// The IPv6 address that a notification is about. `None` for IPv4, where the kernel adds no addresses by itself.
fn v6_of(payload: &[u8]) -> Option<IpAddr> {
    const IFA_ADDRESS: u16 = 1;
    let octets: [u8; 16] = attribute(payload.get(IFADDRMSG..)?, IFA_ADDRESS)?.try_into().ok()?;
    Some(octets.into())
}

/// NFNL_SUBSYS_NFTABLES.
const NFTABLES: u16 = 10;
/// The attribute with the table's name. It has the same number for tables, chains, rules, sets, elements and objects.
const TABLE_NAME: u16 = 1;

fn nftables_matters(ns: Ns, kind: u16, payload: &[u8]) -> bool {
    const NFT_MSG_NEWCHAIN: u16 = 3;
    const NFT_MSG_NEWRULE: u16 = 6;
    const NFT_MSG_DELRULE: u16 = 8;
    const NFTA_RULE_CHAIN: u16 = 2;
    let attribute = |kind| payload.get(NFGEN..).and_then(|p| attribute(p, kind)).map(text);
    let is_firewall = |table: &str| match kind & 0xff {
        // It may be the host's first input rule, or refuse forwarded packets.
        NFT_MSG_NEWCHAIN | NFT_MSG_NEWRULE => true,
        // It may be one of ours. This also matches `filter_FORWARD_ZONES` of firewalld, and `ufw-reject-forward`.
        NFT_MSG_DELRULE => {
            ["filter", FIREWALLD].contains(&table)
                && attribute(NFTA_RULE_CHAIN).is_some_and(|it| it.to_ascii_uppercase().contains(Firewall::CHAIN))
        }
        _ => false,
    };
    // NFT_MSG_NEWGEN, which ends each transaction, does not match either: its first attribute is a number.
    kind >> 8 == NFTABLES
        && attribute(TABLE_NAME).is_some_and(|table| is_our_table(&table) || (ns == Ns::Host && is_firewall(&table)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::attr::push;
    use shoal_common::WorkloadId;
    use std::net::Ipv6Addr;

    #[test]
    fn link_local_addresses_from_the_kernel_are_not_changes() {
        let told = |ns, address: &[u8]| {
            let mut payload = vec![0; 8];
            push(&mut payload, 1, address);
            route_matters(ns, RTM_NEWADDR, &payload)
        };
        let v6 = |text: &str| text.parse::<Ipv6Addr>().unwrap().octets();
        let IpAddr::V6(gateway) = shoal_plan::names::link_local_gateway().addr() else { panic!("it is of IPv6") };
        assert!(!told(Ns::Host, &v6("fe80::9ce2:9aff:fe30:ec40")));
        assert!(told(Ns::Host, &gateway.octets()) && !told(Ns::Task(WorkloadId(1)), &gateway.octets()));
        assert!(told(Ns::Host, &v6("fd00::1")) && told(Ns::Host, &[169, 254, 1, 1]));
        assert!(route_matters(Ns::Host, RTM_NEWADDR, &[]));
    }
}
