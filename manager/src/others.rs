//! Calls from this manager to other managers.

use shoal_common::NodeId;
use shoal_proto::pb::dispatcher_client::DispatcherClient;
use shoal_rt::{
    Channels, Expect,
    connect::{connect_raft, root_cause},
};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status, transport::Channel};

use crate::Manager;

/// Connections to other managers. Each is established when it is first needed.
#[derive(Debug, Default)]
pub(crate) struct Others {
    channels: Channels,
    is_urgent: bool,
}

impl Others {
    /// Connections for calls that Raft's threads answer, so that they do not wait behind the calls of thousands of
    /// hosts.
    pub(crate) fn urgent() -> Self {
        Self { is_urgent: true, ..Self::default() }
    }

    /// Calls the dispatcher of another manager. After a failure, the next call connects again.
    pub(crate) async fn call<T, F>(
        &self,
        manager: &Manager,
        to: NodeId,
        limit: Duration,
        call: impl FnOnce(DispatcherClient<Channel>) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let addr = manager.consensus.state().borrow().nodes.get(&to).map(|node| node.description.control_addr);
        let addr = addr.ok_or_else(|| format!("{to} is not a node of the cluster"))?;
        let (credentials, is_urgent) = (manager.credentials.clone(), self.is_urgent);
        let connecting = self.channels.get(to, addr, || async move {
            let connected = match is_urgent {
                true => connect_raft(addr, to, &credentials).await,
                false => shoal_rt::connect(addr, Expect::Node(to), &credentials).await,
            };
            connected.map_err(|e| root_cause(&e))
        });
        let answer = async {
            let answer = call(DispatcherClient::new(connecting.await?)).await;
            answer.map(Response::into_inner).map_err(|status| status.message().to_owned())
        };
        let answer = timeout(limit, answer).await;
        // A new handshake would add to the load of a manager that is only slow. Pings end the connection to a dead one.
        let is_kept = self.is_urgent && answer.is_err();
        let answer = answer.unwrap_or_else(|_| Err(format!("{to} did not answer within {} s", limit.as_secs_f32())));
        if answer.is_err() && !is_kept {
            self.channels.forget(to, addr);
        }
        answer
    }
}
