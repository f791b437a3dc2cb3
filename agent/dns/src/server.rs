//! Serves the DNS sockets of one container.

use futures::FutureExt as _;
use std::{io, net::SocketAddr, panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::{
    net::UdpSocket,
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    answer::Outcome,
    query::Transport,
    responder::{Asker, Responder},
    share::{Pool, Share},
    tcp,
    zone::Zone,
};

/// The largest query that is read over UDP, in bytes. A query has one question and few options.
const QUERY_BYTES: usize = 4096;

/// The most datagrams that are answered in a row before other containers get a turn.
const BATCH: usize = 64;

/// The pause after a panic. Without it, a panic that repeats at once would use up a CPU.
const BEGIN_AGAIN: Duration = Duration::from_millis(100);

/// Why a container's sockets cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot serve DNS over UDP for a container")]
    Udp(#[source] io::Error),
    #[error("cannot serve DNS over TCP for a container")]
    Tcp(#[source] io::Error),
}

/// The resolver of one host, for all of its containers. Clones share their limits.
#[derive(Debug, Clone, Default)]
pub struct Resolver {
    pool: Pool,
}

impl Resolver {
    pub fn new() -> Self {
        Self::default()
    }

    /// Serves one container until `shutdown`. The sockets were opened in the container's network namespace. When the
    /// returned task ends, all that it started has ended too.
    pub fn serve(
        &self,
        udp: std::net::UdpSocket,
        listener: std::net::TcpListener,
        asker: watch::Receiver<Arc<Asker>>,
        zone: watch::Receiver<Arc<Zone>>,
        shutdown: CancellationToken,
    ) -> Result<JoinHandle<()>, ServeError> {
        udp.set_nonblocking(true).map_err(ServeError::Udp)?;
        let udp = UdpSocket::from_std(udp).map_err(ServeError::Udp)?;
        listener.set_nonblocking(true).map_err(ServeError::Tcp)?;
        let listener = tokio::net::TcpListener::from_std(listener).map_err(ServeError::Tcp)?;
        let responder = Arc::new(Responder { asker, zone, share: Share::of(&self.pool) });
        let udp = Arc::new(udp);
        let serving = async move {
            served_on(|| async {
                tokio::select! {
                    () = serve_udp(&udp, &responder) => {}
                    () = tcp::serve(&listener, &responder) => {}
                }
            })
            .await;
        };
        Ok(tokio::spawn(async move { shutdown.run_until_cancelled(serving).await.unwrap_or(()) }))
    }
}

/// Restarts serving after a panic. Nothing else would restart it before the resolver process itself is replaced.
async fn served_on<F: Future<Output = ()>>(serve: impl Fn() -> F) {
    // The panic hook has already logged the location.
    while AssertUnwindSafe(serve()).catch_unwind().await.is_err() {
        tracing::error!("a defect of shoal: answering a container's DNS queries panicked; restarting");
        sleep(BEGIN_AGAIN).await;
    }
}

async fn serve_udp(socket: &Arc<UdpSocket>, responder: &Arc<Responder>) {
    let mut forwards = JoinSet::new();
    loop {
        tokio::select! {
            ready = socket.readable() => {
                if let Err(error) = ready {
                    // This happens only when the runtime shuts down.
                    tracing::debug!(%error, "a container's DNS socket failed");
                    return;
                }
                let answered = answer_batch(socket, responder, &mut forwards);
                if answered == BATCH {
                    tokio::task::yield_now().await;
                }
                responder.pace(answered).await;
            }
            Some(ended) = forwards.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "forwarding a DNS query failed");
                }
            }
        }
    }
}

/// Answers the datagrams that are waiting and returns their number. Cluster names are answered right here: that takes
/// less time than spawning a task. The buffer is on the stack, so an idle container needs no memory for it.
fn answer_batch(socket: &Arc<UdpSocket>, responder: &Arc<Responder>, forwards: &mut JoinSet<()>) -> usize {
    let mut buffer = [0; QUERY_BYTES];
    for done in 0..BATCH {
        let (length, client) = match socket.try_recv_from(&mut buffer) {
            Ok(received) => received,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return done,
            // This is the error of an earlier reply, whose client is gone. The socket itself still works.
            Err(error) => {
                tracing::debug!(%error, "a DNS reply did not arrive");
                continue;
            }
        };
        let query = &buffer[..length];
        match responder.answer(query, Transport::Udp) {
            Outcome::Reply(reply) => send(socket, &reply, client),
            Outcome::Forward => {
                // The permit also limits the number of tasks. The client repeats a query that is dropped.
                let Some(permit) = responder.share.forward() else {
                    tracing::debug!(%client, "too many forwarded DNS queries; dropping one");
                    continue;
                };
                let (socket, responder, query) = (Arc::clone(socket), Arc::clone(responder), query.to_vec());
                forwards.spawn(async move {
                    if let Some(reply) = responder.forward(&query, Transport::Udp, Some(permit)).await {
                        send(&socket, &reply, client);
                    }
                });
            }
            Outcome::Drop => {}
        }
    }
    BATCH
}

fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    // If the send buffer is full, the datagram is lost, as on a busy network. The client retries.
    if let Err(error) = socket.try_send_to(reply, client) {
        tracing::debug!(%error, %client, "a DNS reply could not be sent");
    }
}

#[cfg(test)]
mod tests;
