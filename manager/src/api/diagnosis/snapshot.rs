//! Gathers a [`ClusterSnapshot`] from this manager's state and from the other managers.

use futures::future::join_all;
use shoal_common::{
    NodeId,
    node::{Availability, Liveness},
    text,
};
use shoal_diagnosis::{Answer, ClusterSnapshot};
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_state::{Node, State};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

use super::silent::SilentHosts;
use crate::{Manager, ManagerHandle, membership::identify, others::Others};

/// How long to wait for a quorum. It is longer than an election takes.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(1);
/// How many hosts are asked why they have no session, and how long they may take.
const MAX_ASKED: usize = 16;
const HOST_TIMEOUT: Duration = Duration::from_secs(2);
const REASON_MAX_BYTES: usize = 512;

/// The newest state, and whether a quorum has confirmed it.
pub(super) async fn newest(manager: &Manager) -> (Arc<State>, bool) {
    match timeout(READ_TIMEOUT, manager.consensus.read()).await {
        Ok(Ok(state)) => (state, true),
        Ok(Err(_)) | Err(_) => (manager.consensus.state().borrow().clone(), false),
    }
}

pub(super) async fn take(
    manager: &Manager,
    handle: &ManagerHandle,
    others: &Others,
    silent: &SilentHosts,
) -> ClusterSnapshot {
    let (state, is_confirmed) = newest(manager).await;
    // Without a quorum, the leader's last report on the managers is out of date.
    let mut missing = if is_confirmed { manager.consensus.faults() } else { manager.consensus.reverted() };
    missing.retain(|node, _| is_confirmed || state.is_manager(*node));
    // After a restart of this leader, a reverted majority would elect one of its own.
    let (host, are_most) = (state.hostname(manager.node), missing.len() * 2 > state.managers().count());
    for why in missing.values_mut().filter(|_| !is_confirmed) {
        *why += &match are_most {
            true => format!(
                "; most managers are behind, so do not restart {host}, but run 'shoal init --force-new-cluster' there"
            ),
            false => format!("; without a quorum, restart the daemon of {host} instead"),
        };
    }
    for down in state.managers().filter(|other| is_confirmed && other.liveness == Liveness::Down) {
        missing.entry(down.id).or_insert_with(|| "it is down".to_owned());
    }
    // A missing manager may know the reason: its disk.
    let may_answer = |other: &&Node| !is_confirmed || other.liveness != Liveness::Down;
    let asked = state.managers().filter(|other| other.id != manager.node).filter(may_answer);
    let call = |to: DispatcherClient<_>| async move {
        to.max_decoding_message_size(MAX_MESSAGE_BYTES).list_checkups(pb::ListCheckupsRequest {}).await
    };
    let asked =
        asked.map(|other| async move { (other.id, others.call(manager, other.id, MANAGER_TIMEOUT, call).await) });
    let mut heard = handle.health_reports().recent();
    let mut apart =
        BTreeMap::from_iter(handle.unreached().borrow().clone().into_iter().map(|(to, why)| ((manager.node, to), why)));
    let mut log_faults = BTreeMap::from_iter(manager.consensus.log_fault().map(|why| (manager.node, why.to_owned())));
    for (node, answer) in join_all(asked.collect::<Vec<_>>()).await {
        match answer {
            Ok(pb::ListCheckupsReply { checkups, unreached, log_fault }) => {
                log_faults.extend((!log_fault.is_empty()).then(|| (node, text::cut(log_fault, REASON_MAX_BYTES))));
                heard.extend(checkups);
                apart.extend(unreached.into_iter().map(|(to, why)| ((node, NodeId(to)), why)));
            }
            // With a quorum, the leader's report counts, so one failed call does not make a manager missing.
            Err(why) => missing.extend((!is_confirmed && !missing.contains_key(&node)).then_some((node, why))),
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
    let health_reports = BTreeMap::from_iter(heard.into_iter().map(|heard| (NodeId(heard.node), heard)));
    let is_in_doubt = |node: &&Node| match node.liveness {
        Liveness::Down => silent.get(&node.id) == Some(&Answer::Handshake),
        Liveness::Ready | Liveness::Unknown => is_confirmed && !health_reports.contains_key(&node.id),
    };
    let without_session = without_session(manager, state.nodes.values().filter(is_in_doubt)).await;
    let leadership = manager.consensus.leadership().borrow().clone();
    let now = shoal_rt::clock::now();
    ClusterSnapshot {
        now,
        runs_due: state.services.values().filter_map(|it| Some((it.id, crate::schedule::due(it, now)?))).collect(),
        here: manager.node,
        leader: leadership.leader,
        voters: leadership.voters,
        has_quorum: is_confirmed || (has_majority && manager.consensus.is_led()),
        missing,
        silent,
        health_reports,
        apart,
        without_session,
        lost_hosts: handle.lost_hosts().addresses(),
        log_faults,
        is_stalled: manager.consensus.is_stalled(),
        state,
    }
}

/// Asks hosts that have sent no health report whether they have a session.
async fn without_session(manager: &Manager, nodes: impl Iterator<Item = &Node>) -> BTreeMap<NodeId, String> {
    let can_say = |node: &&Node| node.description.level >= shoal_common::Level::OLDEST && node.machine().is_some();
    let asked = Vec::from_iter(nodes.filter(can_say).take(MAX_ASKED).map(|node| why_no_session(manager, node)));
    join_all(asked).await.into_iter().flatten().collect()
}

async fn why_no_session(manager: &Manager, node: &Node) -> Option<(NodeId, String)> {
    let why = match identify::ask_node(&manager.credentials, &manager.lines, node, HOST_TIMEOUT).await {
        Ok(reply) => text::cut(reply.no_session, REASON_MAX_BYTES),
        Err(why) => format!("it has sent no report, and a call to {} fails: {why}", node.description.control_addr),
    };
    (!why.is_empty()).then_some((node.id, why))
}
