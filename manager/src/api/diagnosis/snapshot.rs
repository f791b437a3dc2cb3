//! Gathers a [`ClusterSnapshot`] from this manager's state and from the other managers.

use futures::future::join_all;
use shoal_common::{
    NodeId,
    node::{Availability, Liveness},
};
use shoal_diagnosis::ClusterSnapshot;
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_raft::space::Level;
use shoal_state::{Node, State};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Response};

use super::silent::SilentHosts;
use crate::{Manager, health_reports::HealthReports, others::Others};

/// How long to wait for a quorum. It is longer than an election takes.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The newest state, and whether a quorum has confirmed it.
pub(super) async fn newest(manager: &Manager) -> (Arc<State>, bool) {
    match timeout(READ_TIMEOUT, manager.consensus.read()).await {
        Ok(Ok(state)) => (state, true),
        Ok(Err(_)) | Err(_) => (manager.consensus.state().borrow().clone(), false),
    }
}

pub(super) async fn take(
    manager: &Manager,
    health_reports: &HealthReports,
    others: &Others,
    silent: &SilentHosts,
) -> ClusterSnapshot {
    let (state, is_confirmed) = newest(manager).await;
    // Without a quorum, the leader's last report on the managers is out of date.
    let mut missing = if is_confirmed { manager.consensus.faults() } else { BTreeMap::new() };
    for down in state.managers().filter(|other| is_confirmed && other.liveness == Liveness::Down) {
        missing.entry(down.id).or_insert_with(|| "it is down".to_owned());
    }
    let asked = state.managers().filter(|other| other.id != manager.node && !missing.contains_key(&other.id));
    let call = |to: DispatcherClient<_>| async move {
        match to.max_decoding_message_size(MAX_MESSAGE_BYTES).list_checkups(pb::ListCheckupsRequest {}).await {
            // That manager runs an earlier version, which has no health reports.
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(Default::default())),
            answer => answer,
        }
    };
    let asked =
        asked.map(|other| async move { (other.id, others.call(manager, other.id, MANAGER_TIMEOUT, call).await) });
    let mut heard = health_reports.recent();
    for (node, answer) in join_all(asked.collect::<Vec<_>>()).await {
        match answer {
            Ok(reply) => heard.extend(reply.checkups),
            // With a quorum, the leader's report counts, so one failed call does not make a manager missing.
            Err(why) => missing.extend((!is_confirmed).then_some((node, why))),
        }
    }
    // A host that has switched managers has a report at both. The newer report wins.
    heard.sort_by_key(|heard| std::cmp::Reverse(heard.age_ms));
    let has_majority = missing.len() * 2 < state.managers().count();
    let is_silent = |node: &&Node| match node.liveness {
        Liveness::Down => !node.left && node.availability != Availability::Drain,
        Liveness::Ready | Liveness::Unknown => !is_confirmed && missing.contains_key(&node.id),
    };
    let nodes = Vec::from_iter(state.nodes.values().filter(is_silent).map(|node| node.id));
    let silent = silent.answers(manager, &state, nodes.into_iter()).await;
    let leadership = manager.consensus.leadership().borrow().clone();
    ClusterSnapshot {
        now: shoal_rt::clock::now(),
        here: manager.node,
        leader: leadership.leader,
        voters: leadership.voters,
        has_quorum: is_confirmed || (has_majority && manager.consensus.is_led()),
        missing,
        silent,
        health_reports: heard.into_iter().map(|heard| (NodeId(heard.node), heard)).collect(),
        is_log_full: manager.consensus.space() == Level::Full,
        state,
    }
}
