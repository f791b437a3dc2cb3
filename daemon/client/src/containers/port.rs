//! Leads a connection of this machine to a port of a container.

use futures::{StreamExt as _, stream};
use shoal_proto::pb;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, tcp::OwnedReadHalf},
};
use tonic::Status;

use crate::Client;

const CHUNK_BYTES: usize = 64 << 10;

/// Returns when both sides have closed the connection, or the local one has failed.
pub async fn forward(client: &Client, to: &pb::Task, port: u16, local: TcpStream) -> Result<(), Status> {
    // Interactive protocols would otherwise wait for delayed acknowledgements.
    let _ = local.set_nodelay(true);
    let (from, mut back) = local.into_split();
    let read = |mut from: OwnedReadHalf| async move {
        let mut data = Vec::with_capacity(CHUNK_BYTES);
        from.read_buf(&mut data).await.ok().filter(|count| *count > 0)?;
        Some((pb::PortInput { data, ..Default::default() }, from))
    };
    let first = pb::PortInput { container: to.id, port: port.into(), data: Vec::new() };
    let inputs = stream::iter([first]).chain(stream::unfold(from, read));
    let mut outputs = client.containers(Some(to.node)).forward_port(inputs).await?.into_inner();
    while let Some(pb::PortOutput { data }) = outputs.message().await? {
        if (if data.is_empty() { back.shutdown().await } else { back.write_all(&data).await }).is_err() {
            break;
        }
    }
    Ok(())
}
