//! Finds the nodes of the cluster.

use shoal_common::NodeId;
use shoal_proto::pb;
use tonic::Status;

use crate::Client;

/// The name that stands for the daemon's own host.
pub const SELF: &str = "self";

/// A node, with the name that messages use for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedNode {
    pub id: NodeId,
    pub name: String,
}

impl From<pb::Node> for NamedNode {
    fn from(node: pb::Node) -> Self {
        Self { id: NodeId(node.id), name: node.description.unwrap_or_default().hostname }
    }
}

/// Lists the nodes with these names or ids, or all nodes if there are no names.
pub async fn list(client: &Client, names: &[String]) -> Result<Vec<pb::Node>, Status> {
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(resolve_self(client, name).await?);
    }
    Ok(client.control().list_nodes(pb::ListNodesRequest { nodes, ..Default::default() }).await?.into_inner().nodes)
}

pub async fn one(client: &Client, name: &str) -> Result<NamedNode, Status> {
    let found = list(client, &[name.to_owned()]).await?.into_iter().next();
    found.map(NamedNode::from).ok_or_else(|| Status::not_found(format!("there is no node {name}")))
}

/// Replaces [`SELF`] by an id, because managers do not know which host sends a request. Returns other names unchanged.
pub async fn resolve_self(client: &Client, node: &str) -> Result<String, Status> {
    if node != SELF {
        return Ok(node.to_owned());
    }
    match client.local().status(pb::StatusRequest {}).await?.into_inner().node {
        0 => Err(Status::not_found("this host is in no cluster: see 'shoal init' and 'shoal join'")),
        id => Ok(NodeId(id).to_string()),
    }
}
