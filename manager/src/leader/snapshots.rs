//! Gives hosts their orders for snapshots, and looks after the repositories.

use shoal_common::{snapshot::TEXT_MAX_BYTES, text};
use shoal_control::snapshots::{
    catalog::Catalog,
    choice::{Occasion, choose},
    decide,
    upkeep::{self, Duty, Lane},
};
use shoal_rt::{Paced, clock};
use shoal_state::{Cause, SnapshotChange, State, Upkeep};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{PAUSE, propose, retry};
use crate::{
    Manager,
    snapshots::{Reader, Storage},
};

/// Duties also arise because time passes.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// For how long the leader orders snapshots after it has seen that no other cluster has taken the repositories over.
const TAKE_OVER_NOTICE: Duration = Duration::from_secs(60);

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

pub(super) async fn order(manager: Manager, storage: Storage) {
    let (losses, takes, looked) = (Notify::new(), Notify::new(), watch::Sender::new(None));
    tokio::select! {
        () = give_orders(&manager, &losses, &takes, &looked) => {}
        never = restore_losses(&manager, &storage, &losses) => match never {},
        never = look_for_take_over(&manager, &storage, &takes, &looked) => match never {},
    }
}

/// Leaves whatever has to read a repository first to the two other loops, so that a slow one delays no other order.
async fn give_orders(manager: &Manager, losses: &Notify, takes: &Notify, looked: &watch::Sender<Option<Instant>>) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), 2 * PAUSE), retry());
    while let Some(state) = next(&mut states).await {
        let may_write = looked.borrow().is_some_and(|at| at.elapsed() < TAKE_OVER_NOTICE);
        for change in spawn_blocking(move || decide(&state, clock::now())).await.unwrap_or_default() {
            match change {
                SnapshotChange::Fetch { cause: Cause::Loss, .. } => losses.notify_waiters(),
                SnapshotChange::Take { .. } if !may_write => takes.notify_waiters(),
                change => {
                    if !propose(manager, change.into()).await {
                        sleep(backoff.delay()).await;
                        break;
                    }
                    backoff.reset();
                }
            }
        }
    }
}

async fn restore_losses(manager: &Manager, storage: &Storage, losses: &Notify) -> Infallible {
    loop {
        losses.notified().await;
        let Ok(state) = manager.consensus.read().await else { continue };
        let copy = state.clone();
        for change in spawn_blocking(move || decide(&copy, clock::now())).await.unwrap_or_default() {
            let SnapshotChange::Fetch { slot, node, cause: cause @ Cause::Loss, .. } = change else { continue };
            let Ok(reader) = Reader::new(&storage.restic, &state) else { continue };
            let chosen = reader.decide(&mut Catalog::default(), |it| choose(&state, &slot, Occasion::Loss, it)).await;
            let change = match chosen.and_then(|it| state.check_plan(&slot, &it.plan, node).map(|()| it.plan)) {
                Ok(plan) => SnapshotChange::Fetch { slot, node, cause, plan: Some(plan) },
                Err(why) => SnapshotChange::FailRestore { slot, why: text::cut(why, TEXT_MAX_BYTES) },
            };
            propose(manager, change.into()).await;
        }
    }
}

/// A failure to look stops no snapshot: it only adds to a repository, and a successor never chooses it.
async fn look_for_take_over(
    manager: &Manager,
    storage: &Storage,
    takes: &Notify,
    looked: &watch::Sender<Option<Instant>>,
) -> Infallible {
    loop {
        takes.notified().await;
        let Ok(state) = manager.consensus.read().await else { continue };
        match storage.find_take_over(&state).await {
            Ok(Some(change)) => _ = propose(manager, change.into()).await,
            Ok(None) | Err(_) => _ = looked.send_replace(Some(Instant::now())),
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
                let (begun, mut found) = (state.applied, Vec::new());
                let writes = matches!(step, Upkeep::Save | Upkeep::Prune);
                let done = match if writes { storage.find_take_over(&state).await } else { Ok(None) } {
                    Ok(Some(change)) => {
                        propose(&manager, change.into()).await;
                        continue;
                    }
                    Ok(None) => storage.run(state, (&repository, step), &mut found).await,
                    Err(why) => Err(why),
                };
                for change in found {
                    propose(&manager, change.into()).await;
                }
                let error = done.err().map(|why| text::cut(why, TEXT_MAX_BYTES));
                if let Some(error) = &error {
                    tracing::warn!(%repository, ?step, error, "the work on a repository of snapshots has failed");
                }
                SnapshotChange::Finish { repository, step, begun, error }
            }
        };
        propose(&manager, change.into()).await;
    }
}
