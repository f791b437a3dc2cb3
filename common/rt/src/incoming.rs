//! Accepts connections from other hosts, and passes them to tonic's server after the TLS handshake.

use futures::Stream;
use rustix::io::Errno;
use shoal_common::{Timestamp, node::Role};
use socket2::{Domain, Socket, Type};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::AsFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::mpsc,
};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::{Server, server::Connected};

use crate::{
    Credentials, Peer, PeerIdentity, UserPeer,
    apart::{self, Threads},
    clock,
    connections::{Connections, Counted},
    handshake::{Configs, Queues},
    peer::issuer,
    tls::{self, Purpose},
};

/// The limit of connections that have finished their handshake and wait for the server.
const READY: usize = 64;
/// The listen backlog: how many connections the kernel accepts in advance.
const BACKLOG: i32 = 1024;
/// How often expired certificates are looked for.
const EXPIRY_CHECK: Duration = Duration::from_secs(1);

/// After this time a connection accepts no new calls. So the next call begins with a handshake and with current
/// certificates. Running calls continue.
pub const CONNECTION_AGE: Duration = Duration::from_secs(3600);
/// The limit of concurrent calls on one connection; HTTP/2 makes further ones wait. A manager follows the logs of all
/// tasks of a host on one connection.
const STREAMS: u32 = 1024;
/// Limit for the headers of one call. Ours are below 1 KiB.
const HEADER_BYTES: u32 = 16 << 10;
/// A connection gets a ping after this silence. It is longer than the heartbeat period of 10,000 hosts, or a ping would
/// follow each heartbeat.
const PING_AFTER: Duration = Duration::from_secs(8);
/// If a ping gets no answer in this time, the connection is closed.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How much a user's client may send before an answer. It fills 1 Gbit/s at a round trip of 50 ms.
pub const UPLOAD_WINDOW_BYTES: u32 = 8 << 20;

/// The server for other hosts, with limits for each connection.
pub fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(PING_AFTER))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .max_connection_age(CONNECTION_AGE)
        .max_concurrent_streams(STREAMS)
        .http2_max_header_list_size(HEADER_BYTES)
}

/// A stream of authenticated connections.
#[derive(Debug)]
pub struct Incoming {
    ready: mpsc::Receiver<io::Result<Connection>>,
    connections: Connections,
}

/// The incoming connections, divided among four servers. The servers for hosts have their own threads.
#[derive(Debug)]
pub struct Divided {
    pub calls: Incoming,
    pub raft: Incoming,
    pub heartbeats: Incoming,
    pub users: Incoming,
    pub host_queues: HostQueues,
}

/// The queues in which a connecting host waits until its first heartbeat is read.
#[derive(Debug, Clone)]
pub struct HostQueues {
    handshakes: Arc<Queues>,
    heartbeats: Handle,
}

impl HostQueues {
    /// Waits in each of them, like a host.
    pub async fn pass(self) {
        self.handshakes.pass().await;
        apart::on(&self.heartbeats, async {}).await;
    }
}

type Queue = mpsc::Sender<io::Result<Connection>>;

/// The servers that connections go to.
#[derive(Clone)]
enum Servers {
    One(Queue),
    Divided { threads: Threads, calls: Queue, raft: Queue, heartbeats: Queue, users: Queue },
}

impl Servers {
    /// Passes a connection to its server. If the server has ended, the connection is closed.
    async fn pass(&self, connection: Connection) {
        let _ = match self {
            Self::One(server) => server.send(Ok(connection)).await,
            Self::Divided { users, .. } if connection.peer.user.is_some() => users.send(Ok(connection)).await,
            Self::Divided { threads, calls, raft, heartbeats, .. } => match connection.purpose() {
                Purpose::Calls => calls.send(connection.moved_to(&threads.hosts)).await,
                Purpose::Raft => raft.send(connection.moved_to(&threads.raft)).await,
                Purpose::Heartbeats => heartbeats.send(connection.moved_to(&threads.heartbeats)).await,
            },
        };
    }
}

impl Incoming {
    /// Accepts on `listener` until `shutdown`. Each handshake uses the certificate that is in force then.
    pub fn new(listener: TcpListener, credentials: Credentials, shutdown: CancellationToken) -> Self {
        let (calls, ready) = mpsc::channel(READY);
        let connections = start(listener, credentials, shutdown, Servers::One(calls), Arc::default());
        Self { ready, connections }
    }

    /// Like [`Incoming::new`], with a server for each [`Purpose`].
    pub fn divided(
        listener: TcpListener,
        credentials: Credentials,
        shutdown: CancellationToken,
        threads: Threads,
    ) -> Divided {
        let [(calls, for_calls), (raft, for_raft), (heartbeats, for_heartbeats), (users, for_users)] =
            [READY; 4].map(mpsc::channel);
        let host_queues = HostQueues { handshakes: Arc::default(), heartbeats: threads.heartbeats.clone() };
        let servers = Servers::Divided { threads, calls, raft, heartbeats, users };
        let connections = start(listener, credentials, shutdown, servers, Arc::clone(&host_queues.handshakes));
        let of = |ready| Self { ready, connections: connections.clone() };
        Divided {
            calls: of(for_calls),
            raft: of(for_raft),
            heartbeats: of(for_heartbeats),
            users: of(for_users),
            host_queues,
        }
    }

    /// All open connections that were accepted here.
    pub fn connections(&self) -> Connections {
        self.connections.clone()
    }
}

fn start(
    listener: TcpListener,
    credentials: Credentials,
    shutdown: CancellationToken,
    servers: Servers,
    queues: Arc<Queues>,
) -> Connections {
    let connections = Connections::default();
    let (all, lines) = (connections.clone(), credentials.switchboard().opened());
    tokio::spawn(async move {
        tokio::select! {
            () = accept(listener, lines, credentials.clone(), all.clone(), servers, queues) => {}
            () = expire(all, credentials) => {}
            () = shutdown.cancelled() => {}
        }
    });
    connections
}

async fn expire(connections: Connections, credentials: Credentials) {
    loop {
        crate::clock::tick(EXPIRY_CHECK).await;
        connections.close_expired();
        let identity = credentials.current();
        if !identity.trust.is_empty() {
            connections.close_untrusted(&identity.roots().iter().filter_map(|root| issuer(root)).collect::<Vec<_>>());
        }
    }
}

/// Serves the `lines` that this host has opened like the connections that it accepts.
async fn accept(
    listener: TcpListener,
    mut lines: mpsc::Receiver<(TcpStream, SocketAddr)>,
    credentials: Credentials,
    connections: Connections,
    servers: Servers,
    queues: Arc<Queues>,
) {
    let mut identity = credentials.current();
    let mut acceptor = Configs::of(&identity);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(line) = lines.recv() => Ok(line),
        };
        let (stream, addr) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // This process is out of descriptors, or a connection was reset in the backlog. The listener itself is
                // fine.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let current = credentials.current();
        if !Arc::ptr_eq(&current, &identity) {
            acceptor = Configs::of(&current);
            identity = current;
        }
        let acceptor = match &acceptor {
            Ok(acceptor) => acceptor.clone(),
            Err(error) => {
                tracing::error!(%error, "cannot serve other hosts");
                continue;
            }
        };
        let servers = servers.clone();
        let (connections, handshake) = (connections.clone(), connections.handshake(addr.ip()));
        let (queues, switchboard) = (Arc::clone(&queues), credentials.switchboard().clone());
        tokio::spawn(async move {
            let _ = stream.set_nodelay(true);
            let sorted = handshake.cancelled.run_until_cancelled(switchboard.sort(stream)).await;
            let Some(stream) = sorted.flatten() else { return };
            let shaken = tokio::select! {
                shaken = queues.shake(&acceptor, stream) => shaken,
                () = handshake.cancelled.cancelled() => return,
            };
            drop(handshake);
            let stream = match shaken {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => return tracing::debug!(%addr, %error, "TLS handshake failed"),
                Err(_) => return tracing::debug!(%addr, "TLS handshake timed out"),
            };
            let Some((peer, counted)) = count(&connections, addr, &stream) else { return };
            servers.pass(Connection::new(stream, peer, counted)).await;
        });
    }
}

/// Identifies the peer and counts its connection. Returns `None` if the connection is refused.
fn count(connections: &Connections, addr: SocketAddr, stream: &TlsStream<TcpStream>) -> Option<(Peer, Counted)> {
    let session = stream.get_ref().1;
    let certificate = session.peer_certificates().and_then(<[_]>::first);
    // No CA has signed a user's certificate, so the names in it mean nothing.
    if let Some(key) = certificate.and_then(|certificate| tls::user::key_of(certificate)) {
        let user = UserPeer { key, admitted: Arc::default() };
        let peer = Peer { addr, identity: None, expired: None, user: Some(user) };
        return Some((peer.clone(), connections.open(peer, None, None)?));
    }
    if session.alpn_protocol() == Some(tls::user::PROTOCOL) {
        return None;
    }
    let (identity, life) = certificate.and_then(|certificate| peer_identity(certificate)).unzip();
    // One that was issued while a clock was ahead is as good as an expired one: it can only be renewed.
    let is_expired = life.is_some_and(|(issued, expires)| !(issued..expires).contains(&clock::now()));
    let expires = life.map(|(_, expires)| expires);
    let (identity, expired) = if is_expired { (None, identity) } else { (identity, None) };
    let peer = Peer { addr, identity, expired, user: None };
    let issuer = certificate.and_then(|certificate| issuer(certificate));
    Some((peer.clone(), connections.open(peer, expires.filter(|_| !is_expired), issuer)?))
}

/// The identity of the peer, and when its certificate expires.
fn peer_identity(certificate: &[u8]) -> Option<(PeerIdentity, (Timestamp, Timestamp))> {
    match PeerIdentity::of_certificate(certificate) {
        Ok(found) => Some(found),
        Err(error) => {
            tracing::warn!(%error, "a certificate of our CA does not belong to a node");
            None
        }
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.ready.poll_recv(cx)
    }
}

/// A TLS connection and its peer.
#[derive(Debug)]
pub struct Connection {
    stream: TlsStream<TcpStream>,
    peer: Peer,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    _counted: Counted,
}

impl Connection {
    fn new(stream: TlsStream<TcpStream>, peer: Peer, counted: Counted) -> Self {
        let closed = Box::pin(counted.closed.clone().cancelled_owned());
        Self { stream, peer, closed, _counted: counted }
    }

    /// Chooses the server for this connection. Only managers may reach the Raft server, and only hosts of the cluster
    /// may reach the heartbeat server.
    fn purpose(&self) -> Purpose {
        match (Purpose::agreed(self.stream.get_ref().1.alpn_protocol()), self.peer.identity.map(|peer| peer.role)) {
            (Some(Purpose::Raft), Some(Role::Manager)) => Purpose::Raft,
            (Some(Purpose::Heartbeats), Some(_)) => Purpose::Heartbeats,
            _ => Purpose::Calls,
        }
    }

    /// Moves the connection to the runtime of `threads`, which then waits for its data.
    fn moved_to(mut self, threads: &Handle) -> io::Result<Self> {
        let socket = self.stream.get_mut().0;
        let copy = socket.as_fd().try_clone_to_owned()?;
        let _runtime = threads.enter();
        *socket = TcpStream::from_std(copy.into())?;
        Ok(self)
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;
    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // An HTTP/2 connection always waits to read, so it notices the closing at once, and ends all its calls.
        if self.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    /// Without vectored writes, HTTP/2 would need separate system calls for the head of a frame and for its data.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Binds a listener. `[::]` takes connections of both families, also on a host without IPv6. The error contains the
/// address.
pub fn listen(addr: SocketAddr) -> Result<TcpListener, ListenError> {
    let bound = bind(addr).or_else(|error| match addr {
        // The kernel has no IPv6 if it was booted with `ipv6.disable=1`.
        SocketAddr::V6(v6) if v6.ip().is_unspecified() && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            bind((Ipv4Addr::UNSPECIFIED, v6.port()).into())
        }
        SocketAddr::V4(_) | SocketAddr::V6(_) => Err(error),
    });
    bound.map_err(|source| ListenError { addr, source })
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {addr}")]
pub struct ListenError {
    pub addr: SocketAddr,
    #[source]
    pub source: io::Error,
}
