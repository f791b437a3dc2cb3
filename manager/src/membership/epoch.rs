//! Asks other managers for their epoch. A manager that was lost and replaced finds out when it returns, and a host that
//! wants to continue a cluster alone finds out whether it may.

use futures::future::join_all;
use shoal_common::{Epoch, NodeId, finding};
use shoal_proto::pb::{GetEpochRequest, dispatcher_client::DispatcherClient};
use shoal_rt::{Credentials, Expect};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use tokio::time::timeout;
use tonic::Code;

use crate::{Manager, others::Others};

/// How often a manager asks. A new leader marks no host as down for 5 s, so a manager that was replaced stops before it
/// changes anything.
const CHECK: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for managers that may be gone. It is longer, because the answer decides whether a manager is removed.
const LAST_CHANCE: Duration = Duration::from_secs(2);

/// Waits until another manager is in a later epoch. Then returns an error message with the remedy.
pub async fn replaced(manager: Manager) -> String {
    let others = Others::default();
    loop {
        let state = manager.consensus.state().borrow().clone();
        let managers = state.managers().filter(|other| other.id != manager.node);
        let managers: Vec<_> = managers.map(|other| (other.id, other.description.hostname.clone())).collect();
        let (manager, others) = (&manager, &others);
        let asked = managers.into_iter().map(|(node, name)| async move {
            let call = |mut to: DispatcherClient<_>| async move { to.get_epoch(GetEpochRequest {}).await };
            (name, others.call(manager, node, TIMEOUT, call).await)
        });
        for (name, reply) in join_all(asked).await {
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
}

/// Asks these managers, all at the same time.
pub async fn survey(credentials: &Credentials, managers: BTreeMap<NodeId, SocketAddr>) -> Survey {
    let asked = managers.into_iter().map(|(node, addr)| async move {
        let answer = timeout(LAST_CHANCE, ask(credentials, node, addr)).await;
        (node, answer.ok().flatten())
    });
    let mut survey = Survey::default();
    for (node, answer) in join_all(asked).await {
        survey.answering.extend(answer.is_some().then_some(node));
        survey.managing.extend(answer.flatten().map(|epoch| (node, epoch)));
    }
    survey
}

/// Asks one host for its epoch. `None`: it does not answer. `Some(None)`: it is not a manager at the moment.
async fn ask(credentials: &Credentials, node: NodeId, addr: SocketAddr) -> Option<Option<Epoch>> {
    let channel = shoal_rt::connect(addr, Expect::Node(node), credentials).await.ok()?;
    match DispatcherClient::new(channel).get_epoch(GetEpochRequest {}).await {
        Ok(reply) => Some(Some(Epoch(reply.into_inner().epoch))),
        // The host runs an older version, which has no epochs.
        Err(status) if status.code() == Code::Unimplemented => Some(Some(Epoch::default())),
        Err(_) => Some(None),
    }
}
