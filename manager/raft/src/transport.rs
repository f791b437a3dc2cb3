//! The transport between members: it sends encoded requests and returns the encoded answers. It is a trait, so that a
//! simulation can replace it.

use futures::{Stream, StreamExt as _, stream::BoxStream};
use shoal_common::NodeId;
use shoal_proto::pb::{RaftMessage, ReadIndexReply, ReadIndexRequest, raft_client::RaftClient};
use shoal_rt::{
    apart,
    channels::{Channels, Connecting},
};
use std::{
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::runtime::Handle;
use tonic::{Response, Status, transport::Channel};

use crate::{Connector, appends::Appends};

/// The limit of one message. It is larger than any batch of entries or piece of a snapshot.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Requests that have one message and one answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    AppendEntries,
    Vote,
    PreVote,
    TransferLeader,
    Propose,
}

/// The pieces of a snapshot, which are read while they are sent.
pub(crate) struct Pieces(BoxStream<'static, Vec<u8>>);

impl Pieces {
    pub(crate) fn new(pieces: impl Stream<Item = Vec<u8>> + Send + 'static) -> Self {
        Self(pieces.boxed())
    }
}

impl Stream for Pieces {
    type Item = Vec<u8>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        self.0.poll_next_unpin(context)
    }
}

/// Connections to all other members. The caller sets time limits.
#[async_trait::async_trait]
pub(crate) trait Transport: Send + Sync + 'static {
    async fn ask(&self, to: NodeId, addr: &str, kind: Kind, payload: Vec<u8>) -> Result<Vec<u8>, SendError>;

    async fn read_index(&self, to: NodeId, addr: &str) -> Result<ReadIndexReply, SendError>;

    /// The first piece describes the snapshot; the others contain it.
    async fn install_snapshot(&self, to: NodeId, addr: &str, pieces: Pieces) -> Result<Vec<u8>, SendError>;
}

/// Why a message was not answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{node} has an invalid address: {addr}")]
    Address { node: NodeId, addr: String },
    #[error("cannot reach {node} at {addr}: {why}")]
    Connect { node: NodeId, addr: SocketAddr, why: String },
    #[error("{node} did not answer within {0:?}", limit)]
    Timeout { node: NodeId, limit: Duration },
    #[error("{node}: {}", status.message())]
    Status { node: NodeId, status: Status },
    #[error("{node} sent an answer that cannot be decoded: {why}")]
    Codec { node: NodeId, why: String },
}

impl SendError {
    /// The member's own message, if it answered.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Status { status, .. } if std::error::Error::source(status).is_none() => status.message().to_owned(),
            Self::Address { .. }
            | Self::Connect { .. }
            | Self::Timeout { .. }
            | Self::Status { .. }
            | Self::Codec { .. } => self.to_string(),
        }
    }
}

/// The gRPC transport.
pub(crate) struct Connections {
    connector: Arc<dyn Connector>,
    /// The runtime on which Raft runs. A connection is served by the runtime that opened it, and a caller may be on
    /// another one.
    threads: Handle,
    channels: Channels,
    appends: Appends,
}

impl Connections {
    pub(crate) fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, threads: Handle::current(), channels: Channels::default(), appends: Appends::default() }
    }

    fn channel(&self, node: NodeId, addr: SocketAddr) -> Connecting {
        let connector = Arc::clone(&self.connector);
        let connect = async move {
            let connected = shoal_rt::tasks::caught(connector.connect(node, addr)).await.map_err(|e| e.to_string())?;
            connected.map_err(|e| shoal_rt::connect::root_cause(&*e))
        };
        self.channels.get(node, addr, || apart::on(&self.threads, connect))
    }

    /// Connects if necessary, then sends with `call`.
    async fn call<T, F>(
        &self,
        node: NodeId,
        addr: &str,
        call: impl FnOnce(RaftClient<Channel>, SocketAddr) -> F,
    ) -> Result<T, SendError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let addr = addr.parse().map_err(|_| SendError::Address { node, addr: addr.to_owned() })?;
        let channel = self.channel(node, addr).await;
        let channel = channel.map_err(|why| SendError::Connect { node, addr, why })?;
        let client = RaftClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        call(client, addr).await.map_err(|status| {
            // If the member itself answered, the status has no source.
            if std::error::Error::source(&status).is_some() {
                self.channels.forget(node, addr);
            }
            SendError::Status { node, status }
        })
    }
}

fn message(payload: Vec<u8>) -> RaftMessage {
    RaftMessage { payload }
}

#[async_trait::async_trait]
impl Transport for Connections {
    async fn ask(&self, to: NodeId, addr: &str, kind: Kind, payload: Vec<u8>) -> Result<Vec<u8>, SendError> {
        let message = RaftMessage { payload };
        let sent = self.call(to, addr, |mut client, at| async move {
            let answer = match kind {
                Kind::AppendEntries => return self.appends.send(to, at, client, message).await,
                Kind::Vote => client.vote(message).await,
                Kind::PreVote => client.pre_vote(message).await,
                Kind::TransferLeader => client.transfer_leader(message).await,
                Kind::Propose => client.propose(message).await,
            };
            answer.map(Response::into_inner)
        });
        Ok(sent.await?.payload)
    }

    async fn read_index(&self, to: NodeId, addr: &str) -> Result<ReadIndexReply, SendError> {
        let ask = |mut client: RaftClient<Channel>, _| async move {
            client.read_index(ReadIndexRequest {}).await.map(Response::into_inner)
        };
        self.call(to, addr, ask).await
    }

    async fn install_snapshot(&self, to: NodeId, addr: &str, pieces: Pieces) -> Result<Vec<u8>, SendError> {
        let messages = pieces.map(message);
        let sent = self.call(to, addr, |mut client, _| async move {
            client.install_snapshot(messages).await.map(Response::into_inner)
        });
        Ok(sent.await?.payload)
    }
}
