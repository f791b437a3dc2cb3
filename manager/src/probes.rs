//! Calls to the hosts that find something out for a manager. An error is a sentence.

use shoal_common::NodeId;
use shoal_proto::pb::node_probes_client::NodeProbesClient;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status, transport::Channel};

use crate::Manager;

pub(crate) type Probes = NodeProbesClient<Channel>;

pub(crate) async fn connect(manager: &Manager, node: NodeId) -> Result<Probes, String> {
    manager.lines.connect(node).await.map(Probes::new)
}

pub(crate) async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    call.await.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(format!("no answer within {} s", limit.as_secs())))
}
