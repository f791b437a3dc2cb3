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

/// Runs until the manager has `ended`. A key that has come just before is still applied, because the log may stay on the disk.
pub async fn run(manager: Manager, raft_dir: PathBuf, ended: impl Future<Output = ()>) {
    let mut done = None;
    tokio::select! {
        () = follow(&manager, &raft_dir, &mut done) => {}
        () = ended => {}
    }
    // Before the first success, the state may be that of an old entry, with a key that nobody has any more.
    if done.is_none() {
        return;
    }
    let wanted = key(&manager.consensus.state().borrow());
    if wanted != done
        && let Some(wanted) = wanted
        && let Err(error) = store(&raft_dir, wanted).await
    {
        tracing::warn!(error, "cannot lock this manager's log with the cluster's unlock key");
    }
}

/// The cluster's unlock key, if the state has a cluster.
fn key(state: &State) -> Option<Option<UnlockKey>> {
    state.cluster.as_ref().map(|cluster| cluster.unlock_key.clone())
}

async fn follow(manager: &Manager, raft_dir: &Path, done: &mut Option<Option<UnlockKey>>) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    loop {
        drop(states.borrow_and_update());
        if let Err(error) = keep(manager, raft_dir, done).await {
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
    store(raft_dir, wanted.clone()).await?;
    *done = Some(wanted);
    Ok(())
}

async fn store(raft_dir: &Path, with: Option<UnlockKey>) -> Result<(), String> {
    let dir = raft_dir.to_owned();
    let kept = tokio::task::spawn_blocking(move || shoal_raft::lock::keep(&dir, with.as_ref())).await;
    kept.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
