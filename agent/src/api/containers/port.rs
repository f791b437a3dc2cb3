//! The host's end of `port-forward`.

use futures::{
    StreamExt as _, TryStreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use shoal_common::{Invalid, WorkloadId, chain, container::Networking};
use shoal_proto::pb;
use socket2::{Domain, Type};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_util::io::ReaderStream;
use tonic::{Status, Streaming};

use crate::{Host, containers, probes::namespace};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_BYTES: usize = 64 << 10;

pub(super) type Output = BoxStream<'static, Result<pb::PortOutput, Status>>;

pub(super) async fn forward(host: &Host, mut inputs: Streaming<pb::PortInput>) -> Result<Output, Status> {
    let first = inputs.message().await?.unwrap_or_default();
    let bad = || Status::invalid_argument(Invalid::new("port", first.port, "a number from 1 to 65535").to_string());
    let port = u16::try_from(first.port).ok().filter(|port| *port != 0).ok_or_else(bad)?;
    let (from, mut to) = connect(host, WorkloadId(first.container), port).await?.into_split();
    let broken = |error: io::Error| Status::aborted(format!("the connection in the container has failed: {error}"));
    let write = async move {
        while let Some(input) = inputs.message().await? {
            to.write_all(&input.data).await.map_err(broken)?;
        }
        Ok(())
    };
    let read = ReaderStream::with_capacity(from, CHUNK_BYTES).map_ok(|data| pb::PortOutput { data: data.into() });
    let read = read.map_err(broken).chain(stream::once(ready(Ok(pb::PortOutput::default()))));
    Ok(stream::select(read, stream::once(write).filter_map(|ended| ready(ended.err().map(Err)))).boxed())
}

/// Tries loopback first, and then the container's own addresses, because a program may listen at only one of them.
async fn connect(host: &Host, id: WorkloadId, port: u16) -> Result<TcpStream, Status> {
    if !containers::of(host.runtime()).get(&id).is_some_and(containers::is_alive) {
        return Err(Status::failed_precondition(format!("{id} does not run")));
    }
    let assignment = host.assignment();
    let stack = assignment.netns_owner(id);
    let has_hosts_network = assignment.tasks.get(&stack).is_some_and(|task| task.container.tuning.host.network)
        || assignment.containers.get(&stack).is_some_and(|it| it.spec.networking == Networking::Host);
    let ns = namespace(host, (!has_hosts_network).then_some(id)).map_err(|it| Status::internal(chain(&it)))?;
    let own = assignment.local_endpoints(id).iter().flat_map(|endpoint| endpoint.addresses());
    let mut first_error = None;
    for ip in Vec::from_iter([IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].into_iter().chain(own)) {
        let to = SocketAddr::new(ip, port);
        let attempt = async {
            let socket = ns.socket(Domain::for_address(to), Type::STREAM, None).await?;
            let stream = timeout(CONNECT_TIMEOUT, TcpSocket::from_std_stream(socket.into()).connect(to)).await??;
            stream.set_nodelay(true).map(|()| stream)
        };
        match attempt.await {
            Ok(stream) => return Ok(stream),
            Err(error) => _ = first_error.get_or_insert(error.to_string()),
        }
    }
    Err(Status::failed_precondition(format!("port {port} takes no connection: {}", first_error.unwrap_or_default())))
}
