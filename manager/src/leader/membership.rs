//! Aligns the Raft group with the nodes whose role is manager.

use shoal_common::{NodeId, node::Liveness};
use shoal_rt::Paced;
use shoal_state::{Node, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};
use tokio::time::{Duration, sleep};

use super::{PAUSE, retry};
use crate::Manager;

/// The time between two checks of a learner that is catching up.
const STEP: Duration = Duration::from_millis(100);

pub(super) async fn run(manager: Manager) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let mut leadership = manager.consensus.leadership();
    let mut backoff = retry();
    loop {
        let present: BTreeSet<NodeId> = {
            let now = leadership.borrow_and_update();
            now.voters.union(&now.learners).copied().collect()
        };
        let wanted = wanted(&states.borrow_and_update(), &present);
        match manager.consensus.align_membership(&wanted).await {
            Ok(true) => {
                backoff.reset();
                tokio::select! {
                    changed = states.changed() => if changed.is_err() { return },
                    changed = leadership.changed() => if changed.is_err() { return },
                }
            }
            Ok(false) => {
                backoff.reset();
                sleep(STEP).await;
            }
            Err(error) => {
                tracing::info!(%error, "cannot change the members of the Raft group yet");
                sleep(backoff.delay()).await;
            }
        }
    }
}

/// The managers that should be in the Raft group. A new manager is added only once it is ready: otherwise it could not
/// catch up, and the quorum would count its missing vote. A member with the same address has to be replaced first. Before
/// level 7, a manager that has left keeps its role.
fn wanted(state: &State, present: &BTreeSet<NodeId>) -> BTreeMap<NodeId, SocketAddr> {
    let managers = || state.managers().filter(|m| !m.left);
    let is_taken = |new: &Node| {
        managers().any(|m| present.contains(&m.id) && m.description.control_addr == new.description.control_addr)
    };
    managers()
        .filter(|m| present.contains(&m.id) || (m.liveness == Liveness::Ready && !is_taken(m)))
        .map(|m| (m.id, m.description.control_addr))
        .collect()
}
