//! A cluster of a release before the last one. Its managers take part in Raft, and do nothing else until they have raised it
//! to [`Level::OLDEST`]. Workers do not hold that back.

use shoal_common::Level;
use shoal_rt::Paced;
use shoal_state::State;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::{Manager, propose::propose_once, refused};

/// The pause between two checks of the state, and after a failed proposal.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a user's call waits for the raise, which takes two entries once the last manager has a leader.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);

/// Does this manager's part of the raise. Returns once its state is at [`Level::OLDEST`] or above.
pub(crate) async fn run(manager: &Manager) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    loop {
        let state = states.borrow_and_update().clone();
        if state.level >= Level::OLDEST {
            return;
        }
        if state.next_raise_step(manager.node).is_some() {
            if let Err(status) = step(manager).await {
                tracing::info!(why = status.message(), "cannot raise the cluster's feature level yet");
                sleep(PAUSE).await;
            }
        } else if states.changed().await.is_err() {
            // The Raft member has stopped.
            return std::future::pending().await;
        }
    }
}

async fn step(manager: &Manager) -> Result<(), Status> {
    // This manager may be replaying its log, and must not bring back a description that a later entry replaces.
    let newest = manager.consensus.read().await.map_err(refused)?;
    match newest.next_raise_step(manager.node) {
        Some(command) => propose_once(manager, command).await.map(drop),
        None => Ok(()),
    }
}

/// Holds a user's call until the raise is done, or refuses it.
pub(crate) async fn wait(manager: &Manager) -> Result<(), Status> {
    let mut states = manager.consensus.state();
    if states.borrow().needs_raise() {
        manager.consensus.read().await.map_err(refused)?;
        drop(timeout(RAISE_TIMEOUT, states.wait_for(|state| !state.needs_raise())).await);
    }
    let why = refusal(&states.borrow());
    why.map_or(Ok(()), |why| Err(Status::failed_precondition(why)))
}

/// Why a manager with this state serves nobody, if that is so.
pub fn refusal(state: &State) -> Option<String> {
    let (level, oldest) = (state.needs_raise().then_some(state.level)?, Level::OLDEST);
    let old = Vec::from_iter(state.outdated_managers().filter(|it| !it.left).map(|it| state.node_name(it.id)));
    Some(match old.is_empty() {
        true => format!("the managers are raising the cluster from feature level {level} to {oldest}: try again"),
        false => format!(
            "the cluster is at feature level {level}, and this version of Shoal needs {oldest}: upgrade {} too. If a manager \
             is lost, install the earlier version again and remove that manager, or run 'shoal init --force-new-cluster'",
            old.join(", ")
        ),
    })
}
