//! The volumes that come from snapshots, and the names that volumes get after a restore.
//!
//! A snapshot is written to `.fetched/ORDER.part`, and renamed to `.fetched/ORDER` once it is complete and durable. Its
//! directories become volumes only when the managers have moved the claims to them.

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, chain,
    data::{VolumeInstanceId, VolumeInstances},
    name::Labels,
    service::VolumeName,
    snapshot::Snapshot,
};
use shoal_rt::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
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

type Failures = BTreeMap<String, Error>;

fn wanted<'n>(names: &'n BTreeMap<VolumeInstanceId, VolumeName>, about: &AboutVolume) -> Option<&'n str> {
    names.get(&about.copy?).map(VolumeName::as_str)
}

fn record(dir: &Path) -> Result<Option<Record>, Error> {
    Ok(json::read(&dir.join(RECORD), "a fetched snapshot")?)
}

/// Why an entry of `dir` cannot be renamed. A link can, wherever it leads.
fn why_fixed(dir: &Path, name: &str) -> io::Result<Option<&'static str>> {
    let path = dir.join(name);
    let found = statx(CWD, &path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())?;
    let is_mount_point = match found.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
        true => found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT),
        // Linux tells this only from 5.8 on.
        false => fs::symlink_metadata(&path)?.dev() != fs::metadata(dir)?.dev(),
    };
    if is_mount_point {
        return Ok(Some(
            "its directory is a mount point, which cannot be renamed; restore it on another host with --to, or mount \
             the disk elsewhere and put a link in the directory's place",
        ));
    }
    let is_protected = found.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND);
    Ok(is_protected.then_some("its directory is immutable or append-only; see 'lsattr -d'"))
}

impl Runtime {
    /// Fails unless a fetched volume could get this name, once no container has the present one.
    pub async fn check_replaceable(&self, volume: &VolumeName) -> Result<(), Error> {
        let (dir, volume) = (self.volumes_dir(), volume.to_string());
        blocking("check a volume", move || {
            let why = match why_fixed(&dir, &volume) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => return Err(Error::file("examine", dir.join(volume))(error)),
                // The disk would hide the restored volume when it is mounted again. A link is renamed, so it hides nothing.
                Ok(None) if !dir.join(&volume).is_symlink() && volumes::lacks_disk(&dir, &volume) => Some(
                    "the disk that belongs on its directory is not mounted; restore it on another host with --to, or \
                     remove that empty directory with rmdir if the disk is gone for good",
                ),
                Ok(None) if volumes::about(&dir, &volume)?.copy.is_none() => {
                    Some("something has its name among the host's volumes, and has no record; move that away")
                }
                Ok(why) => why,
            };
            why.map_or(Ok(()), |why| Err(Error::Irreplaceable { volume, why }))
        })
        .await
    }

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
    /// A volume keeps its name while a container runs with it. A failure holds up no other volume: it is returned, and
    /// [`Self::rename_failures`] has it until the next call.
    pub async fn name_volumes(
        &self,
        names: BTreeMap<VolumeInstanceId, VolumeName>,
        orders: BTreeSet<LogIndex>,
    ) -> Result<(), Error> {
        let this = self.clone();
        blocking("rename volumes", move || {
            let (known, mut failures) = (this.known_volumes().borrow().clone(), Failures::new());
            for (name, about) in known.iter().filter(|_| !names.is_empty()) {
                if let Some(to) = wanted(&names, about).filter(|to| to != name) {
                    failures.extend(this.rename_volume(name, about, to).err().map(|error| (name.clone(), error)));
                }
            }
            let entries = fs::read_dir(this.fetched_dir()).into_iter().flatten().flatten();
            let cleaned = Vec::from_iter(entries.map(|entry| {
                let path = entry.path();
                let is_needed = this.put_fetched(&path, &names, &mut failures)?;
                let order = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
                let is_open = order.is_some_and(|order| orders.contains(&LogIndex(order)));
                if is_needed || is_open { Ok(()) } else { remove_all(&path) }
            }));
            *this.0.rename_failures.lock() = failures.iter().map(|(name, why)| (name.clone(), chain(why))).collect();
            failures.into_values().map(Err).chain(cleaned).collect()
        })
        .await
    }

    /// Why volumes have not got their names after a restore, by the names that they have or should get.
    pub fn rename_failures(&self) -> BTreeMap<String, String> {
        self.0.rename_failures.lock().clone()
    }

    /// Turns the directories of one fetched snapshot into volumes. Returns whether any still waits for its name.
    fn put_fetched(
        &self,
        path: &Path,
        names: &BTreeMap<VolumeInstanceId, VolumeName>,
        failures: &mut Failures,
    ) -> Result<bool, Error> {
        let (complete, mut waits) = (if path.extension().is_none() { record(path)? } else { None }, false);
        for (name, about) in complete.iter().flat_map(|record| &record.volumes) {
            let from = path.join(CONTENT).join(name.as_str());
            let Some(to) = wanted(names, about).filter(|_| from.exists()) else { continue };
            let put = self.with_volumes(|known| volumes::put(&self.volumes_dir(), &from, to, about, known));
            waits |= !matches!(put, Ok(true));
            if let Err(error) = put {
                failures.entry(to.to_owned()).or_insert(error);
            }
        }
        Ok(waits)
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
