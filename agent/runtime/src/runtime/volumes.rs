//! The volumes of this host, and the containers that use them.

use shoal_common::{data::VolumeInstanceId, name::Labels, service::VolumeOptions};
use shoal_image::ids::Ids;
use std::{
    collections::BTreeMap,
    io::{Read, Write},
    path::Path,
    sync::Arc,
};
use tokio::sync::watch;

use super::{Busy, Entry, Runtime, blocking};
use crate::{
    ContainerState, Error, Mount, MountSource, Volume, Volumes, container::record::Record, spec::mounts, volumes,
};

/// What an export of a volume is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Export {
    /// The export fails if a container may have written to the volume meanwhile.
    Consistent,
    /// The export is made even while containers use the volume.
    Forced,
    /// Like `Consistent`, and [`Runtime::remove_moved_volume`] may follow.
    Move,
}

impl Runtime {
    /// What is recorded about each volume. It includes a container's volumes by the time that container has started.
    pub fn known_volumes(&self) -> watch::Receiver<Arc<Volumes>> {
        self.0.volumes.lock().subscribe()
    }

    /// Where a volume of this name is, or will be.
    pub fn volume_path(&self, name: &str) -> std::path::PathBuf {
        self.volumes_dir().join(name)
    }

    /// Gives the volume that has the first id of a pair the second, which makes it another instance.
    pub fn replace_volume_ids(&self, ids: &[[VolumeInstanceId; 2]]) -> Result<(), Error> {
        self.with_volumes(|known| volumes::replace_ids(&self.volumes_dir(), known, ids))
    }

    /// The volume instances that users have removed recently.
    pub fn removed_instances(&self) -> watch::Receiver<Vec<VolumeInstanceId>> {
        self.0.removed_instances.subscribe()
    }

    /// Reads the id of the volume's instance from the disk. Returns `None` if there is no such volume.
    pub async fn instance_of(&self, name: &str) -> Result<Option<VolumeInstanceId>, Error> {
        let (dir, name) = (self.volumes_dir(), name.to_owned());
        blocking("read the id of a volume", move || volumes::instance_of(&dir, &name)).await
    }

    /// Whether the volume lay on a disk of its own, which is not mounted now.
    pub async fn lacks_disk(&self, name: &str) -> Result<bool, Error> {
        let (dir, name) = (self.volumes_dir(), name.to_owned());
        blocking("look for the disk of a volume", move || Ok(volumes::lacks_disk(&dir, &name))).await
    }

    /// Writes the content of a volume as a tar archive.
    pub async fn export_volume(
        &self,
        name: &str,
        export: Export,
        to: impl Write + Send + 'static,
    ) -> Result<(), Error> {
        let (this, volume) = (self.clone(), name.to_owned());
        blocking("export a volume", move || {
            let about = this.known_volumes().borrow().get(&volume).cloned();
            let path = this.volumes_dir().join(&volume);
            match about {
                Some(about) if about.backing.is_some() => return Err(Error::VolumeBacked(volume)),
                Some(_) if path.is_dir() => {}
                Some(_) | None => return Err(Error::NoSuchVolume(volume)),
            }
            // The mounts are counted before the users are listed, so that no start goes unnoticed.
            let (mounts, users) = (this.mounts_of(&volume), this.users_now(&volume));
            if export != Export::Forced && !users.is_empty() {
                return Err(Error::VolumeWritten { volume, users });
            }
            if export == Export::Move {
                this.0.moving.lock().insert(volume.clone(), mounts);
            }
            let is_consistent = || export == Export::Forced || this.mounts_of(&volume) == mounts;
            volumes::export(&path, to, is_consistent).map_err(|source| Error::Export { volume, source })
        })
        .await
    }

    /// Creates a volume from a tar archive, compressed or not. After an error there is no volume.
    pub async fn import_volume(
        &self,
        name: &str,
        labels: Labels,
        archive: impl Read + Send + 'static,
    ) -> Result<VolumeInstanceId, Error> {
        let (this, name) = (self.clone(), name.to_owned());
        blocking("import a volume", move || {
            let ids = Ids::read().map_err(Error::file("read", "/proc/self/uid_map"))?;
            let unpacked = volumes::unpack(&this.volumes_dir(), &name, archive, &ids)?;
            this.with_volumes(|known| {
                let about = volumes::adopt(&this.volumes_dir(), &name, unpacked.path(), labels)?;
                let copy = about.copy.expect("a new volume has an id");
                known.insert(name, about);
                Ok(copy)
            })
        })
        .await
    }

    /// All volumes, sorted by name.
    pub async fn volumes(&self) -> Result<Vec<Volume>, Error> {
        let this = self.clone();
        blocking("list volumes", move || {
            let known = Arc::clone(&this.known_volumes().borrow());
            let containers = this.containers();
            let volume = |(name, about): (&String, &crate::AboutVolume)| Volume {
                name: name.clone(),
                path: this.volumes_dir().join(name),
                used_by: users(&containers, name, |_| true),
                about: about.clone(),
            };
            Ok(known.iter().map(volume).collect())
        })
        .await
    }

    /// Creates an empty volume. Does nothing if it exists with the same options.
    pub async fn create_volume(&self, name: &str, options: VolumeOptions) -> Result<(), Error> {
        let (this, name) = (self.clone(), name.to_owned());
        blocking("create a volume", move || {
            this.with_volumes(|known| {
                let new = volumes::make(&this.volumes_dir(), &name, &options)?;
                known.extend(new.map(|about| (name, about)));
                Ok(())
            })
        })
        .await
    }

    /// Does nothing if there is no such volume.
    pub async fn remove_volume_label(&self, name: &str, key: &'static str) -> Result<(), Error> {
        let (this, name) = (self.clone(), name.to_owned());
        blocking("change the labels of a volume", move || {
            this.with_volumes(|known| volumes::remove_label(&this.volumes_dir(), known, &name, key))
        })
        .await
    }

    /// Removes a volume and its content. Refused while a container mounts it, whether that runs or not.
    pub async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.delete_volume(name, false).await
    }

    /// Removes the old instance of a volume that was moved. Fails if a container may have written to it since the export. It is
    /// not listed as removed by a user: a backup from before the move still claims it, and that slot must not start empty.
    pub async fn remove_moved_volume(&self, name: &str) -> Result<(), Error> {
        self.delete_volume(name, true).await
    }

    async fn delete_volume(&self, name: &str, is_moved: bool) -> Result<(), Error> {
        let (this, name) = (self.clone(), name.to_owned());
        blocking("remove a volume", move || {
            let aside = {
                // While the lock is held, no container with this volume can be started.
                let containers = this.containers();
                let users = users(&containers, &name, |_| true);
                if !users.is_empty() {
                    return Err(Error::VolumeInUse { volume: name, users });
                }
                let mounts = this.mounts_of(&name);
                if is_moved && this.0.moving.lock().get(&name) != Some(&mounts) {
                    return Err(Error::VolumeChanged(name));
                }
                this.with_volumes(|known| {
                    let aside = volumes::remove(&this.volumes_dir(), &name)?;
                    if let Some(copy) = known.remove(&name).and_then(|about| about.copy).filter(|_| !is_moved) {
                        this.0
                            .removed_instances
                            .send_modify(|all| volumes::note_removed(&this.volumes_dir(), all, copy));
                    }
                    this.0.mounted.lock().remove(&name);
                    this.0.moving.lock().remove(&name);
                    Ok(aside)
                })?
            };
            drop(aside);
            Ok(())
        })
        .await
    }

    pub(super) fn mounts_of(&self, volume: &str) -> u64 {
        self.0.mounted.lock().get(volume).copied().unwrap_or_default()
    }

    /// The containers that run with this volume, or are being started again.
    pub(super) fn users_now(&self, volume: &str) -> Vec<String> {
        users(&self.containers(), volume, may_write)
    }

    pub(super) fn count_mounts(&self, record: &Record) {
        let mut mounted = self.0.mounted.lock();
        mounts::volumes(record).into_iter().for_each(|volume| *mounted.entry(volume).or_default() += 1);
    }

    /// Removes the volumes that were created for a container that did not start, unless another container has mounted them. They
    /// hold no data, but would tie the task to this host, so that it could not be tried on another.
    pub(super) async fn remove_unwritten(&self, volumes: impl Iterator<Item = &String>) {
        for volume in volumes {
            if self.mounts_of(volume) > 1 {
                continue;
            }
            match self.remove_volume(volume).await {
                Ok(()) | Err(Error::NoSuchVolume(_) | Error::VolumeInUse { .. }) => {}
                Err(e) => tracing::warn!(volume, error = %e, "a new volume without data could not be removed"),
            }
        }
    }

    /// The containers that run with this volume.
    pub fn running_with(&self, volume: &str) -> Vec<String> {
        users(&self.containers(), volume, |entry| !matches!(entry.state, ContainerState::Exited(_)))
    }

    /// The containers that run with a writable bind mount of this path.
    pub fn writing_to(&self, path: &Path) -> Vec<String> {
        let writes = |m: &Mount| !m.read_only && matches!(&m.source, MountSource::Bind(source) if source == path);
        let containers = self.containers();
        let alive = containers.values().filter(|entry| !matches!(entry.state, ContainerState::Exited(_)));
        alive.filter(|entry| entry.record.options.mounts.iter().any(writes)).map(|e| e.record.id.clone()).collect()
    }

    /// Creates or removes volumes, one caller at a time.
    pub(super) fn with_volumes<T>(&self, change: impl FnOnce(&mut Volumes) -> Result<T, Error>) -> Result<T, Error> {
        let known = self.0.volumes.lock();
        let mut next = Volumes::clone(&known.borrow());
        let changed = change(&mut next);
        known.send_if_modified(|known| {
            let news = **known != next;
            if news {
                *known = Arc::new(next);
            }
            news
        });
        changed
    }
}

pub(super) fn may_write(entry: &Entry) -> bool {
    entry.busy == Busy::Starting || !matches!(entry.state, ContainerState::Exited(_))
}

/// The containers that mount a volume. A container whose record cannot be read at the moment counts, because it may
/// mount it.
pub(super) fn users(
    containers: &BTreeMap<String, Entry>,
    volume: &str,
    counts: impl Fn(&Entry) -> bool,
) -> Vec<String> {
    let mounts = |e: &Entry| {
        e.unread.is_some()
            || e.record.options.mounts.iter().any(|m| matches!(&m.source, MountSource::Volume(name) if name == volume))
    };
    containers.values().filter(|e| counts(e) && mounts(e)).map(|e| e.record.id.clone()).collect()
}
