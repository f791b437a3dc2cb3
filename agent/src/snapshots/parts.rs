//! The snapshots from which a restore takes its volumes. A volume that slots share may come from another snapshot than the
//! rest, and may have another name in it.

use shoal_common::snapshot::{Part, SnapshotId, SnapshotOrder};
use shoal_restic::Repository;
use std::{io, path::Path};
use tokio::fs;

/// No volume has this name, because none begins with a dot.
const ARRIVING: &str = ".arriving";

pub(super) struct Source {
    pub(super) repository: Repository,
    pub(super) part: Part,
}

/// The slot's snapshot with this id, or its newest. Hosts choose only below level 7.
pub(super) async fn find(
    repository: Repository,
    order: &SnapshotOrder,
    id: Option<&SnapshotId>,
) -> Result<Source, String> {
    let (slot, service) = (order.slot.to_string(), order.slot.service.clone());
    let all = repository.list().await.map_err(|error| error.to_string())?;
    if let Some(damaged) = all.unreadable.first().filter(|_| id.is_none()) {
        return Err(format!("snapshot {damaged} cannot be read, and may be the newest; name one with --snapshot"));
    }
    let found = all.snapshots.into_iter().rfind(|it| it.host == slot && id.is_none_or(|id| it.snapshot.id == *id));
    let found = found.ok_or_else(|| match id {
        Some(id) => format!("{slot} has no snapshot {id}; see 'shoal snapshot ls {service}'"),
        None => format!("{slot} has no snapshot"),
    })?;
    let directories = order.volumes.keys().map(|name| (name.clone(), name.clone())).collect();
    Ok(Source { repository, part: Part { service, snapshot: found.snapshot, directories } })
}

impl Source {
    /// Writes its volumes into `dir`, each under its new name. One that the snapshot lacks is left out.
    pub(super) async fn restore(&self, dir: &Path, written: impl Fn(u64) + Sync) -> Result<(), String> {
        let (Part { snapshot, directories, .. }, arriving) = (&self.part, dir.join(ARRIVING));
        let failed = |error: io::Error| format!("cannot write in {}: {error}", dir.display());
        fs::create_dir_all(&arriving).await.map_err(failed)?;
        let only = Vec::from_iter(directories.values());
        self.repository.restore(&snapshot.id, &only, &arriving, written).await.map_err(|error| error.to_string())?;
        for (volume, directory) in directories {
            match fs::rename(arriving.join(directory.as_str()), dir.join(volume.as_str())).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}
