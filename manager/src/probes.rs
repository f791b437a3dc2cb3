//! Calls to the hosts that find something out for a manager. An error is a sentence.

use shoal_common::NodeId;
use shoal_proto::pb::node_probes_client::NodeProbesClient;
use shoal_rt::{Expect, connect::root_cause};
use shoal_state::State;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status, transport::Channel};

use crate::Manager;

pub(crate) type Probes = NodeProbesClient<Channel>;

pub(crate) async fn connect(manager: &Manager, state: &State, node: NodeId) -> Result<Probes, String> {
    let addr = state.nodes.get(&node).ok_or("it has left the cluster")?.description.control_addr;
    let channel = shoal_rt::connect(addr, Expect::Node(node), &manager.credentials).await;
    channel.map(Probes::new).map_err(|error| root_cause(&error))
}

pub(crate) async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    call.await.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(format!("no answer within {} s", limit.as_secs())))
}
