//! Copies a snapshot to this host. The slot's task runs on meanwhile, so a failure changes nothing.

use shoal_common::{
    chain,
    name::Labels,
    service::VolumeName,
    snapshot::{Snapshot, SnapshotOrder},
};
use shoal_runtime::Runtime;
use std::collections::BTreeMap;

use super::parts::Source;

/// Returns the first of the snapshots.
pub(super) async fn fetch(
    runtime: &Runtime,
    sources: &[Source],
    order: &SnapshotOrder,
    labels: &BTreeMap<VolumeName, Labels>,
    say: impl Fn(String),
) -> Result<Snapshot, String> {
    let first = sources.first().ok_or("the order names no snapshot")?.part.snapshot.clone();
    let dir = runtime.begin_fetch(order.number).await.map_err(|error| chain(&error))?;
    for source in sources {
        let (repository, snapshot) = (&source.repository, &source.part.snapshot);
        say(format!("opening snapshot {}", snapshot.id));
        let all = repository.size_bytes(&snapshot.id).await.map_err(|error| error.to_string())?;
        runtime.images().space().map_err(|error| chain(&error))?.need(all, "the snapshot")?;
        let written = |bytes: u64| say(format!("fetching: {} of {} MB", bytes.min(all) / 1_000_000, all / 1_000_000));
        source.restore(&dir, written).await?;
    }
    runtime.finish_fetch(order.number, first.clone(), &order.volumes, labels).await.map_err(|error| chain(&error))?;
    Ok(first)
}
