//! Forwards calls about another host's containers to that host. Only a manager can do this.

use shoal_client::ON_NODE;
use shoal_common::NodeId;
use shoal_proto::Call;
use shoal_rt::middleware::{Middleware, Next, Request, Response};
use std::sync::Arc;
use tonic::Status;
use tower::ServiceExt as _;

use crate::membership::Cluster;

/// Forwards a call with the header [`ON_NODE`] to the same service on that host.
#[derive(Clone)]
pub(super) struct Forwarder(pub(super) Arc<Cluster>);

impl Middleware for Forwarder {
    async fn handle(self, mut request: Request, local: Next) -> Result<Response, Status> {
        let Some(header) = request.headers_mut().remove(ON_NODE) else { return Ok(local.run(request).await) };
        let node = header.to_str().ok().and_then(|id| id.parse().ok()).map(NodeId);
        let node = node.ok_or_else(|| Status::invalid_argument(format!("{ON_NODE}: expected the number of a node")))?;
        let sends_stream = Call::of_path(request.uri().path()).is_none_or(Call::is_stream);
        match self.0.to_node(node, sends_stream).await? {
            None => Ok(local.run(request).await),
            Some(channel) => channel.oneshot(request).await.map_err(|error| {
                let (name, why) = (self.0.node_name(node), shoal_rt::connect::root_cause(&error));
                Status::unavailable(format!("the connection to {name} broke: {why}"))
            }),
        }
    }
}
