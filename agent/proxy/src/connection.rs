//! Accepts the connections of clients, and serves each on one thread until it ends or exceeds a limit.

use hyper::{
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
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
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    activity::{Activity, CHECK_EVERY, Watched, now_ms},
    batch::Batched,
    certificates::H2,
    forward::{Client, answer},
    shared::{Admission, Shared},
    task::BUFFER_BYTES,
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many requests one connection of HTTP/2 may have at a time.
const MAX_STREAMS: u32 = 100;
/// The pause after the kernel has refused to accept, as when no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn accept(
    shared: &Arc<Shared>,
    workers: &[Handle],
    listener: TcpListener,
    is_tls: bool,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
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
        if let Some(admission) = shared.admit(peer, permit) {
            let accepted = Accepted { shared: Arc::clone(shared), admission, peer, worker, is_tls };
            handle.spawn(async move {
                // What a client does wrong is not logged, because anybody could fill the log.
                let _: io::Result<()> = accepted.open(socket).await;
            });
        }
    }
    Ok(())
}

struct Accepted {
    shared: Arc<Shared>,
    admission: Admission,
    peer: IpAddr,
    worker: usize,
    is_tls: bool,
}

impl Accepted {
    /// Each protocol gets a task of its own, so that an idle connection keeps only the memory of that protocol.
    async fn open(self, socket: std::net::TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let stream = TcpStream::from_std(socket)?;
        if !self.is_tls {
            return self.serve(stream, false);
        }
        let handshake = TlsAcceptor::from(Arc::clone(&self.shared.tls)).accept(stream);
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
        let is_h2 = stream.get_ref().1.alpn_protocol() == Some(H2);
        self.serve(Box::new(stream), is_h2)
    }

    fn serve(self, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, is_h2: bool) -> io::Result<()> {
        let Self { shared, admission, peer, worker, is_tls } = self;
        let activity = Arc::new(Activity::new(is_h2, now_ms()));
        let io = Watched { io, activity: Arc::clone(&activity), _admission: admission };
        let address = peer.to_string().try_into().map_err(io::Error::other)?;
        let client = Arc::new(Client { shared, activity, peer, address, worker, is_tls });
        let own = Arc::clone(&client);
        let service = service_fn(move |request| Box::pin(answer(Arc::clone(&own), request)));
        if is_h2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .max_concurrent_streams(MAX_STREAMS)
                .max_header_list_size(BUFFER_BYTES as u32)
                .max_send_buf_size(BUFFER_BYTES);
            let connection = Box::pin(builder.serve_connection(TokioIo::new(Batched::new(io)), service));
            tokio::spawn(watch(client, connection, |connection, _| connection.graceful_shutdown()));
        } else {
            let mut builder = http1::Builder::new();
            builder.header_read_timeout(None).max_buf_size(BUFFER_BYTES);
            let connection = Box::pin(builder.serve_connection(TokioIo::new(io), service).with_upgrades());
            // Only idle connections are closed here. A busy one gets `Connection: close` with its next response.
            tokio::spawn(watch(client, connection, |connection, activity| {
                if activity.is_quiet(now_ms()) {
                    connection.graceful_shutdown();
                }
            }));
        }
        Ok(())
    }
}

/// Runs a connection until it ends or is overdue. While the proxy retires, `end` is called at each check.
async fn watch<C: Future>(client: Arc<Client>, mut connection: Pin<Box<C>>, end: fn(Pin<&mut C>, &Activity)) {
    let mut check = pin!(sleep(CHECK_EVERY));
    loop {
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            () = check.as_mut() => check.as_mut().reset(Instant::now() + CHECK_EVERY),
        }
        if client.activity.is_overdue(now_ms()) {
            return;
        }
        if client.shared.is_retiring.load(Ordering::Relaxed) {
            end(connection.as_mut(), &client.activity);
        }
    }
}
