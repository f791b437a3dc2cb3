//! Connections whose answers arrive late.

use shoal_common::NodeId;
use shoal_raft::Connector;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tonic::transport::Channel;

const MAX_IN_FLIGHT: usize = 1024;

pub(super) struct Delayed {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) round_trip: Duration,
}

#[async_trait::async_trait]
impl Connector for Delayed {
    async fn connect(&self, node: NodeId, to: SocketAddr) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let through = listener.local_addr()?;
        tokio::spawn(proxy(listener, TcpStream::connect(to).await?, self.round_trip));
        self.connector.connect(node, through).await
    }
}

async fn proxy(listener: TcpListener, mut server: TcpStream, delay: Duration) -> io::Result<()> {
    let (mut client, _) = listener.accept().await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut answers, mut to_server)) = (client.split(), server.split());
    let (sent, mut under_way) = mpsc::channel(MAX_IN_FLIGHT);
    let read = async {
        let mut bytes = [0; 4096];
        while let length @ 1.. = answers.read(&mut bytes).await? {
            sent.send((Instant::now() + delay, bytes[..length].to_vec())).await.unwrap();
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = under_way.recv().await {
            sleep_until(due).await;
            to_client.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = tokio::io::copy(&mut requests, &mut to_server) => ended.map(drop),
        ended = read => ended,
        ended = write => ended,
    }
}
