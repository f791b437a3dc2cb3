//! Keeps the store of this manager locked with the cluster's present unlock key, or open if there is none.

use shoal_common::UnlockKey;
use shoal_rt::Paced;
use shoal_state::State;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::sleep;

use crate::Manager;

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// The pause between two checks of the state.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs for as long as the manager does.
pub async fn run(manager: Manager, raft_dir: PathBuf) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let mut done = None;
    loop {
        drop(states.borrow_and_update());
        if let Err(error) = keep(&manager, &raft_dir, &mut done).await {
            tracing::warn!(error, "cannot lock this manager's log with the cluster's unlock key yet");
            sleep(RETRY).await;
            continue;
        }
        if states.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Locks the store with the cluster's unlock key if that key has changed. `done` is the key of the last successful call.
async fn keep(manager: &Manager, raft_dir: &Path, done: &mut Option<Option<UnlockKey>>) -> Result<(), String> {
    let key = |state: &State| state.cluster.as_ref().map(|cluster| cluster.unlock_key.clone());
    if key(&manager.consensus.state().borrow()) == *done {
        return Ok(());
    }
    // A manager that has just started reads old entries of its log first.
    let state = loop {
        match manager.consensus.read().await {
            Ok(state) => break state,
            // There is no quorum, and perhaps no key either. Other code warns of the missing quorum.
            Err(_) => sleep(RETRY).await,
        }
    };
    let Some(wanted) = key(&state) else { return Ok(()) };
    let (dir, with) = (raft_dir.to_owned(), wanted.clone());
    let kept = tokio::task::spawn_blocking(move || shoal_raft::lock::keep(&dir, with.as_ref())).await;
    kept.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    *done = Some(wanted);
    Ok(())
}
