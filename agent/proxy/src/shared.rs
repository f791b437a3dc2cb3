//! What all connections of a proxy share, and how many of them there may be.

use shoal_rt::mutex::lock;
use std::{
    collections::{HashMap, hash_map::Entry},
    io,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, atomic::AtomicBool},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::{access::AccessLog, certificates::Certificates, table::Table};

/// One client may have at most this part of all connections, so that it cannot shut the others out.
const CLIENT_SHARE: usize = 4;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: watch::Sender<Arc<Table>>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) tls: Arc<rustls::ServerConfig>,
    pub(crate) log: AccessLog,
    pub(crate) is_retiring: AtomicBool,
    pub(crate) free: Arc<Semaphore>,
    max_connections: usize,
    clients: Mutex<HashMap<IpAddr, usize>>,
}

/// The right to one connection. It is given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Admission {
    shared: Arc<Shared>,
    client: IpAddr,
    _permit: OwnedSemaphorePermit,
}

impl Shared {
    pub(crate) fn new(max_connections: usize, log: AccessLog) -> io::Result<Self> {
        let certificates = Arc::<Certificates>::default();
        Ok(Self {
            table: watch::Sender::default(),
            tls: Arc::new(Arc::clone(&certificates).server().map_err(io::Error::other)?),
            certificates,
            log,
            is_retiring: AtomicBool::new(false),
            free: Arc::new(Semaphore::new(max_connections)),
            max_connections,
            clients: Mutex::default(),
        })
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.borrow())
    }

    pub(crate) fn connections(&self) -> usize {
        lock(&self.clients).values().sum()
    }

    /// `None` if the client has its share already. This host and trusted senders speak for many clients, and have no share.
    pub(crate) fn admit(self: &Arc<Self>, peer: IpAddr, permit: OwnedSemaphorePermit) -> Option<Admission> {
        let has_share = !peer.is_loopback() && !self.table.borrow().trusts(peer);
        // A client usually has a whole /64.
        let client = match peer {
            IpAddr::V4(_) => peer,
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        };
        let mut clients = lock(&self.clients);
        let count = clients.entry(client).or_default();
        if has_share && *count >= self.max_connections.div_ceil(CLIENT_SHARE) {
            return None;
        }
        *count += 1;
        Some(Admission { shared: Arc::clone(self), client, _permit: permit })
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.shared.clients).entry(self.client) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_gets_a_quarter_of_the_connections() {
        let shared = Arc::new(Shared::new(8, AccessLog::default()).unwrap());
        let admit = |ip: &str| shared.admit(ip.parse().unwrap(), Arc::clone(&shared.free).try_acquire_owned().unwrap());
        let mut open = Vec::from(["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:0:1::1"].map(admit));
        assert_eq!(Vec::from_iter(open.iter().map(Option::is_some)), [true, true, false, true]);
        open.remove(0);
        assert!(admit("2001:db8::3").is_some());
        assert!(["127.0.0.1"; 5].map(admit).iter().all(Option::is_some));
        assert_eq!(shared.connections(), 2);
    }
}
