//! Channels to other hosts.

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use shoal_common::NodeId;
use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use crate::{
    Credentials, introduction, line, peer,
    tls::{self, Purpose},
    token::CaDigest,
    turns::Turns,
};

/// The limits of a channel.
#[derive(Debug, Clone, Copy)]
struct Limits {
    connect: Duration,
    /// An idle connection whose other end vanished is noticed after twice this time.
    keepalive: Duration,
    /// How much the kernel may hold that it has not sent yet. `None` leaves that to the kernel.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has managers"))]
    unsent_bytes: Option<u32>,
}

/// The timeout of TCP alone, which the other kernel answers however busy its daemon is. TCP would pause for longer and longer.
pub const REACH_TIMEOUT: Duration = Duration::from_secs(3);
const USUAL: Limits = Limits { connect: Duration::from_secs(3), keepalive: Duration::from_secs(2), unsent_bytes: None };
/// Raft's heartbeats and the keepalive share their connection with entries. Behind a full socket buffer on a slow link, they
/// would wait for seconds, and fail.
const RAFT: Limits = Limits { unsent_bytes: Some(32 << 10), ..USUAL };
/// The keepalive of a session is long, because its heartbeats already detect a lost manager (see [`crate::Tempo`]).
/// Frequent pings of 10,000 hosts would cost the managers more than all heartbeats.
pub const SESSION_KEEPALIVE: Duration = Duration::from_secs(30);

/// The expected peer. Other certificates are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    Node(NodeId),
    AnyManager,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Setup(#[from] tls::SetupError),
    #[error("cannot reach {addr}")]
    Connect {
        addr: SocketAddr,
        #[source]
        source: tonic::transport::Error,
    },
}

/// Connects to a host at once, not lazily. When the connection reaches its age limit, the channel reconnects with the
/// current certificate, because the first one may have expired.
pub async fn connect(addr: SocketAddr, expect: Expect, credentials: &Credentials) -> Result<Channel, Error> {
    connect_for(Purpose::Calls, USUAL, addr, expect, credentials).await
}

/// A channel of an agent's session. It waits long for a busy manager, so the caller tries others meanwhile.
pub async fn connect_session(
    purpose: Purpose,
    addr: SocketAddr,
    manager: NodeId,
    credentials: &Credentials,
) -> Result<Channel, Error> {
    let limits = Limits { connect: SESSION_KEEPALIVE, keepalive: SESSION_KEEPALIVE, ..USUAL };
    connect_for(purpose, limits, addr, Expect::Node(manager), credentials).await
}

/// A channel to another member of the Raft group.
pub async fn connect_raft(addr: SocketAddr, manager: NodeId, credentials: &Credentials) -> Result<Channel, Error> {
    connect_for(Purpose::Raft, RAFT, addr, Expect::Node(manager), credentials).await
}

async fn connect_for(
    purpose: Purpose,
    limits: Limits,
    addr: SocketAddr,
    expect: Expect,
    credentials: &Credentials,
) -> Result<Channel, Error> {
    let credentials = credentials.clone();
    let addr =
        credentials.itself.borrow().filter(|_| expect == Expect::Node(credentials.current().node)).unwrap_or(addr);
    // Raft has only one connection to each member, so it does not queue for a turn to shake hands.
    let turns = (purpose != Purpose::Raft).then(|| credentials.turns.clone());
    let user_agent = introduction::user_agent(&credentials.introduction());
    channel(addr, expect, limits, turns, None, user_agent, move || tls::client(&credentials.current(), purpose)).await
}

/// A manager's channel to a worker, which opens a line if it cannot be dialled. Also returns whether it has.
pub async fn connect_worker(
    addr: SocketAddr,
    worker: NodeId,
    credentials: &Credentials,
    ask: line::Ask,
) -> Result<(Channel, bool), Error> {
    let (credentials, has_line) = (credentials.clone(), Arc::new(AtomicBool::new(false)));
    let lines =
        line::Connector { switchboard: credentials.switchboard().clone(), ask, has_line: Arc::clone(&has_line) };
    let (turns, user_agent) = (credentials.turns.clone(), introduction::user_agent(&credentials.introduction()));
    let config = move || tls::client(&credentials.current(), Purpose::Calls);
    let connected = channel(addr, Expect::Node(worker), USUAL, Some(turns), Some(lines), user_agent, config).await?;
    Ok((connected, has_line.load(Ordering::Relaxed)))
}

/// A channel to whichever machine answers as this node at `addr`, even if that is this host's own node.
pub async fn connect_at(addr: SocketAddr, node: NodeId, credentials: &Credentials) -> Result<Channel, Error> {
    let (credentials, user_agent) = (credentials.clone(), introduction::user_agent(&credentials.introduction()));
    channel(addr, Expect::Node(node), USUAL, None, None, user_agent, move || {
        tls::client(&credentials.current(), Purpose::Calls)
    })
    .await
}

/// Which manager of this host's cluster answers at `addr`, by its certificate.
pub async fn manager_at(addr: SocketAddr, credentials: &Credentials) -> io::Result<NodeId> {
    let tls = TlsConnector::from(tls::client(&credentials.current(), Purpose::Calls).map_err(io::Error::other)?);
    let name = peer::server_name(peer::MANAGER_NAME.to_owned());
    let stream = timeout(USUAL.connect, async { tls.connect(name, TcpStream::connect(addr).await?).await }).await??;
    let certificate =
        stream.get_ref().1.peer_certificates().and_then(<[_]>::first).ok_or(io::ErrorKind::InvalidData)?;
    let (manager, _) = peer::PeerIdentity::of_certificate(certificate).map_err(io::Error::other)?;
    Ok(manager.node)
}

/// The channel from a joining host to a manager whose CA has this digest.
pub async fn connect_joiner(addr: SocketAddr, ca: CaDigest) -> Result<Channel, Error> {
    channel(addr, Expect::AnyManager, USUAL, None, None, "shoal".to_owned(), move || tls::joiner(ca)).await
}

async fn channel<C>(
    addr: SocketAddr,
    expect: Expect,
    limits: Limits,
    turns: Option<Turns>,
    lines: Option<line::Connector>,
    user_agent: String,
    config: C,
) -> Result<Channel, Error>
where
    C: Fn() -> Result<Arc<ClientConfig>, tls::SetupError> + Send + Sync + 'static,
{
    // If the certificate is unusable, fail here with an error that says so.
    config()?;
    let config = Arc::new(config);
    let name = peer::server_name(match expect {
        Expect::Node(node) => peer::node_name(node),
        Expect::AnyManager => peer::MANAGER_NAME.to_owned(),
    });
    let connector = tower::service_fn(move |_| {
        let (config, name, turns, lines) = (Arc::clone(&config), name.clone(), turns.clone(), lines.clone());
        async move {
            let turn = match &turns {
                Some(turns) => turns.next(addr).await,
                None => None,
            };
            let tls = TlsConnector::from(config().map_err(io::Error::other)?);
            let stream = if let Some(lines) = lines {
                lines.connect(addr, tls, name).await?
            } else {
                let stream = timeout(REACH_TIMEOUT, TcpStream::connect(addr)).await??;
                stream.set_nodelay(true)?;
                #[cfg(target_os = "linux")]
                if let Some(bytes) = limits.unsent_bytes {
                    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(bytes)?;
                }
                tls.connect(name, stream).await?
            };
            if turn.is_some() {
                // The server finishes its TLS handshake after this client does. Wait for its first data, which shows that it has.
                stream.get_ref().0.readable().await?;
            }
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    // The scheme matters only to tonic. The connector above always speaks TLS.
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .and_then(|it| it.user_agent(user_agent))
        .map_err(|source| Error::Connect { addr, source })?;
    endpoint
        .connect_timeout(limits.connect)
        // Each call has its own window. So calls whose readers pause cannot hold up the others of this connection.
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(limits.keepalive)
        .keep_alive_timeout(limits.keepalive)
        .keep_alive_while_idle(true)
        .connect_with_connector(connector)
        .await
        .map_err(|source| Error::Connect { addr, source })
}

/// The largest flow-control window that HTTP/2 allows.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// The innermost cause of an error, for people: tonic's own text is "transport error".
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
