//! The server's side of TLS handshakes, and the order in which they run.

use rustls::{ServerConfig, server::Acceptor};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::Semaphore,
    time::{error::Elapsed, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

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
/// A manager's first message is some 300 bytes long.
const HELLO_BYTES: usize = 1024;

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

    async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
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
        // A client that sends nothing gets no turn.
        let turn = timeout(HANDSHAKE_TIMEOUT, self.queue_of(&stream)).await?.acquire().await;
        // The client may have disconnected while it waited for its turn.
        if stream.ready(Interest::READABLE).await.is_ok_and(|ready| ready.is_read_closed()) {
            return Ok(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        let shaking = timeout(HANDSHAKE_TIMEOUT, configs.accept(stream));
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

    /// Waits for the client's first bytes, and leaves them in the socket.
    async fn queue_of(&self, stream: &TcpStream) -> &Semaphore {
        let mut hello = [0; HELLO_BYTES];
        let length = stream.peek(&mut hello).await.unwrap_or(0);
        if first_purpose(&hello[..length]) == Some(Purpose::Raft) { &self.raft } else { &self.others }
    }
}

/// The purpose that a ClientHello names first. `None` if these bytes are no whole ClientHello.
fn first_purpose(mut hello: &[u8]) -> Option<Purpose> {
    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut hello).ok()?;
    let accepted = acceptor.accept().ok()??;
    Purpose::agreed(accepted.client_hello().alpn()?.next())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    fn hello(protocol: &str) -> Vec<u8> {
        let config = ClientConfig::builder_with_provider(crate::tls::provider()).with_safe_default_protocol_versions();
        let mut config = config.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let mut bytes = Vec::new();
        ClientConnection::new(config.into(), "node".try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn only_managers_pass_the_queue_of_hosts() {
        let (listener, queues) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Queues::default());
        let raft = hello("shoal-raft");
        for (sent, passes) in [
            (&raft[..], true),
            (&raft[..raft.len() - 1], false),
            (&hello("h2"), false),
            (&hello("shoal-heartbeats"), false),
            (b"GET /shoal-raft", false),
        ] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(sent).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            assert_eq!(std::ptr::eq(queues.queue_of(&stream).await, &queues.raft), passes, "{sent:?}");
            assert_eq!(stream.try_read(&mut [0; HELLO_BYTES]).unwrap(), sent.len());
        }
    }
}
