//! One open network namespace: a handle on it, and sockets that belong to it.

use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use parking_lot::{Mutex, MutexGuard};
use shoal_plan::{Firewall, Flow, Ns};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::PathBuf,
    sync::Arc,
};
use tokio::runtime;

use crate::{
    monitor::{Dirty, Monitor, Subscriptions},
    netlink::{Refusal, Socket, conntrack::Among, drops},
    netns::{self, Identity},
    sysctl, tables,
};

/// The open `/proc` files that list a namespace's legacy `iptables` tables. Any thread can read them, which saves the 2
/// ms that it takes to enter the namespace.
pub(crate) type Lists = BTreeMap<Firewall, fs::File>;

/// The cached conntrack entries of a namespace. They are valid while our nftables table there has the hash `digest`.
#[derive(Debug)]
pub(crate) struct FlowCache {
    pub(crate) digest: String,
    pub(crate) flows: BTreeSet<Flow>,
    /// The connections that have to be read again.
    pub(crate) stale: BTreeSet<Among>,
}

/// An open network namespace. It exists at least until this is dropped.
#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) ns: Ns,
    pub(crate) identity: Option<Identity>,
    fd: OwnedFd,
    route: Mutex<Socket>,
    filter: Mutex<Socket>,
    pub(crate) tables: Mutex<tables::TableRecords>,
    pub(crate) sysctls: Mutex<sysctl::Open>,
    pub(crate) flows: Mutex<Option<FlowCache>>,
    pub(crate) firewalls: Mutex<Lists>,
    /// It is opened by the first call of [`Self::dropped`].
    drops: Mutex<Option<Socket>>,
    _monitor: Monitor,
}

impl Namespace {
    /// Subscribes to changes before it opens the other sockets, so that no change is missed.
    pub(crate) fn open(
        ns: Ns,
        identity: Option<Identity>,
        fd: OwnedFd,
        memory: PathBuf,
        dirty: &Arc<Dirty>,
        runtime: &runtime::Handle,
    ) -> io::Result<Self> {
        let (subscriptions, route, filter) = netns::enter(&fd, || -> io::Result<_> {
            let subscriptions = Subscriptions::open()?;
            let route = Socket::open(NETLINK_ROUTE)?;
            route.check_strictly()?;
            Ok((subscriptions, route, Socket::open(NETLINK_NETFILTER)?))
        })??;
        let monitor = subscriptions.listen(ns, dirty.clone(), runtime);
        Ok(Self {
            ns,
            identity,
            fd,
            route: Mutex::new(route),
            filter: Mutex::new(filter),
            tables: Mutex::new(tables::TableRecords::load(memory)),
            sysctls: Mutex::default(),
            flows: Mutex::new(None),
            firewalls: Mutex::default(),
            drops: Mutex::default(),
            _monitor: monitor,
        })
    }

    /// The socket for links, addresses, routes and neighbours. It stays usable if another user panics: sequence numbers
    /// tell its unread answers from new ones.
    pub(crate) fn route(&self) -> MutexGuard<'_, Socket> {
        self.route.lock()
    }

    /// The socket for nftables and conntrack.
    pub(crate) fn filter(&self) -> MutexGuard<'_, Socket> {
        self.filter.lock()
    }

    /// The packets that a policy has dropped since the last call.
    pub(crate) fn dropped(&self) -> Result<Vec<Vec<u8>>, Refusal> {
        let mut socket = self.drops.lock();
        if socket.is_none() {
            *socket = Some(self.enter(drops::subscribe)??);
        }
        Ok(socket.as_mut().map(drops::read).unwrap_or_default())
    }

    /// Runs `f` inside the namespace.
    pub(crate) fn enter<T: Send>(&self, f: impl FnOnce() -> T + Send) -> io::Result<T> {
        netns::enter(self.fd.as_fd(), f)
    }
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
