//! Accepts the connections of clients, and serves each on one thread until it ends or exceeds a limit.

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use std::{
    io,
    net::{IpAddr, TcpListener},
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    activity::{Activity, CHECK_EVERY, HEAD_TIMEOUT, now_ms},
    answer::answer,
    batch::Batched,
    certificates::H2,
    exchange::Client,
    limits,
    shared::Shared,
    socket::Socket,
    visitor::{self, Preamble},
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after the kernel has refused to accept, as when no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// What a connection of HTTP/2 needs beyond one of HTTP/1.1: buffers, tables of headers, and streams that were refused.
const H2_BYTES: u64 = 64 << 10;

pub(crate) async fn accept(
    shared: &Arc<Shared>,
    workers: &[Handle],
    listener: TcpListener,
    is_tls: bool,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    // Accepted sockets inherit it.
    SockRef::from(&listener).set_tcp_notsent_lowat(limits::UNSENT_BYTES)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    for (worker, handle) in workers.iter().enumerate().cycle() {
        // At the limit, further clients wait in the kernel's queue.
        let permit = Arc::clone(&shared.free).acquire_owned().await.map_err(io::Error::other)?;
        // The socket leaves this thread's reactor, to join that of its worker.
        let (socket, peer) = match listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((socket, peer)) => (socket, peer.ip().to_canonical()),
            Err(error) => {
                tracing::debug!(%error, "the proxy cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let accepted = Accepted { shared: Arc::clone(shared), permit, peer, worker, is_tls };
        handle.spawn(async move {
            // What a client does wrong is not logged, because anybody could fill the log.
            let _: io::Result<()> = accepted.open(socket).await;
        });
    }
    Ok(())
}

struct Accepted {
    shared: Arc<Shared>,
    permit: OwnedSemaphorePermit,
    peer: IpAddr,
    worker: usize,
    is_tls: bool,
}

impl Accepted {
    async fn open(self, socket: std::net::TcpStream) -> io::Result<()> {
        let Self { shared, permit, peer, worker, is_tls } = self;
        socket.set_nodelay(true)?;
        let mut stream = TcpStream::from_std(socket)?;
        let (preamble, unread) = match shared.table().reads_preamble_of(peer) {
            true => timeout(HEAD_TIMEOUT, visitor::read(&mut stream)).await??,
            false => (Preamble::Absent, Default::default()),
        };
        let (peer, is_anonymous) = match preamble {
            Preamble::Absent => (peer, false),
            Preamble::Header { source, .. } => (source.unwrap_or(peer), source.is_none()),
        };
        // This host and trusted senders speak for many clients.
        let client = Some(peer).filter(|peer| !peer.is_loopback() && !shared.table().trusts(*peer));
        let Some(admission) = shared.budget.admit(client) else { return Ok(()) };
        let (account, address) =
            (Arc::clone(&admission.0.account), peer.to_string().try_into().map_err(io::Error::other)?);
        let socket = Socket::new(stream, unread, admission, permit);
        let client = Arc::new(Client { shared, account, peer, address, is_anonymous, worker, is_tls });
        if !is_tls {
            serve(client, socket, false);
            return Ok(());
        }
        let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(Arc::clone(&client.shared.tls)).accept(socket));
        if let Some(stream) = client.account.evicted.run_until_cancelled(handshake).await {
            let stream = stream??;
            let is_h2 = stream.get_ref().1.alpn_protocol() == Some(H2);
            serve(client, Box::new(stream), is_h2);
        }
        Ok(())
    }
}

/// Each protocol gets a task of its own, so that an idle connection keeps only the memory of that protocol.
fn serve(client: Arc<Client>, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, is_h2: bool) {
    let own = Arc::clone(&client);
    let service = service_fn(move |request| Box::pin(answer(Arc::clone(&own), request)));
    if is_h2 {
        client.account.activity.begin_h2();
        let charge = client.account.charge(H2_BYTES);
        let connection = Box::pin(limits::of_h2_client().serve_connection(TokioIo::new(Batched::new(io)), service));
        tokio::spawn(async move {
            watch(client, connection, |connection, _| connection.graceful_shutdown()).await;
            drop(charge);
        });
    } else {
        let connection = Box::pin(limits::of_client().serve_connection(TokioIo::new(io), service).with_upgrades());
        // Only idle connections are closed here. A busy one gets `Connection: close` with its next response.
        tokio::spawn(watch(client, connection, |connection, activity| {
            if activity.is_quiet(now_ms()) {
                connection.graceful_shutdown();
            }
        }));
    }
}

/// Runs a connection until it ends, is overdue or is evicted. While the proxy retires, `end` is called at each check.
async fn watch<C: Future>(client: Arc<Client>, mut connection: Pin<Box<C>>, end: fn(Pin<&mut C>, &Activity)) {
    let (mut check, mut evicted) = (pin!(sleep(CHECK_EVERY)), pin!(client.account.evicted.cancelled()));
    let activity = &client.account.activity;
    loop {
        tokio::select! {
            biased;
            () = evicted.as_mut() => return,
            _ = connection.as_mut() => return,
            () = check.as_mut() => check.as_mut().reset(Instant::now() + CHECK_EVERY),
        }
        if activity.is_overdue(now_ms()) {
            return;
        }
        if client.shared.is_retiring.load(Ordering::Relaxed) {
            end(connection.as_mut(), activity);
        }
    }
}
