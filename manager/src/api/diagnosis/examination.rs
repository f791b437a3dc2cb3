//! All that a manager can learn about its cluster in a moment, with or without a quorum.

use futures::future::join_all;
use shoal_common::{NodeId, Timestamp, node::Liveness};
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_raft::{Leadership, space::Level};
use shoal_state::State;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Response};

use crate::{Manager, dispatcher::health_reports::HealthReports, others::Others};

/// Longer than an election.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Examination {
    pub(super) state: Arc<State>,
    pub(super) now: Timestamp,
    /// The manager that has examined.
    pub(super) here: NodeId,
    pub(super) leadership: Leadership,
    pub(super) has_quorum: bool,
    /// The managers that take no part, each with the reason.
    pub(super) missing: BTreeMap<NodeId, String>,
    pub(super) health_reports: BTreeMap<NodeId, pb::HeardCheckup>,
    pub(super) log_space: Level,
}

/// The newest state, and whether a quorum has confirmed it.
pub(super) async fn newest(manager: &Manager) -> (Arc<State>, bool) {
    match timeout(READ_TIMEOUT, manager.consensus.read()).await {
        Ok(Ok(state)) => (state, true),
        Ok(Err(_)) | Err(_) => (manager.consensus.state().borrow().clone(), false),
    }
}

impl Examination {
    pub(super) async fn take(manager: &Manager, health_reports: &HealthReports, others: &Others) -> Self {
        let (state, is_confirmed) = newest(manager).await;
        // What the leader has said is out of date without it.
        let mut missing = if is_confirmed { manager.consensus.faults() } else { BTreeMap::new() };
        for down in state.managers().filter(|other| is_confirmed && other.liveness == Liveness::Down) {
            missing.entry(down.id).or_insert_with(|| "it is down".to_owned());
        }
        let asked = state.managers().filter(|other| other.id != manager.node && !missing.contains_key(&other.id));
        let call = |to: DispatcherClient<_>| async move {
            match to.max_decoding_message_size(MAX_MESSAGE_BYTES).list_checkups(pb::ListCheckupsRequest {}).await {
                // A manager of an earlier version.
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
                // With a quorum, the leader knows better than one slow call.
                Err(why) => missing.extend((!is_confirmed).then_some((node, why))),
            }
        }
        // A host that has changed its manager is known to both, and the newer checkup counts.
        heard.sort_by_key(|heard| std::cmp::Reverse(heard.age_ms));
        let has_majority = missing.len() * 2 < state.managers().count();
        Self {
            now: shoal_rt::clock::now(),
            here: manager.node,
            leadership: manager.consensus.leadership().borrow().clone(),
            has_quorum: is_confirmed || (has_majority && manager.consensus.is_led()),
            missing,
            health_reports: heard.into_iter().map(|heard| (NodeId(heard.node), heard)).collect(),
            log_space: manager.consensus.space(),
            state,
        }
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.state.nodes.get(&node).is_some_and(|node| node.liveness != Liveness::Down)
    }

    /// That of a host that is down says nothing about now.
    pub(super) fn health_report(&self, node: NodeId) -> Option<&pb::Checkup> {
        self.health_reports.get(&node).filter(|_| self.is_up(node))?.checkup.as_ref()
    }
}
