//! Keeps a container's sockets to upstream servers for its next queries. To open and close a socket takes longer than to
//! use it.
//!
//! Each query still comes from a random port (RFC 5452). A socket whose port the kernel chose loses that port when it is
//! disconnected, and gets another one with the next `connect` (`__udp_disconnect` in Linux).

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::net::{TcpStream, UdpSocket};

use crate::upstream::Way;

/// The sockets are closed when their container has asked nothing for this long.
pub(crate) const IDLE: Duration = Duration::from_millis(100);
/// Unused sockets of one container. Each holds a file descriptor.
const SOCKETS: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Spare(Mutex<Option<Arc<Reusing>>>);

#[derive(Debug)]
struct Reusing {
    way: Arc<dyn Way>,
    sockets: Mutex<Vec<(SocketAddr, UdpSocket)>>,
}

impl Spare {
    /// The same way, with the sockets that it has opened before. Those of another way may be in another namespace.
    pub(crate) fn on(&self, way: &Arc<dyn Way>) -> Arc<dyn Way> {
        let mut kept = lock(&self.0);
        kept.take_if(|kept| !Arc::ptr_eq(&kept.way, way));
        kept.get_or_insert_with(|| Arc::new(Reusing { way: Arc::clone(way), sockets: Mutex::default() })).clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_none()
    }

    pub(crate) fn close(&self) {
        lock(&self.0).take();
    }
}

impl Way for Reusing {
    fn udp(&self, local: SocketAddr) -> BoxFuture<'_, io::Result<UdpSocket>> {
        match lock(&self.sockets).pop().filter(|(bound, _)| *bound == local) {
            Some((_, socket)) => ready(Ok(socket)).boxed(),
            None => self.way.udp(local),
        }
    }

    fn tcp(&self, server: SocketAddr) -> BoxFuture<'_, io::Result<TcpStream>> {
        self.way.tcp(server)
    }

    fn done(&self, local: SocketAddr, socket: UdpSocket) {
        if rustix::net::connect_unspec(&socket).is_ok() {
            let mut sockets = lock(&self.sockets);
            sockets.push((local, socket));
            sockets.truncate(SOCKETS);
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OwnWay;
    use rustix::net::sockopt::socket_cookie;
    use std::collections::BTreeSet;

    /// The socket and the port of one query.
    async fn ask(way: &dyn Way) -> (u64, u16) {
        let local = "0.0.0.0:0".parse().unwrap();
        let socket = way.udp(local).await.unwrap();
        socket.connect("127.0.0.1:53").await.unwrap();
        let used = (socket_cookie(&socket).unwrap(), socket.local_addr().unwrap().port());
        way.done(local, socket);
        used
    }

    #[tokio::test]
    async fn a_socket_is_used_again_with_another_port_but_never_on_another_way() {
        let [way, other]: [Arc<dyn Way>; 2] = [Arc::new(OwnWay), Arc::new(OwnWay)];
        let (spare, mut used) = (Spare::default(), Vec::new());
        for _ in 0..20 {
            used.push(ask(&*spare.on(&way)).await);
        }
        let (sockets, ports): (BTreeSet<_>, BTreeSet<_>) = used.into_iter().unzip();
        assert!(sockets.len() == 1 && ports.len() > 15, "{sockets:?} {ports:?}");
        assert!(!sockets.contains(&ask(&*spare.on(&other)).await.0));
    }
}
