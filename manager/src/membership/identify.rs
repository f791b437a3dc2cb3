//! Asks which machine answers as a node.

use shoal_common::{NodeId, machine::Machine};
use shoal_proto::pb::{IdentifyReply, IdentifyRequest, node_peers_client::NodePeersClient};
use shoal_rt::{
    Credentials,
    connect::{connect_at, root_cause},
};
use std::{net::SocketAddr, time::Duration};
use tokio::time::timeout;

/// The error says why no machine has answered as this node.
pub(crate) async fn ask(
    credentials: &Credentials,
    (node, address): (NodeId, SocketAddr),
    limit: Duration,
) -> Result<IdentifyReply, String> {
    let asked = async {
        let channel = connect_at(address, node, credentials).await.map_err(|error| root_cause(&error))?;
        let reply = NodePeersClient::new(channel).identify(IdentifyRequest {}).await;
        reply.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    };
    timeout(limit, asked).await.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
}

/// The machine that has answered, unless it is a copy.
pub(crate) fn machine(reply: &IdentifyReply) -> Option<Machine> {
    Some(Machine { boot: reply.boot, address: reply.address.parse().ok()? }).filter(|_| !reply.is_copy)
}
