//! Tells other hosts which tasks serve here, while no manager passes that on.

use shoal_common::{
    NodeId, Vtep,
    assignment::{
        Assignment,
        backends::{Serving, differences, serving},
    },
};
use shoal_proto::convert::serving_report;
use shoal_rt::clock::tick;
use std::collections::BTreeMap;
use tokio::sync::watch;

use super::peers::{self, Due, Peers};
use crate::{Host, session::SessionState};

/// Where the tasks of this host differ from `assignment`.
pub(super) fn own(host: &Host, assignment: &Assignment) -> Serving {
    let working = host.working().borrow();
    working.as_ref().map(|working| differences(assignment, |id| working.contains(&id))).unwrap_or_default()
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

/// The report has all services, because the managers may have told other hosts something else than this one.
async fn rounds(host: &Host, peers: &Peers) {
    let (mut due, mut spread) = (Due::new(), None);
    loop {
        tick(peers::PAUSE).await;
        let assignment = host.received();
        let now = host.working().borrow().as_ref().map(|working| serving(&assignment, |id| working.contains(&id)));
        let Some(now) = now.filter(|now| !now.is_empty()) else { continue };
        let (hosts, report) = (with_clients(&assignment), &serving_report(&now));
        if spread.replace(now) != spread {
            due.clear();
        }
        peers.round(hosts, &mut due, |mut to| async move { to.report_serving(report.clone()).await }).await;
    }
}

/// The hosts that may lead clients to this one.
fn with_clients(assignment: &Assignment) -> BTreeMap<NodeId, Vtep> {
    let on_networks = assignment.endpoints.values().flat_map(|rows| rows.values()).map(|row| (row.node, row.vtep));
    on_networks.chain(assignment.ingress_nodes.iter().map(|(node, peer)| (*node, peer.vtep))).collect()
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
