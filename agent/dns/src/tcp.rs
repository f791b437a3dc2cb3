//! DNS over TCP (RFC 7766).

use std::{io, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};

use crate::{
    answer::Outcome,
    frame::{read_frame, write_frame},
    query::Transport,
    responder::Responder,
};

/// Connections of one container at a time. Further ones wait in the listener's backlog.
pub(crate) const CONNECTIONS: usize = 64;

/// A connection is closed after this long without a query, or if its client does not read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before the next attempt when `accept` fails because the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves a container's connections. Dropping the future closes them.
pub(crate) async fn serve(listener: &TcpListener, responder: &Arc<Responder>) {
    let limit = Arc::new(Semaphore::new(CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let permit = Arc::clone(&limit).acquire_owned().await.expect("the semaphore is never closed");
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                let responder = Arc::clone(responder);
                connections.spawn(async move {
                    if let Err(error) = converse(stream, &responder).await {
                        tracing::debug!(%error, "a container's DNS connection failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a container's DNS connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Answers the queries of one connection, in order.
async fn converse(mut stream: TcpStream, responder: &Responder) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let Ok(read) = timeout(IDLE_TIMEOUT, read_frame(&mut stream)).await else { return Ok(()) };
        let Some(query) = read? else { return Ok(()) };
        responder.pace(1).await;
        let reply = match responder.answer(&query, Transport::Tcp) {
            Outcome::Reply(reply) => Some(reply),
            Outcome::Forward => responder.forward(&query, Transport::Tcp, None).await,
            Outcome::Drop => None,
        };
        // The message was not a query, so the client expects nothing. Close the connection.
        let Some(reply) = reply else { return Ok(()) };
        let Ok(written) = timeout(IDLE_TIMEOUT, write_frame(&mut stream, &reply)).await else { return Ok(()) };
        written?;
    }
}
