//! Requests logs from the hosts.

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared, ready},
    stream,
    stream::BoxStream,
};
use shoal_common::NodeId;
use shoal_proto::pb::{self, node_logs_client::NodeLogsClient};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tonic::{Code, Status, Streaming, transport::Channel};

use super::subject::Source;
use crate::Lines;

/// How long a connected host may take to begin its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many merged log streams share one connection. A merge reads one stream while the buffers of the others are full.
/// Their HTTP/2 windows (hyper: 2 MiB each) must not use up the connection's window (5 MiB), or the stream that is read
/// would starve. Followed streams need no such limit, because they are all read at once.
const MERGED_PER_CONNECTION: usize = 2;

/// A shared connection, established when it is first needed.
type Connecting = Shared<BoxFuture<'static, Result<Channel, String>>>;

/// The hosts with logs, and what to request from them.
pub(super) struct Hosts {
    connector: Lines,
    /// The request to each host, apart from its task.
    request: pb::TaskLogsRequest,
    /// The newest connection to each host, and its number of streams.
    connections: BTreeMap<NodeId, (usize, Connecting)>,
}

impl Hosts {
    pub(super) fn new(connector: Lines, request: pb::TaskLogsRequest) -> Self {
        Self { connector, request, connections: BTreeMap::new() }
    }

    /// The lines of the task, oldest first; with `heard`, only those after that time. The host is asked when the stream
    /// is first polled. If it cannot be reached or the connection is lost, the last item says so.
    pub(super) fn lines(&mut self, source: Source, heard: Option<u64>) -> BoxStream<'static, pb::ServiceLogsReply> {
        let is_expected = source.is_expected && source.ended.is_some_and(|at| at.0 >= self.request.since_ms);
        if is_expected && source.addr.is_none() {
            return stream::iter([notice(&source, "the host has left the cluster")]).boxed();
        }
        // A merge would hold back the lines of all other hosts until the connection has timed out.
        let Some(addr) = source.addr.filter(|_| !source.is_down) else {
            let why = if source.addr.is_some() { "it is down" } else { "it has left the cluster" };
            return stream::iter([gap(&source, why.to_owned())]).boxed();
        };
        let connecting = self.connection(source.node, addr);
        let request = pb::TaskLogsRequest {
            task: source.task.0,
            ended: source.group.clone(),
            since_ms: heard.map_or(self.request.since_ms, |at| at.saturating_add(1)),
            ..self.request.clone()
        };
        let lines = async move {
            match open(connecting, request).await {
                Ok(Some(lines)) => {
                    // A broken stream may yield several errors, and a follower asks again after each gap.
                    let mut is_whole = true;
                    let lines = lines.take_while(move |line| ready(std::mem::replace(&mut is_whole, line.is_ok())));
                    lines.map(move |line| reply(&source, line)).boxed()
                }
                Ok(None) if is_expected => stream::iter([notice(&source, "the host no longer has it")]).boxed(),
                Ok(None) => stream::empty().boxed(),
                Err(why) => stream::iter([gap(&source, why)]).boxed(),
            }
        };
        lines.flatten_stream().boxed()
    }

    /// From now on, requests all lines and not only the last ones.
    pub(super) fn without_tail(&mut self) {
        self.request.tail = None;
    }

    fn connection(&mut self, node: NodeId, addr: SocketAddr) -> Connecting {
        if let Some((streams, connecting)) = self.connections.get_mut(&node)
            && (self.request.follow || *streams < MERGED_PER_CONNECTION)
            && !matches!(connecting.peek(), Some(Err(_)))
        {
            *streams += 1;
            return connecting.clone();
        }
        let connector = self.connector.clone();
        let connecting =
            async move { connector.connect(node).await.map_err(|why| format!("cannot reach {addr}: {why}")) };
        let connecting = connecting.boxed().shared();
        self.connections.insert(node, (1, connecting.clone()));
        connecting
    }
}

/// Opens the log of one container. `None`: the host does not have it (any more), so there is nothing to read.
async fn open(
    connecting: Connecting,
    request: pb::TaskLogsRequest,
) -> Result<Option<Streaming<pb::TaskLogsReply>>, String> {
    let mut client = NodeLogsClient::new(connecting.await?);
    match tokio::time::timeout(ANSWER_TIMEOUT, client.task_logs(request)).await {
        Ok(Ok(lines)) => Ok(Some(lines.into_inner())),
        Ok(Err(status)) if status.code() == Code::NotFound => Ok(None),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("it has not answered within {ANSWER_TIMEOUT:?}")),
    }
}

fn reply(source: &Source, line: Result<pb::TaskLogsReply, Status>) -> pb::ServiceLogsReply {
    match line {
        Ok(line) => pb::ServiceLogsReply {
            task: if source.group.is_some() { line.task } else { source.name.clone() },
            node: source.host_name.clone(),
            time_ms: line.time_ms,
            stderr: line.stderr,
            line: line.line,
            partial: line.partial,
            missed: line.missed,
            notice: line.notice,
            task_id: if source.group.is_some() { line.task_id } else { source.task.0 },
            node_id: source.node.0,
            ..Default::default()
        },
        // Only an error of the transport has a source, and its text means nothing to users.
        Err(status) if std::error::Error::source(&status).is_some() => {
            gap(source, "lost the connection to it".to_owned())
        }
        Err(status) => gap(source, status.message().to_owned()),
    }
}

fn notice(source: &Source, why: &str) -> pb::ServiceLogsReply {
    let line = format!("the output of ended tasks is missing: {why}").into_bytes();
    pb::ServiceLogsReply {
        time_ms: source.ended.unwrap_or_default().0,
        line,
        notice: true,
        ..gap(source, String::new())
    }
}

fn gap(source: &Source, why: String) -> pb::ServiceLogsReply {
    pb::ServiceLogsReply {
        task: source.name.clone(),
        node: source.host_name.clone(),
        gap: why,
        task_id: source.task.0,
        node_id: source.node.0,
        ..Default::default()
    }
}
