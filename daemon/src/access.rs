//! Connects the clients on this host, and in this process, to the daemon's own services.

use futures::future::{Ready, ready};
use std::io;
use tokio::{io::DuplexStream, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

/// The buffer size for each direction of an in-process connection.
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) fn server() -> Server {
    Server::builder().initial_connection_window_size(shoal_client::CONNECTION_WINDOW_BYTES)
}

pub(crate) type Incoming = ReceiverStream<io::Result<DuplexStream>>;

/// A listener without a socket, and the function that connects to it. Its client has one connection at a time.
pub(crate) fn in_process() -> (impl FnMut() -> Ready<io::Result<DuplexStream>> + Send + 'static, Incoming) {
    let (connections, incoming) = mpsc::channel(1);
    let dial = move || {
        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        ready(connections.try_send(Ok(theirs)).map(|()| ours).map_err(|_| io::ErrorKind::ConnectionRefused.into()))
    };
    (dial, ReceiverStream::new(incoming))
}
