//! Gives hosts their orders for snapshots, and looks after the repositories.

use shoal_common::{snapshot::TEXT_MAX_BYTES, text};
use shoal_control::snapshots::{
    decide,
    upkeep::{self, Duty, Lane},
};
use shoal_rt::{Paced, clock};
use shoal_state::{SnapshotChange, State};
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

use super::{PAUSE, propose, retry};
use crate::{Manager, snapshots::Storage};

/// Duties also arise because time passes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Waits until a duty may have arisen. Returns `None` when the manager ends.
async fn next(states: &mut Paced<Arc<State>>) -> Option<Arc<State>> {
    loop {
        let is_set_up = states.borrow_and_update().snapshots.setup.is_some();
        tokio::select! {
            changed = states.changed() => changed.ok()?,
            () = sleep(CHECK_EVERY), if is_set_up => {}
        }
        let state = states.borrow_and_update().clone();
        if state.snapshots.setup.is_some() {
            return Some(state);
        }
    }
}

pub(super) async fn order(manager: Manager) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), 2 * PAUSE), retry());
    while let Some(state) = next(&mut states).await {
        for change in spawn_blocking(move || decide(&state, clock::now())).await.unwrap_or_default() {
            if !propose(&manager, change.into()).await {
                sleep(backoff.delay()).await;
                break;
            }
            backoff.reset();
        }
    }
}

pub(super) async fn look_after(manager: Manager, storage: Storage, lane: Lane) {
    let mut states = Paced::new(manager.consensus.state(), 2 * PAUSE);
    while let Some(state) = next(&mut states).await {
        if upkeep::next(&state, lane, clock::now()).is_none() {
            continue;
        }
        drop(state);
        // A new leader may not have applied all that its predecessor did, and a deposed one must not delete.
        let Ok(state) = manager.consensus.read().await else { continue };
        let change = match upkeep::next(&state, lane, clock::now()) {
            None => continue,
            Some(Duty::AnnouncePrune(repository)) => SnapshotChange::AnnouncePrune { repository },
            Some(Duty::Run(repository, step)) => {
                let begun = state.applied;
                let error = storage.run(state, &repository, step).await.err().map(|why| text::cut(why, TEXT_MAX_BYTES));
                if let Some(error) = &error {
                    tracing::warn!(%repository, ?step, error, "the work on a repository of snapshots has failed");
                }
                SnapshotChange::Finish { repository, step, begun, error }
            }
        };
        propose(&manager, change.into()).await;
    }
}
