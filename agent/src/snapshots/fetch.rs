//! Copies a snapshot to this host. The slot's task runs on meanwhile, so a failure changes nothing.

use shoal_common::{
    chain,
    name::Labels,
    service::VolumeName,
    snapshot::{Snapshot, SnapshotId, SnapshotOrder},
};
use shoal_restic::Repository;
use shoal_runtime::Runtime;
use std::collections::BTreeMap;

/// The slot's snapshot with this id, or its newest.
pub(super) async fn find(
    repository: &Repository,
    order: &SnapshotOrder,
    id: Option<&SnapshotId>,
) -> Result<Snapshot, String> {
    let slot = order.slot.to_string();
    let all = repository.snapshots(Some(&slot)).await.map_err(|error| error.to_string())?;
    let found = all.into_iter().map(|it| it.snapshot).rfind(|it| id.is_none_or(|id| it.id == *id));
    found.ok_or_else(|| match id {
        Some(id) => format!("{slot} has no snapshot {id}; see 'shoal snapshot ls {}'", order.slot.service),
        None => format!("{slot} has no snapshot"),
    })
}

pub(super) async fn fetch(
    runtime: &Runtime,
    repository: &Repository,
    order: &SnapshotOrder,
    (snapshot, labels): (&Snapshot, &BTreeMap<VolumeName, Labels>),
    say: impl Fn(String),
) -> Result<(), String> {
    say(format!("opening snapshot {}", snapshot.id));
    let dir = runtime.begin_fetch(order.number).await.map_err(|error| chain(&error))?;
    let all = repository.size_bytes(&snapshot.id).await.map_err(|error| error.to_string())?;
    runtime.images().space().map_err(|error| chain(&error))?.need(all, "the snapshot")?;
    let written = |bytes: u64| say(format!("fetching: {} of {} MB", bytes.min(all) / 1_000_000, all / 1_000_000));
    repository.restore(&snapshot.id, &dir, written).await.map_err(|error| error.to_string())?;
    runtime.finish_fetch(order.number, snapshot.clone(), &order.volumes, labels).await.map_err(|error| chain(&error))
}
