//! Calls other hosts in rounds, at a rate that does not grow with the cluster.

use futures::future::join_all;
use shoal_common::{NodeId, Vtep};
use shoal_proto::pb::node_peers_client::NodePeersClient;
use shoal_rt::{Credentials, Expect};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout};
use tonic::{Response, Status, transport::Channel};

/// The time between two rounds.
pub(super) const PAUSE: Duration = Duration::from_secs(2);
/// The most hosts that one round calls.
const CALLS: usize = 32;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A host forgets what it has learned when its daemon restarts, so each call is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(20);

/// When to call each host next.
pub(super) type Due = BTreeMap<NodeId, Instant>;

pub(crate) struct Peers {
    pub(crate) credentials: Credentials,
    /// The assignment lacks the ports of other workers, so they are assumed to have this host's.
    pub(crate) control_port: u16,
}

impl Peers {
    pub(super) fn own(&self) -> NodeId {
        self.credentials.current().node
    }

    /// Calls those of `hosts` that have waited longest, and returns the answers.
    pub(super) async fn round<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        hosts: BTreeMap<NodeId, Vtep>,
        due: &mut Due,
        call: impl Fn(NodeId, NodePeersClient<Channel>) -> F,
    ) -> Vec<(NodeId, T)> {
        let (now, own, call) = (Instant::now(), self.own(), &call);
        let mut hosts = Vec::from_iter(hosts);
        hosts.retain(|(node, _)| *node != own && due.get(node).is_none_or(|at| *at <= now));
        hosts.sort_by_key(|(node, _)| due.get(node).copied());
        hosts.truncate(CALLS);
        let calls = hosts.into_iter().map(|(node, ip)| async move {
            let answer = async {
                let address = (ip, self.control_port).into();
                let channel = shoal_rt::connect(address, Expect::Node(node), &self.credentials).await.ok()?;
                call(node, NodePeersClient::new(channel)).await.ok().map(Response::into_inner)
            };
            (node, timeout(CALL_TIMEOUT, answer).await.ok().flatten())
        });
        let answers = join_all(Vec::from_iter(calls)).await;
        due.extend(answers.iter().map(|(node, it)| (*node, if it.is_some() { now + REPEAT_AFTER } else { now })));
        answers.into_iter().filter_map(|(node, answer)| Some((node, answer?))).collect()
    }
}
