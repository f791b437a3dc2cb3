//! Asks which machine answers as a node, and which history it follows.

use shoal_common::{
    LogIndex, NodeId,
    machine::Machine,
    node::Role,
    timeline::{Position, Timeline},
};
use shoal_proto::pb::{IdentifyReply, IdentifyRequest, node_peers_client::NodePeersClient};
use shoal_rt::{
    Credentials,
    connect::{connect_at, root_cause},
};
use shoal_state::Node;
use std::{net::SocketAddr, time::Duration};
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::{Lines, Manager};

const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The error says why no machine has answered as this node.
pub(crate) async fn ask(
    credentials: &Credentials,
    (node, address): (NodeId, SocketAddr),
    limit: Duration,
) -> Result<IdentifyReply, String> {
    identify(async { connect_at(address, node, credentials).await.map_err(|error| root_cause(&error)) }, limit).await
}

/// Asks the machine at the node's recorded address. If a worker cannot be dialled, the machine that has its session answers.
pub(crate) async fn ask_node(
    credentials: &Credentials,
    lines: &Lines,
    node: &Node,
    limit: Duration,
) -> Result<IdentifyReply, String> {
    if node.role == Role::Worker && node.id != credentials.current().node {
        return identify(lines.connect(node.id), limit).await;
    }
    ask(credentials, (node.id, node.description.control_addr), limit).await
}

async fn identify(
    connecting: impl Future<Output = Result<Channel, String>>,
    limit: Duration,
) -> Result<IdentifyReply, String> {
    let asked = async {
        let reply = NodePeersClient::new(connecting.await?).identify(IdentifyRequest {}).await;
        reply.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    };
    timeout(limit, asked).await.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
}

/// The machine that has answered, unless it is a copy.
pub(crate) fn machine(reply: &IdentifyReply) -> Option<Machine> {
    (!reply.is_copy).then_some(Machine { boot: reply.boot, address: reply.address.parse().ok()? })
}

/// The manager of the host's session, if that manager has given it entries which this log does not have.
pub(crate) async fn other_leader(manager: &Manager, reply: &IdentifyReply) -> Option<(NodeId, SocketAddr)> {
    let other = (NodeId(reply.manager), reply.manager_address.parse().ok()?);
    let timeline = Some(Timeline { id: reply.timeline, from: LogIndex(reply.timeline_from) });
    let position = Position { index: LogIndex(reply.generation), timeline: timeline.filter(|it| it.from.0 != 0) };
    // The read begins after the host has answered, so it has all that the host can have got from this history.
    let newest = timeout(READ_TIMEOUT, manager.consensus.read()).await.ok()?.ok()?;
    newest.lacks(position, true).then_some(other)
}
