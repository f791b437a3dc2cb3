//! Reports to the managers which services connect to which, on networks in the policy mode `learn`. Other networks cost nothing.

mod learner;

use shoal_common::{
    NetworkId,
    assignment::Assignment,
    chain,
    policy::{ObservedFlow, PolicyMode},
};
use shoal_proto::pb;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::deadline;
use crate::{Host, files::ManagerClient};
use learner::Learner;

/// How often the tracked connections are read. The kernel forgets a connection 10 s after a reset.
const ROUND: Duration = Duration::from_secs(3);
/// How often all flows are reported again, because a network may have restarted its learning between two assignments.
/// Managers do not log flows that they already know.
const REPEAT: Duration = Duration::from_secs(60);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads and reports flows for as long as the session runs. Never returns.
pub(super) async fn run(
    host: &Host,
    mut assignments: watch::Receiver<Arc<Assignment>>,
    manager: watch::Receiver<ManagerClient>,
) {
    let mut learners: BTreeMap<NetworkId, Learner> = BTreeMap::new();
    let (mut next, mut repeated) = (Instant::now(), Instant::now());
    loop {
        let assignment = assignments.borrow_and_update().clone();
        let learning = assignment.networks.iter().filter(|(_, network)| network.policy == PolicyMode::Learn);
        let mut before = std::mem::take(&mut learners);
        learners.extend(learning.map(|(id, _)| (*id, before.remove(id).unwrap_or_default())));
        learners.iter_mut().for_each(|(id, learner)| learner.follow(&assignment, *id));
        tokio::select! {
            Ok(()) = assignments.changed(), if learners.is_empty() || Instant::now() < next => continue,
            () = sleep_until(next), if !learners.is_empty() => next = Instant::now() + ROUND,
            else => std::future::pending::<()>().await,
        }
        if repeated.elapsed() >= REPEAT {
            learners.values_mut().for_each(Learner::repeat);
            repeated = Instant::now();
        }
        for (network, learner) in &mut learners {
            match host.kernel().connections(*network).await {
                Ok(connections) => {
                    // A task may have started while the connections were read.
                    learner.follow(&host.assignment(), *network);
                    learner.note(&connections);
                }
                Err(error) => tracing::debug!(%network, error = chain(&error), "cannot read tracked connections"),
            }
        }
        let client = manager.borrow().clone();
        report(client, &mut learners).await;
    }
}

/// Sends the new flows. Those that the manager does not accept are sent again in the next round.
async fn report(client: ManagerClient, learners: &mut BTreeMap<NetworkId, Learner>) {
    let Some(mut client) = client else { return };
    for (network, learner) in learners {
        for flows in learner.unreported().chunks(ObservedFlow::MAX_PER_REPORT) {
            let request =
                pb::ReportTalksRequest { network: network.0, talks: flows.iter().cloned().map(Into::into).collect() };
            if let Err(status) = deadline(MANAGER_TIMEOUT, client.report_talks(request)).await {
                tracing::debug!(%network, error = status.message(), "a manager did not accept learned connections");
                break;
            }
            learner.acknowledged(flows);
        }
    }
}
