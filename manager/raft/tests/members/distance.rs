//! Connections whose answers arrive late, and whose requests may be slow.

use shoal_common::NodeId;
use shoal_raft::Connector;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use tonic::transport::Channel;

const MAX_IN_FLIGHT: usize = 1024;

pub(super) struct Delayed {
    pub(super) connector: Arc<dyn Connector>,
    /// `None`: all members are far away.
    pub(super) only: Option<NodeId>,
    pub(super) round_trip: Duration,
    pub(super) time_per_byte: Duration,
}

#[async_trait::async_trait]
impl Connector for Delayed {
    async fn connect(&self, node: NodeId, to: SocketAddr) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
        if self.only.is_some_and(|only| only != node) {
            return self.connector.connect(node, to).await;
        }
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let through = listener.local_addr()?;
        tokio::spawn(proxy(listener, TcpStream::connect(to).await?, self.round_trip, self.time_per_byte));
        self.connector.connect(node, through).await
    }
}

async fn proxy(
    listener: TcpListener,
    mut server: TcpStream,
    delay: Duration,
    time_per_byte: Duration,
) -> io::Result<()> {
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
    let ask = async {
        let mut bytes = vec![0; 16 << 10];
        while let length @ 1.. = requests.read(&mut bytes).await? {
            sleep(time_per_byte * u32::try_from(length).unwrap()).await;
            to_server.write_all(&bytes[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = ask => ended,
        ended = read => ended,
        ended = write => ended,
    }
}
