//! The volumes that come from snapshots, and the names that volumes get after a restore.
//!
//! A snapshot is written to `.fetched/ORDER.part`, and renamed to `.fetched/ORDER` once it is complete and durable. Its
//! directories become volumes only when the managers have moved the claims to them.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex,
    data::{VolumeInstanceId, VolumeInstances},
    name::Labels,
    service::VolumeName,
    snapshot::Snapshot,
};
use shoal_rt::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use super::{Runtime, blocking, remove_all, volumes::may_write, volumes::users};
use crate::{AboutVolume, Error, container::record::now_ms, volumes};

const FETCHED: &str = ".fetched";
const RECORD: &str = "record.json";
const CONTENT: &str = "content";

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    snapshot: Snapshot,
    volumes: BTreeMap<VolumeName, AboutVolume>,
}

fn record(dir: &Path) -> Result<Option<Record>, Error> {
    Ok(json::read(&dir.join(RECORD), "a fetched snapshot")?)
}

impl Runtime {
    /// The snapshot that has been fetched for this order, perhaps by an earlier daemon.
    pub fn fetched(&self, order: LogIndex) -> Option<Snapshot> {
        record(&self.fetched_dir().join(order.to_string())).ok()?.map(|record| record.snapshot)
    }

    /// Returns an empty directory for the content of a snapshot.
    pub async fn begin_fetch(&self, order: LogIndex) -> Result<PathBuf, Error> {
        let part = self.part(order);
        blocking("prepare a restore", move || {
            remove_all(&part)?;
            let content = part.join(CONTENT);
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&content);
            created.map_err(Error::file("create the directory", &content)).map(|()| content)
        })
        .await
    }

    /// Makes the content durable. Fails unless it has a directory for each volume.
    pub async fn finish_fetch(
        &self,
        order: LogIndex,
        snapshot: Snapshot,
        instances: &VolumeInstances,
        labels: &BTreeMap<VolumeName, Labels>,
    ) -> Result<(), Error> {
        let about = |(name, instance): (&VolumeName, &VolumeInstanceId)| {
            let labels = labels.get(name).cloned().unwrap_or_default();
            (name.clone(), AboutVolume { backing: None, labels, created_at_ms: now_ms(), copy: Some(*instance) })
        };
        let (record, part) = (Record { snapshot, volumes: instances.iter().map(about).collect() }, self.part(order));
        blocking("finish a restore", move || {
            // A link in the place of a volume would give its container any directory of this host.
            let is_there = |name: &&VolumeName| {
                fs::symlink_metadata(part.join(CONTENT).join(name.as_str())).is_ok_and(|it| it.is_dir())
            };
            if let Some(name) = record.volumes.keys().find(|name| !is_there(name)) {
                return Err(Error::NotInSnapshot(name.to_string()));
            }
            json::write(&part.join(RECORD), &record)?;
            let finish = || {
                let open = File::open(&part)?;
                rustix::fs::syncfs(&open)?;
                fs::rename(&part, part.with_extension(""))?;
                Ok(rustix::fs::syncfs(&open)?)
            };
            finish().map_err(Error::file("finish", &part))
        })
        .await
    }

    /// Gives volume instances these names, as far as that is possible now, and deletes what was fetched for no open order.
    /// A volume keeps its name while a container runs with it.
    pub async fn name_volumes(
        &self,
        names: BTreeMap<VolumeInstanceId, VolumeName>,
        orders: BTreeSet<LogIndex>,
    ) -> Result<(), Error> {
        let this = self.clone();
        blocking("rename volumes", move || {
            let wanted = |about: &AboutVolume| names.get(&about.copy?).map(VolumeName::as_str);
            let (dir, known) = (this.volumes_dir(), this.known_volumes().borrow().clone());
            for (name, about) in known.iter().filter(|_| !names.is_empty()) {
                if let Some(to) = wanted(about).filter(|to| to != name) {
                    this.rename_volume(name, about, to)?;
                }
            }
            for entry in fs::read_dir(this.fetched_dir()).into_iter().flatten().flatten() {
                let (path, mut is_needed) = (entry.path(), false);
                let complete = if path.extension().is_none() { record(&path)? } else { None };
                for (name, about) in complete.iter().flat_map(|record| &record.volumes) {
                    let from = path.join(CONTENT).join(name.as_str());
                    let Some(to) = wanted(about).filter(|_| from.exists()) else { continue };
                    is_needed |= !this.with_volumes(|known| volumes::put(&dir, &from, to, about, known))?;
                }
                let order = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
                if !is_needed && !order.is_some_and(|order| orders.contains(&LogIndex(order))) {
                    remove_all(&path)?;
                }
            }
            Ok(())
        })
        .await
    }

    fn rename_volume(&self, name: &str, about: &AboutVolume, to: &str) -> Result<(), Error> {
        // While the lock is held, no container with this volume can be started.
        let (containers, dir) = (self.containers(), self.volumes_dir());
        if !users(&containers, name, may_write).is_empty() {
            return Ok(());
        }
        self.with_volumes(|known| {
            if known.get(name) == Some(about) && volumes::put(&dir, &dir.join(name), to, about, known)? {
                known.remove(name);
                volumes::forget(&dir, name)?;
            }
            Ok(())
        })
    }

    fn fetched_dir(&self) -> PathBuf {
        self.volumes_dir().join(FETCHED)
    }

    fn part(&self, order: LogIndex) -> PathBuf {
        self.fetched_dir().join(format!("{order}.part"))
    }
}
