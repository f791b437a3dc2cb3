//! Limits the number of connections from other hosts, and closes them.
//!
//! Peers without a certificate are limited per IP address. At a limit, a new handshake or connection replaces the
//! oldest one of the address that has the most. So silent connections block neither other hosts nor other processes at
//! the same address (a host's containers share its address).

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{LogIndex, NodeId, Timestamp, user::KeyDigest};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Peer, PeerIdentity, clock};

/// The limit of concurrent TLS handshakes from one address. A host begins a few at once: for its agent, its manager and
/// its users.
pub const HANDSHAKES_PER_ADDRESS: usize = 16;
/// The limit of TLS handshakes that run or wait. Each takes a socket and up to 20 KiB. In a cluster of up to 1,000
/// hosts, those of a failed manager reconnect without a pause (see `tempo`), with two connections each. If that manager was
/// one of three, each other one gets up to 333 connections at once.
pub const HANDSHAKES: usize = 1024;
/// The limit of connections without a certificate from one address. Joining hosts make such connections.
pub const STRANGERS_PER_ADDRESS: usize = 8;
/// The same limit for a peer that has shown a user's key, and has made no call yet. A pool of workers connects at once.
const USERS_PER_ADDRESS: usize = 64;
/// The limit of connections without a certificate. Each may buffer up to 2 MiB.
pub const STRANGERS: usize = 128;
/// A connection without a certificate is closed after this time. A join may take 15 s.
pub const STRANGER_LIFE: Duration = Duration::from_secs(30);
/// The limit of connections with the certificate of one node. A manager opens one for each call of its users.
pub const CONNECTIONS_PER_NODE: usize = 1024;

/// The table of incoming handshakes and connections. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Connections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    last: u64,
    /// Handshakes under way, in order of arrival.
    handshakes: BTreeMap<u64, (IpAddr, CancellationToken)>,
    open: BTreeMap<u64, Open>,
}

#[derive(Debug)]
struct Open {
    peer: Peer,
    since: Instant,
    expires: Option<Timestamp>,
    /// If the peer is a host, the name of the CA that signed its certificate.
    issuer: Option<Vec<u8>>,
    close: CancellationToken,
}

/// A handshake under way. It is cancelled if a newer one replaces it.
#[derive(Debug)]
pub(crate) struct Handshake {
    id: u64,
    all: Connections,
    pub(crate) cancelled: CancellationToken,
}

/// A connection that is counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    id: u64,
    all: Connections,
    pub(crate) closed: CancellationToken,
}

impl Connections {
    pub(crate) fn handshake(&self, from: IpAddr) -> Handshake {
        let from = source(from);
        let cancelled = CancellationToken::new();
        let mut table = self.table();
        let by_address = || table.handshakes.iter().map(|(id, (address, _))| (*id, *address));
        if let Some(oldest) = gives_way(by_address(), from, HANDSHAKES_PER_ADDRESS, HANDSHAKES)
            && let Some((address, cancel)) = table.handshakes.remove(&oldest)
        {
            tracing::debug!(%address, "a newer TLS handshake replaces one");
            cancel.cancel();
        }
        let id = table.next();
        table.handshakes.insert(id, (from, cancelled.clone()));
        Handshake { id, all: self.clone(), cancelled }
    }

    /// Counts a connection after its handshake. Returns `None` if the node has too many.
    pub(crate) fn open(&self, peer: Peer, expires: Option<Timestamp>, issuer: Option<Vec<u8>>) -> Option<Counted> {
        let closed = CancellationToken::new();
        let mut table = self.table();
        match peer.identity {
            Some(PeerIdentity { node, .. }) => {
                if table.of_node(node) >= CONNECTIONS_PER_NODE {
                    tracing::warn!(%node, limit = CONNECTIONS_PER_NODE, "a node has too many connections: refusing another one");
                    return None;
                }
            }
            None => {
                let strangers = table.open.iter().filter(|(_, open)| open.peer.is_stranger());
                let by_address = strangers.map(|(id, open)| (*id, source(open.peer.addr.ip())));
                let from = source(peer.addr.ip());
                let limit = if peer.user.is_some() { USERS_PER_ADDRESS } else { STRANGERS_PER_ADDRESS };
                if let Some(oldest) = gives_way(by_address, from, limit, STRANGERS)
                    && let Some(open) = table.open.remove(&oldest)
                {
                    tracing::debug!(addr = %open.peer.addr, "a newer connection without a certificate replaces one");
                    open.close.cancel();
                }
            }
        }
        let id = table.next();
        table.open.insert(id, Open { peer, since: Instant::now(), expires, issuer, close: closed.clone() });
        Some(Counted { id, all: self.clone(), closed })
    }

    /// The open connections, each with its number.
    pub fn peers(&self) -> Vec<(u64, Peer)> {
        self.table().open.iter().map(|(id, open)| (*id, open.peer.clone())).collect()
    }

    /// Lists the connections of admitted users, oldest first: the number, the key, and the log index at the admission.
    pub fn users(&self) -> Vec<(u64, KeyDigest, LogIndex)> {
        let of = |(id, open): (&u64, &Open)| {
            let user = open.peer.user.as_ref()?;
            Some((*id, user.key, *user.admitted.get()?))
        };
        self.table().open.iter().filter_map(of).collect()
    }

    /// Closes the connections of all users. Their server outlives the listener, so they would otherwise stay open.
    pub fn close_users(&self) {
        self.table().open.values().filter(|open| open.peer.user.is_some()).for_each(|open| open.close.cancel());
    }

    /// Closes a connection, with everything on it.
    pub fn close(&self, connection: u64) {
        if let Some(open) = self.table().open.remove(&connection) {
            open.close.cancel();
        }
    }

    /// Closes connections whose certificate has expired, and those that have been open too long without one.
    pub(crate) fn close_expired(&self) {
        let (now, at) = (Instant::now(), clock::now());
        self.table().open.retain(|_, open| {
            let expired = match open.expires {
                Some(expires) => expires <= at,
                None => open.peer.is_stranger() && now.duration_since(open.since) >= STRANGER_LIFE,
            };
            if expired {
                tracing::debug!(addr = %open.peer.addr, "closing an expired connection");
                open.close.cancel();
            }
            !expired
        });
    }

    /// Closes the connections of hosts whose certificates are from none of these CAs.
    pub(crate) fn close_untrusted(&self, issuers: &[Vec<u8>]) {
        self.table().open.retain(|_, open| {
            let is_trusted = open.issuer.as_ref().is_none_or(|issuer| issuers.contains(issuer));
            if !is_trusted {
                tracing::debug!(addr = %open.peer.addr, "closing a connection with a certificate of an earlier CA");
                open.close.cancel();
            }
            is_trusted
        });
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Table {
    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn of_node(&self, node: NodeId) -> usize {
        self.open.values().filter(|open| open.peer.identity.is_some_and(|i| i.node == node)).count()
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.all.table().handshakes.remove(&self.id);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.all.table().open.remove(&self.id);
    }
}

/// Maps an IPv6 address to its /64, because one host can use all addresses in it.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & !(u128::MAX >> 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// The existing connection, if any, that a new one from this address replaces.
fn gives_way(
    present: impl Iterator<Item = (u64, IpAddr)>,
    from: IpAddr,
    per_address: usize,
    in_all: usize,
) -> Option<u64> {
    // How many connections each address has, and the oldest of them.
    let mut addresses: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
    let mut all = 0;
    for (id, address) in present {
        let (count, oldest) = addresses.entry(address).or_insert((0, id));
        (*count, *oldest) = (*count + 1, id.min(*oldest));
        all += 1;
    }
    match addresses.get(&from) {
        Some((count, oldest)) if *count >= per_address => Some(*oldest),
        _ if all >= in_all => addresses.into_values().max_by_key(|(count, _)| *count).map(|(_, oldest)| oldest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::node::Role;

    fn address(n: u8) -> IpAddr {
        [192, 0, 2, n].into()
    }

    fn peer(n: u8, node: Option<u64>) -> Peer {
        let identity = node.map(|node| PeerIdentity { node: NodeId(node), role: Role::Worker });
        Peer { addr: (address(n), 1).into(), identity, expired: None, user: None }
    }

    #[test]
    fn silent_handshakes_do_not_block_others() {
        let all = Connections::default();
        let honest = all.handshake(address(1));
        let silent: Vec<_> = (0..1000).map(|_| all.handshake(address(2))).collect();
        let there = silent.iter().filter(|h| !h.cancelled.is_cancelled()).count();
        assert_eq!(there, HANDSHAKES_PER_ADDRESS);
        // Another process at that address gets through too.
        let other = all.handshake(address(2));
        assert!(!honest.cancelled.is_cancelled() && !other.cancelled.is_cancelled());
    }

    #[test]
    fn at_the_limit_the_busiest_address_loses_a_handshake() {
        let all = Connections::default();
        let honest = all.handshake(address(1));
        let mut silent = Vec::new();
        for n in 2..=200 {
            silent.extend((0..HANDSHAKES_PER_ADDRESS).map(|_| all.handshake(address(n))));
        }
        let there = silent.iter().filter(|h| !h.cancelled.is_cancelled()).count();
        assert_eq!(there + 1, HANDSHAKES);
        assert!(!honest.cancelled.is_cancelled());
    }

    #[test]
    fn a_subnet_of_ipv6_is_one_address() {
        let v6 = |text: &str| source(text.parse().unwrap());
        assert_eq!(v6("2001:db8::1"), v6("2001:db8::ffff:1"));
        assert_ne!(v6("2001:db8::1"), v6("2001:db8:0:1::1"));
        assert_eq!(v6("::ffff:192.0.2.1"), address(1));
    }

    #[test]
    fn connections_are_limited_by_address_and_by_node() {
        let all = Connections::default();
        let strangers: Vec<_> = (0..100).map(|_| all.open(peer(1, None), None, None).unwrap()).collect();
        assert_eq!(strangers.iter().filter(|c| !c.closed.is_cancelled()).count(), STRANGERS_PER_ADDRESS);
        let node: Vec<_> = (0..2000).map_while(|_| all.open(peer(1, Some(7)), None, None)).collect();
        assert_eq!(node.len(), CONNECTIONS_PER_NODE);
        assert!(all.open(peer(1, Some(8)), None, None).is_some(), "another node has its own number");
        drop(node);
        assert!(all.open(peer(1, Some(7)), None, None).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_without_a_valid_certificate_are_closed() {
        let all = Connections::default();
        let now = clock::now();
        let stranger = all.open(peer(1, None), None, None).unwrap();
        let expired = all.open(peer(2, Some(1)), Some(Timestamp(now.0 - 1)), None).unwrap();
        let valid = all.open(peer(2, Some(1)), Some(Timestamp(now.0 + 3_600_000)), None).unwrap();
        all.close_expired();
        assert!(!stranger.closed.is_cancelled() && expired.closed.is_cancelled());
        tokio::time::advance(STRANGER_LIFE).await;
        all.close_expired();
        assert!(stranger.closed.is_cancelled() && !valid.closed.is_cancelled());
    }
}
