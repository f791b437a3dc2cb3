//! Finds the tasks that do not answer, so that VIPs and names lead to the others.

use futures::future::join_all;
use shoal_common::{
    NetworkId, WorkloadId,
    assignment::{Assignment, alone::Dead},
    task::TaskState,
};
use shoal_rt::clock::tick;
use shoal_runtime::ContainerState;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;

use crate::{
    Host, containers,
    health::{Opening, answers, sources, way},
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

/// Keeps `dead` up to date while the host is alone, and empty otherwise. Never returns.
pub(super) async fn find_dead(
    host: &Host,
    mut session_state: watch::Receiver<SessionState>,
    converged: &watch::Receiver<Converged>,
    dead: &watch::Sender<Dead>,
) {
    let publish = |found: Dead| dead.send_if_modified(|known| std::mem::replace(known, found) != *known);
    while session_state.wait_for(|state| state.is_alone).await.is_ok() {
        let rounds = async {
            let mut probed = BTreeMap::new();
            for round in 1.. {
                let assignment = host.assignment();
                let sources = sources(&assignment, |id| converged.borrow().wired.contains_key(&id));
                probe(host, &assignment, &sources, round, &mut probed).await;
                let silent = probed.iter().filter(|(_, it)| it.failures >= FAILURES).map(|(key, _)| *key);
                publish(silent.chain(own_dead(host, &assignment)).collect());
                tick(PAUSE).await;
            }
        };
        tokio::select! {
            () = rounds => {}
            _ = session_state.wait_for(|state| !state.is_alone) => {}
        }
        publish(Dead::new());
    }
    std::future::pending().await
}

/// The endpoints of this host's tasks that have ended, or are unhealthy.
fn own_dead(host: &Host, assignment: &Assignment) -> Vec<Key> {
    let containers = containers::of(host.runtime());
    let runs = |id| {
        matches!(containers.get(id), Some(ContainerState::Running { .. }))
            && host.task_state(*id) != Some(TaskState::Unhealthy)
    };
    let dead = assignment.tasks.iter().filter(|(id, _)| !runs(*id));
    dead.flat_map(|(id, task)| task.endpoints.iter().map(|endpoint| (endpoint.network, *id))).collect()
}

/// Probes the backends on other hosts: first those that have just failed, and then those that have waited longest.
async fn probe(
    host: &Host,
    assignment: &Assignment,
    sources: &BTreeMap<NetworkId, Vec<WorkloadId>>,
    round: u64,
    probed: &mut BTreeMap<Key, Probed>,
) {
    let mut all = Vec::new();
    for (network, sources) in sources {
        let rows = assignment.endpoints.get(network).into_iter().flatten();
        for (id, row) in
            rows.filter(|(id, row)| answers(row) && row.service.is_some() && !assignment.tasks.contains_key(*id))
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
    use crate::fixture::{self, NETWORK};
    use shoal_common::assignment::alone::leave_out;
    use std::sync::Arc;

    #[test]
    fn dead_backends_are_left_out_unless_all_are_dead() {
        for (dead, serving) in [(&[][..], &[1, 2, 99][..]), (&[1, 99], &[2]), (&[1, 2, 99], &[1, 2, 99])] {
            let mut assignment = Arc::new(fixture::assignment(1, &[1, 2]));
            leave_out(&mut assignment, &dead.iter().map(|id| (NETWORK, WorkloadId(*id))).collect());
            let rows = &assignment.endpoints[&NETWORK];
            assert_eq!(Vec::from_iter(rows.iter().filter(|(_, row)| row.serving).map(|(id, _)| id.0)), serving);
            assert!(rows.values().all(|row| row.has_own_names()));
        }
    }
}
