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
use tokio::net::TcpSocket;
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tokio_util::io::InspectReader;
use tonic::transport::{Channel, Endpoint};

/// `name` must match the manager's certificate. `received` counts the bytes from the manager, including TLS.
pub(super) async fn connect(
    from: Ipv4Addr,
    to: SocketAddr,
    name: String,
    config: Arc<ClientConfig>,
    received: Arc<AtomicU64>,
) -> anyhow::Result<Channel> {
    let name = ServerName::try_from(name)?;
    let connector = tower::service_fn(move |_| {
        let (name, tls, received) = (name.clone(), TlsConnector::from(Arc::clone(&config)), Arc::clone(&received));
        async move {
            let socket = TcpSocket::new_v4()?;
            socket.bind((from, 0).into())?;
            let stream = socket.connect(to).await?;
            stream.set_nodelay(true)?;
            let count = move |bytes: &[u8]| {
                received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            };
            Ok::<_, io::Error>(TokioIo::new(tls.connect(name, InspectReader::new(stream, count)).await?))
        }
    });
    let endpoint = Endpoint::from_shared(format!("http://{to}"))?
        .http2_keep_alive_interval(shoal_rt::connect::SESSION_KEEPALIVE)
        .keep_alive_timeout(shoal_rt::connect::SESSION_KEEPALIVE)
        .keep_alive_while_idle(true);
    endpoint.connect_with_connector(connector).await.with_context(|| format!("connect to {to}"))
}
