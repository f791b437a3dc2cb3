//! Asks other managers for their epoch. A manager that was lost and replaced finds out when it returns, and a host that
//! wants to continue a cluster alone finds out whether it may.

use futures::future::join_all;
use shoal_common::{Epoch, NodeId, finding};
use shoal_proto::pb::{GetEpochReply, GetEpochRequest, dispatcher_client::DispatcherClient};
use shoal_rt::{Credentials, connect::connect_at};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use tokio::time::timeout;

use crate::{Manager, ManagerHandle, others::Others};

/// How often a manager asks. A new leader marks no host as down for 5 s, so a manager that was replaced stops before it
/// changes anything.
const CHECK: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for managers that may be gone. It is longer, because the answer decides whether a manager is removed.
const LAST_CHANCE: Duration = Duration::from_secs(2);
/// How long such a manager may take once it has accepted the connection. If the caller has moved, that manager first waits 3 s
/// for an answer at the caller's old address.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// After this many failed calls in a row, another manager counts as unreached.
const FAILURES: u32 = 3;

/// Waits until another manager is in a later epoch. Then returns an error message with the remedy. Meanwhile it tells `handle`
/// which managers it cannot call: Raft shows that only for the leader.
pub async fn replaced(manager: Manager, handle: ManagerHandle) -> String {
    let (others, mut failures) = (Others::default(), BTreeMap::<NodeId, (u32, String)>::new());
    loop {
        let state = manager.consensus.state().borrow().clone();
        let managers = state.managers().filter(|other| other.id != manager.node);
        let managers: Vec<_> = managers.map(|other| (other.id, other.description.hostname.clone())).collect();
        let (manager, others) = (&manager, &others);
        let asked = managers.into_iter().map(|(node, name)| async move {
            let call = |mut to: DispatcherClient<_>| async move { to.get_epoch(GetEpochRequest::default()).await };
            (node, name, others.call(manager, node, TIMEOUT, call).await)
        });
        let (replies, before) = (join_all(asked).await, std::mem::take(&mut failures));
        for (node, name, reply) in replies {
            let count = before.get(&node).map_or(1, |(count, _)| count.saturating_add(1));
            failures.extend(reply.as_ref().err().map(|why| (node, (count, why.clone()))));
            let Some(reply) = reply.ok().filter(|reply| Epoch(reply.epoch) > state.applied.epoch()) else { continue };
            let now = if reply.is_member {
                "This host becomes a worker"
            } else {
                "To use this host again, run 'shoal leave --force' here, and join it like a new one"
            };
            return format!(
                "{}: {name} has continued this cluster as its only manager. {now}",
                finding::Code::ClusterReplaced
            );
        }
        let lasting = failures.iter().filter(|(_, (count, _))| *count >= FAILURES);
        handle.unreached().send_replace(lasting.map(|(node, (_, why))| (*node, why.clone())).collect());
        shoal_rt::clock::tick(CHECK).await;
    }
}

/// Which of the other managers still answer, and which still have a log.
#[derive(Debug, Default)]
pub struct Survey {
    /// Hosts that answer, whether or not they can be managers at the moment.
    pub answering: BTreeSet<NodeId>,
    /// The hosts that have a log, each with its epoch.
    pub managing: BTreeMap<NodeId, Epoch>,
    /// The manager that is continuing the cluster, in the answer to [`claim`].
    pub continued_by: Option<NodeId>,
}

/// Asks these managers, all at the same time.
pub async fn survey(credentials: &Credentials, managers: BTreeMap<NodeId, SocketAddr>) -> Survey {
    ask_all(credentials, managers, GetEpochRequest::default()).await
}

/// Like [`survey`], and asks for the promise of [`crate::Succession`].
pub async fn claim(credentials: &Credentials, managers: BTreeMap<NodeId, SocketAddr>) -> Survey {
    ask_all(credentials, managers, GetEpochRequest { continues: true }).await
}

async fn ask_all(
    credentials: &Credentials,
    managers: BTreeMap<NodeId, SocketAddr>,
    request: GetEpochRequest,
) -> Survey {
    let asked =
        managers.into_iter().map(|(node, addr)| async move { (node, ask(credentials, node, addr, request).await) });
    let mut survey = Survey::default();
    for (node, answer) in join_all(asked).await {
        survey.answering.extend(answer.is_some().then_some(node));
        if let Some(reply) = answer.flatten() {
            survey.managing.insert(node, Epoch(reply.epoch));
            survey.continued_by =
                survey.continued_by.or((reply.continued_by != 0).then_some(NodeId(reply.continued_by)));
        }
    }
    survey
}

/// Asks one host for its epoch. `None`: it does not answer. `Some(None)`: it is not a manager at the moment.
async fn ask(
    credentials: &Credentials,
    node: NodeId,
    addr: SocketAddr,
    request: GetEpochRequest,
) -> Option<Option<GetEpochReply>> {
    let channel = timeout(LAST_CHANCE, connect_at(addr, node, credentials)).await.ok()?.ok()?;
    let reply = timeout(ANSWER_TIMEOUT, DispatcherClient::new(channel).get_epoch(request)).await.ok()?;
    Some(reply.ok().map(tonic::Response::into_inner))
}
