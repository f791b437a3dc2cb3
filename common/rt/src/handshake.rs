//! The server's side of TLS handshakes, and the order in which they run.

use futures::FutureExt as _;
use rustls::{
    ServerConfig,
    server::{Acceptor, ClientHello},
};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::Semaphore,
    time::{error::Elapsed, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, server::TlsStream};

use crate::{
    Identity,
    tls::{self, Purpose},
};

/// A handshake that takes longer is aborted, which stops slowloris attacks. A normal one takes two round trips and some
/// 2 ms of work.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How many handshakes run at once on each core. The others wait for a turn. If a thousand hosts that connect together
/// all shook hands at once, all would time out and try again.
const TURNS_PER_CORE: usize = 16;
/// How long a handshake may hold its turn. A slower one continues, but frees the turn, so that it delays no other host.
const TURN: Duration = Duration::from_millis(250);

/// The TLS configurations for hosts and for users, which share a port.
#[derive(Clone)]
pub(crate) struct Configs {
    hosts: Arc<ServerConfig>,
    users: Arc<ServerConfig>,
}

impl Configs {
    pub(crate) fn of(identity: &Identity) -> Result<Self, tls::SetupError> {
        Ok(Self { hosts: tls::server(identity)?, users: tls::user::server(identity)? })
    }

    async fn accept(&self, begun: StartHandshake<TcpStream>) -> io::Result<TlsStream<TcpStream>> {
        let is_user = begun.client_hello().alpn().is_some_and(|mut offered| offered.any(|p| p == tls::user::PROTOCOL));
        begun.into_stream(Arc::clone(if is_user { &self.users } else { &self.hosts })).await
    }
}

/// The turns for handshakes. When a leader dies, its hosts all connect to the other managers. The election and the relayed
/// heartbeats must not wait behind them, so connections between managers have a queue of their own.
///
/// Any client can ask for that queue. It gains nothing else by that, because its certificate decides where it is served.
#[derive(Debug)]
pub(crate) struct Queues {
    raft: Semaphore,
    others: Semaphore,
}

impl Default for Queues {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { raft: Semaphore::new(TURNS_PER_CORE), others: Semaphore::new(cores * TURNS_PER_CORE) }
    }
}

impl Queues {
    /// Waits for a turn, and then runs the handshake. The timeout starts with the turn.
    pub(crate) async fn shake(
        &self,
        configs: &Configs,
        stream: TcpStream,
    ) -> Result<io::Result<TlsStream<TcpStream>>, Elapsed> {
        // Only a whole ClientHello gets a turn. With a post-quantum key, it may come in several segments.
        let begun = match timeout(HANDSHAKE_TIMEOUT, LazyConfigAcceptor::new(Acceptor::default(), stream)).await? {
            Ok(begun) => begun,
            Err(error) => return Ok(Err(error)),
        };
        let queue = self.queue_of(&begun.client_hello());
        let turn = queue.acquire().await;
        // The client may have disconnected while it waited for its turn.
        if has_closed(&begun.io) {
            return Ok(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        let shaking = timeout(HANDSHAKE_TIMEOUT, configs.accept(begun));
        tokio::pin!(shaking);
        if let Ok(shaken) = timeout(TURN, &mut shaking).await {
            return shaken;
        }
        drop(turn);
        shaking.await
    }

    /// Waits for a host's turn, and gives it back.
    pub(crate) async fn pass(&self) {
        drop(self.others.acquire().await);
    }

    fn queue_of(&self, hello: &ClientHello<'_>) -> &Semaphore {
        let first = hello.alpn().and_then(|mut offered| offered.next());
        if Purpose::agreed(first) == Some(Purpose::Raft) { &self.raft } else { &self.others }
    }
}

fn has_closed(stream: &TcpStream) -> bool {
    matches!(stream.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    fn hello(protocol: &str) -> Vec<u8> {
        let config = ClientConfig::builder_with_provider(crate::tls::provider()).with_safe_default_protocol_versions();
        let mut config = config.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let mut bytes = Vec::new();
        ClientConnection::new(config.into(), "node".try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_managers_pass_the_queue_of_hosts() {
        let queues = Queues::default();
        for (protocol, passes) in [("shoal-raft", true), ("h2", false), ("shoal-heartbeats", false)] {
            let mut acceptor = Acceptor::default();
            acceptor.read_tls(&mut &hello(protocol)[..]).unwrap();
            let accepted = acceptor.accept().unwrap().unwrap();
            assert_eq!(std::ptr::eq(queues.queue_of(&accepted.client_hello()), &queues.raft), passes, "{protocol}");
        }
    }
}
