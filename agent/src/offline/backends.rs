//! Finds out which tasks answer while no manager does. Probes find the hosts that are gone, and each host tells the others about its
//! own tasks.

use futures::future::join_all;
use shoal_common::{
    NetworkId, NodeId, Vtep, WorkloadId,
    assignment::{
        Assignment, EndpointAssignment,
        backends::{Serving, serving},
    },
    task::TaskState,
};
use shoal_proto::convert::serving_report;
use shoal_rt::clock::tick;
use shoal_runtime::ContainerState;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;

use super::peers::{self, Due, Peers};
use crate::{
    Host, containers,
    health::{Opening, sources, way},
    network::progress::Converged,
    probes::{health_report::CLOSED_PORT, namespace, send::knock_from},
    session::SessionState,
};

const PAUSE: Duration = Duration::from_secs(1);
/// The most endpoints that one round probes. All hosts do this when the quorum is lost.
const PROBES: usize = 64;
/// An endpoint counts as dead after this many probes in a row without an answer.
const FAILURES: u32 = 2;

type Key = (NetworkId, WorkloadId);

#[derive(Debug, Clone, Copy, Default)]
struct Probed {
    round: u64,
    failures: u32,
}

/// Keeps [`Host::observed`] up to date while the host is alone. Never returns.
pub(super) async fn observe(
    host: &Host,
    peers: &Peers,
    mut session_state: watch::Receiver<SessionState>,
    converged: &watch::Receiver<Converged>,
) {
    while session_state.wait_for(|state| state.is_alone).await.is_ok() {
        let rounds = async {
            let mut probed = BTreeMap::new();
            for round in 1.. {
                let assignment = host.assignment();
                host.learn_serving(peers.own(), own_serving(host, &assignment));
                let sources = sources(&assignment, |id| converged.borrow().wired.contains_key(&id));
                probe(host, &assignment, &sources, round, &mut probed).await;
                let silent = probed.iter().filter(|(_, it)| it.failures >= FAILURES).map(|(key, _)| *key).collect();
                let found = (silent, host.health_report().borrow().dark.clone());
                host.observed().send_if_modified(|known| {
                    let is_news = (&known.silent, &known.dark) != (&found.0, &found.1);
                    (known.silent, known.dark) = found;
                    is_news
                });
                tick(PAUSE).await;
            }
        };
        tokio::select! {
            () = rounds => {}
            () = spread(host, peers) => {}
            _ = session_state.wait_for(|state| !state.is_alone) => {}
        }
    }
    std::future::pending().await
}

fn own_serving(host: &Host, assignment: &Assignment) -> Serving {
    let containers = containers::of(host.runtime());
    serving(assignment, |id, task| {
        matches!(containers.get(&id), Some(ContainerState::Running { .. }))
            && host.task_state(id).map_or(!task.may_recover, |state| state != TaskState::Unhealthy)
            && !(task.lease.is_some() && host.runtime().is_fenced(&containers::id(id)))
    })
}

/// Tells other hosts which tasks serve here. It begins when that first differs from the assignment.
async fn spread(host: &Host, peers: &Peers) {
    let (mut due, mut spread) = (Due::new(), None);
    loop {
        tick(peers::PAUSE).await;
        let now = host.observed().borrow().serving.get(&peers.own()).cloned().unwrap_or_default();
        if spread.is_none() && now.is_empty() {
            continue;
        }
        let (hosts, report) = (with_clients(&host.assignment()), &serving_report(&now));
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

/// Probes the backends on other hosts: first those that have just failed, and then those that have waited longest.
async fn probe(
    host: &Host,
    assignment: &Assignment,
    sources: &BTreeMap<NetworkId, Vec<WorkloadId>>,
    round: u64,
    probed: &mut BTreeMap<Key, Probed>,
) {
    let (mut all, observed) = (Vec::new(), host.observed().borrow().clone());
    let is_backend = |id: &WorkloadId, row: &EndpointAssignment| {
        let has_recovered = |service| observed.serving_on(row.node, service).is_some_and(|it| it.contains_key(id));
        row.service.is_some_and(|service| row.serving || has_recovered(service))
    };
    for (network, sources) in sources {
        let rows = assignment.endpoints.get(network).into_iter().flatten();
        for (id, row) in
            rows.filter(|(id, row)| is_backend(id, row) && !row.may_filter && !assignment.tasks.contains_key(*id))
        {
            all.extend(
                way(assignment, sources, row).zip(row.endpoint.addresses().next()).map(|it| ((*network, *id), it)),
            );
        }
    }
    all.sort_by_cached_key(|(key, _)| {
        let last = probed.get(key).copied().unwrap_or_default();
        (!(1..FAILURES).contains(&last.failures), last.round)
    });
    let probes = all.into_iter().take(PROBES).map(|(key, ((from, opening), ip))| async move {
        let port = if let Opening::Tcp(port) = opening { port } else { CLOSED_PORT };
        Some((key, knock_from(&namespace(host, Some(from)).ok()?, (ip, port).into()).await.ok()?))
    });
    for (key, is_answered) in join_all(Vec::from_iter(probes)).await.into_iter().flatten() {
        let last = probed.entry(key).or_default();
        *last = Probed { round, failures: if is_answered { 0 } else { last.failures.saturating_add(1) } };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, ELSEWHERE, NETWORK};
    use shoal_common::assignment::backends::{Observed, correct};
    use std::sync::Arc;

    /// Tasks 1 and 2 are on this host, and 99 is elsewhere.
    fn backends(mut assignment: Arc<Assignment>, observed: &Observed) -> Vec<u64> {
        correct(&mut assignment, observed);
        assignment.endpoints[&NETWORK].iter().filter(|(_, row)| row.serving).map(|(id, _)| id.0).collect()
    }

    #[test]
    fn silent_backends_are_left_out_unless_all_are_silent() {
        for (silent, serving) in [(&[][..], &[1, 2, 99][..]), (&[1, 99], &[2]), (&[1, 2, 99], &[1, 2, 99])] {
            let silent = silent.iter().map(|id| (NETWORK, WorkloadId(*id))).collect();
            assert_eq!(
                backends(fixture::assignment(1, &[1, 2]).into(), &Observed { silent, ..Default::default() }),
                serving
            );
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
}
