//! Copies a snapshot to this host. The slot's task runs on meanwhile, so a failure changes nothing.

use shoal_common::{
    chain,
    name::Labels,
    service::VolumeName,
    snapshot::{Snapshot, SnapshotId, SnapshotOrder},
};
use shoal_restic::Repository;
use shoal_runtime::Runtime;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::sleep;

use super::{
    parts::Source,
    turns::{Turns, while_there_is_room},
};
use crate::{Host, containers};

const LOCK_RETRY: Duration = Duration::from_millis(200);

/// Fails unless the fetched volumes could get their names once the tasks with the present ones have ended.
pub(super) async fn check_switch(host: &Host, order: &SnapshotOrder) -> Result<(), String> {
    for volume in order.volumes.keys() {
        host.runtime().check_replaceable(volume).await.map_err(|error| chain(&error))?;
        let assignment = host.assignment();
        let is_standalone = |id: &String| {
            id.parse().is_ok_and(|id| assignment.containers.contains_key(&containers::task_of(&assignment, id)))
        };
        // Its name may belong to another team, so the message leaves it out.
        if host.runtime().running_with(volume.as_str()).iter().any(is_standalone) {
            return Err(format!("a standalone container runs with volume {volume}; stop it first"));
        }
    }
    Ok(())
}

/// Returns the first of the snapshots.
pub(super) async fn fetch(
    runtime: &Runtime,
    turns: &Turns,
    sources: &[Source],
    order: &SnapshotOrder,
    labels: &BTreeMap<VolumeName, Labels>,
    say: impl Fn(String) + Sync,
) -> Result<Snapshot, String> {
    let first = sources.first().ok_or("the order names no snapshot")?.part.snapshot.clone();
    let (_turn, mut mirrors) = (turns.of_fetches(&say).await, None);
    let dir = runtime.begin_fetch(order.number).await.map_err(|error| chain(&error))?;
    for source in sources {
        let (repository, snapshot) = (&source.repository, &source.part.snapshot);
        say(format!("opening snapshot {}", snapshot.id));
        let all = repository.size_bytes(&snapshot.id).await.map_err(|error| error.to_string())?;
        if need(runtime, all).is_err() {
            if mirrors.is_none() {
                // The turn keeps the mirrors from growing again.
                mirrors = Some(turns.of_mirrors(&say).await);
            }
            say("deleting the mirrors to make room".to_owned());
            make_room(runtime, repository, &snapshot.id, all).await?;
        }
        let written = |bytes: u64| say(format!("fetching: {} of {} MB", bytes.min(all) / 1_000_000, all / 1_000_000));
        while_there_is_room(runtime, source.restore(&dir, written)).await?;
    }
    runtime.finish_fetch(order.number, first.clone(), &order.volumes, labels).await.map_err(|error| chain(&error))?;
    Ok(first)
}

fn need(runtime: &Runtime, bytes: u64) -> Result<(), String> {
    runtime.space_of_volumes().map_err(|error| chain(&error))?.need(bytes, "the snapshot")
}

/// Deletes all mirrors, and fails if the snapshot, whose files are this long, still cannot fit.
async fn make_room(
    runtime: &Runtime,
    repository: &Repository,
    snapshot: &SnapshotId,
    bytes: u64,
) -> Result<(), String> {
    // A restic that has just been interrupted still has their lock.
    while runtime.keep_mirrors(BTreeSet::new()).await.map_err(|error| chain(&error))? {
        sleep(LOCK_RETRY).await;
    }
    if need(runtime, bytes).is_ok() {
        return Ok(());
    }
    // restic does not know how much of the files is holes. So the fetch is tried if their content fits.
    let least = repository.least_bytes(snapshot).await.map_err(|error| error.to_string())?;
    need(runtime, least.unwrap_or(bytes)).map_err(|why| format!("{why}; '--to HOST' restores on another host"))
}
