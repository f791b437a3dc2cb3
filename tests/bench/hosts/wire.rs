//! Opens a channel to a manager as an agent does, but from the host's own address, and counts the bytes.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use shoal_rt::connect::{REACH_TIMEOUT, SESSION_KEEPALIVE};
use tokio::{net::TcpSocket, time::timeout};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tokio_util::io::InspectReader;
use tonic::transport::{Channel, Endpoint};

#[derive(Debug, Default)]
pub(super) struct Wire {
    /// Bytes from managers to hosts, including TLS.
    pub(super) bytes: AtomicU64,
    /// The connections that the kernels of managers have accepted.
    pub(super) connections: AtomicU64,
}

/// `name` must match the manager's certificate.
pub(super) async fn connect(
    from: Ipv4Addr,
    to: SocketAddr,
    name: String,
    config: Arc<ClientConfig>,
    counted: Arc<Wire>,
) -> anyhow::Result<Channel> {
    let name = ServerName::try_from(name)?;
    let connector = tower::service_fn(move |_| {
        let (name, tls, counted) = (name.clone(), TlsConnector::from(Arc::clone(&config)), Arc::clone(&counted));
        async move {
            let socket = TcpSocket::new_v4()?;
            socket.bind((from, 0).into())?;
            let stream = timeout(REACH_TIMEOUT, socket.connect(to)).await??;
            counted.connections.fetch_add(1, Ordering::Relaxed);
            stream.set_nodelay(true)?;
            let count = move |bytes: &[u8]| {
                counted.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            };
            Ok::<_, io::Error>(TokioIo::new(tls.connect(name, InspectReader::new(stream, count)).await?))
        }
    });
    let endpoint = Endpoint::from_shared(format!("http://{to}"))?
        .connect_timeout(SESSION_KEEPALIVE)
        .http2_keep_alive_interval(SESSION_KEEPALIVE)
        .keep_alive_timeout(SESSION_KEEPALIVE)
        .keep_alive_while_idle(true);
    endpoint.connect_with_connector(connector).await.with_context(|| format!("connect to {to}"))
}
