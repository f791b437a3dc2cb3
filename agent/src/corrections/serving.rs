//! Tells other hosts which tasks serve here, and learns the same of them, while no manager passes that on.

use shoal_common::{
    Invalid, NodeId, Vtep,
    assignment::{
        Assignment,
        backends::{Serving, differences, serving},
    },
};
use shoal_proto::{
    convert,
    pb::{self, node_peers_client::NodePeersClient},
};
use shoal_rt::clock::tick;
use std::collections::BTreeMap;
use tokio::{sync::watch, time::Instant};
use tonic::Response;

use super::peers::{self, Due, Peers};
use crate::{Host, session::SessionState};

/// Where the tasks of this host differ from `assignment`. All of them if it is alone, because the managers may have taken their
/// clients for a silence that is over.
pub(super) fn own(host: &Host, assignment: &Assignment, is_alone: bool) -> Serving {
    let working = host.working().borrow();
    let Some(working) = working.as_ref() else { return Serving::new() };
    let works = |id| working.contains(&id);
    if is_alone { serving(assignment, works) } else { differences(assignment, works) }
}

/// Never returns.
pub(super) async fn spread(host: &Host, peers: &Peers, mut session_state: watch::Receiver<SessionState>) {
    while session_state.wait_for(|state| state.is_alone).await.is_ok() {
        tokio::select! {
            () = rounds(host, peers) => {}
            _ = session_state.wait_for(|state| !state.is_alone) => {}
        }
    }
    std::future::pending().await
}

/// It has all services, because the managers may have told other hosts something else than this one. `None` until the agent has
/// looked at its tasks.
pub(crate) fn report(host: &Host) -> Option<pb::ReportServingRequest> {
    let working = host.working().borrow().clone()?;
    Some(convert::serving_report(&serving(&host.received(), |id| working.contains(&id))))
}

/// Records the report of another host, unless this one has a manager. Returns whether it was recorded.
pub(crate) fn learn(host: &Host, from: NodeId, report: pb::ReportServingRequest) -> Result<bool, Invalid> {
    let (mut serving, assignment) = (convert::serving(report)?, host.received());
    let rows = assignment.endpoints.values().flat_map(|rows| rows.values());
    let named = rows.filter(|row| row.node == from).filter_map(|row| row.service);
    let published = assignment.ingress.iter().filter(|(_, row)| row.hosts.contains_key(&from));
    named.chain(published.map(|(service, _)| *service)).for_each(|service| _ = serving.entry(service).or_default());
    Ok(host.learn_serving(from, serving))
}

async fn rounds(host: &Host, peers: &Peers) {
    let (mut due, mut spread) = (Due::new(), None);
    loop {
        tick(peers::PAUSE).await;
        let Some(report) = &report(host) else { continue };
        if spread.replace(report.clone()) != spread {
            due.clear();
        }
        // A round may last for seconds, in which a newer report can arrive. So each reply counts at once.
        let call = |node, mut to: NodePeersClient<_>| async move {
            let pb::ReportServingReply { own, has_manager } = to.report_serving(report.clone()).await?.into_inner();
            if let Some(Err(error)) = own.map(|theirs| learn(host, node, theirs)) {
                tracing::warn!(%node, %error, "a host's report of its tasks is invalid");
            }
            Ok(Response::new(has_manager))
        };
        for (node, has_manager) in peers.round(partners(&host.received()), &mut due, call).await {
            due.extend(has_manager.then(|| (node, Instant::now())));
        }
    }
}

/// The hosts that may lead clients to this one, and those to which it may lead its own.
fn partners(assignment: &Assignment) -> BTreeMap<NodeId, Vtep> {
    let on_networks = assignment.endpoints.values().flat_map(|rows| rows.values()).map(|row| (row.node, row.vtep));
    let backends = assignment.ingress.values().flat_map(|row| &row.hosts);
    let backends = backends.filter_map(|(node, host)| Some((*node, host.mesh?.to.vtep)));
    let ingress_nodes = assignment.ingress_nodes.iter().map(|(node, peer)| (*node, peer.vtep));
    on_networks.chain(backends).chain(ingress_nodes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, ELSEWHERE, NETWORK};
    use shoal_common::{
        WorkloadId,
        assignment::backends::{Observed, correct},
        task::TaskState,
    };
    use std::sync::Arc;

    /// Tasks 1 and 2 are on this host, and 99 is elsewhere.
    fn backends(mut assignment: Arc<Assignment>, observed: &Observed) -> Vec<u64> {
        correct(&mut assignment, observed);
        assignment.endpoints[&NETWORK].iter().filter(|(_, row)| row.serving).map(|(id, _)| id.0).collect()
    }

    fn silent(ids: &[u64]) -> Observed {
        Observed { silent: ids.iter().map(|id| (NETWORK, WorkloadId(*id))).collect(), ..Observed::default() }
    }

    #[test]
    fn silent_backends_are_left_out_unless_all_are_silent() {
        for (ids, serving) in [(&[][..], &[1, 2, 99][..]), (&[1, 99], &[2]), (&[1, 2, 99], &[1, 2, 99])] {
            assert_eq!(backends(fixture::assignment(1, &[1, 2]).into(), &silent(ids)), serving);
        }
    }

    #[test]
    fn each_side_of_a_broken_path_keeps_to_its_own_backends_if_it_has_any() {
        let own = fixture::assignment(1, &[]).node.unwrap().id;
        for (tasks, cut_off, serving) in [(&[1][..], ELSEWHERE, [1]), (&[1], own, [1]), (&[], ELSEWHERE, [99])] {
            let mut assignment = fixture::assignment(1, tasks);
            assignment.node.as_mut().unwrap().cut_off.insert(cut_off);
            assert_eq!(backends(assignment.into(), &Observed::default()), serving);
        }
    }

    #[test]
    fn a_report_takes_only_the_tasks_of_its_own_host_out_of_use() {
        let assignment = Arc::new(fixture::assignment(1, &[1, 2]));
        let report = Serving::from([(assignment.tasks[&WorkloadId(1)].service, BTreeMap::new())]);
        assert_eq!(
            backends(assignment, &Observed { serving: [(ELSEWHERE, report)].into(), ..Default::default() }),
            [1, 2]
        );
    }

    #[test]
    fn a_task_that_the_log_has_not_seen_run_serves_but_an_unproven_version_takes_no_clients_from_another() {
        for (is_restart, works, dead, expected) in [
            (true, true, &[][..], &[1, 99][..]),
            (true, false, &[99], &[99]),
            (false, true, &[], &[99]),
            (false, true, &[99], &[1]),
        ] {
            let (mut assignment, id) = (fixture::assignment(1, &[1]), WorkloadId(1));
            let task = Arc::make_mut(assignment.tasks.get_mut(&id).unwrap());
            (task.known, task.is_restart) = (TaskState::Assigned, is_restart);
            Arc::make_mut(&mut assignment.endpoints.get_mut(&NETWORK).unwrap()[&id]).serving = false;
            let own = [(assignment.node.as_ref().unwrap().id, serving(&assignment, |_| works))].into();
            assert_eq!(backends(assignment.into(), &Observed { serving: own, ..silent(dead) }), expected);
        }
    }
}
