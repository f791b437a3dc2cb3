//! Turns a container's own volumes, which would be deleted with it, into named ones once they have been written to.
//!
//! That is a rename, which the container's mount follows, so it works while the container runs. The record names the new
//! volume first. As long as the container's own directory still exists, the next call finishes the work.

use rustix::fs::OFlags;
use shoal_common::{name::Labels, unnamed::Holds};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::{Busy, Runtime, blocking, volumes::may_write};
use crate::{
    ContainerConfig, ContainerState, Error, Mount,
    container::{
        record::{Dir, Record},
        rootfs::{open_inside, path_of},
    },
    spec::merge,
    volumes::{self, Filled},
};

/// Beside the named volumes: the own volumes of containers, if the containers are on another file system.
const OWN: &str = ".own";
/// The files that every container gets as mounts.
const HOST_FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];

/// The writable mounts that a container was started with.
#[derive(Debug, Clone, Default)]
pub struct WritableMounts {
    /// Those that its configuration has named.
    pub named: Vec<Mount>,
    /// The paths of its volumes without a name, each with the named volume that it has become.
    pub unnamed: Vec<(PathBuf, Option<String>)>,
}

/// When a container's own volume becomes a named one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    IfWritten,
    /// If it has been written to, and holds more than [`Holds::Files`].
    IfDatabase,
    Always,
}

impl Runtime {
    pub fn writable_mounts(&self, id: &str) -> WritableMounts {
        let Ok(record) = self.record(id) else { return WritableMounts::default() };
        let is_named = |mount: &&Mount| !mount.read_only && !record.image_volumes.contains(&mount.target);
        let unnamed = record.image_volumes.iter().map(|at| (at.clone(), record.options.kept_volumes.get(at).cloned()));
        WritableMounts {
            named: record.options.mounts.iter().filter(is_named).cloned().collect(),
            unnamed: unnamed.collect(),
        }
    }

    /// The paths at which a container of this configuration would have volumes without a name. Its image must be here.
    pub fn unnamed_paths(&self, config: &ContainerConfig) -> Result<Vec<PathBuf>, Error> {
        Ok(merge::unnamed_paths(&self.0.images.inspect(&config.spec.image)?.config, &config.options))
    }

    pub async fn search_volume(&self, name: &str) -> Result<Holds, Error> {
        let path = self.volumes_dir().join(name);
        blocking("search a volume", move || Ok(volumes::search(&path))).await
    }

    /// Searches only the top of a named volume, or of the directory at an absolute path.
    pub async fn search_top(&self, place: &str) -> Result<Holds, Error> {
        let path = self.volumes_dir().join(place);
        blocking("search a directory", move || Ok(volumes::search_top(&path))).await
    }

    /// The same for a mount of a running container. A volume with a file system of its own is mounted nowhere else.
    pub async fn search_top_inside(&self, id: &str, target: &Path) -> Result<Option<Holds>, Error> {
        let Ok(ContainerState::Running { pid, .. }) = self.status(id).map(|it| it.state) else { return Ok(None) };
        let (root, target) = (PathBuf::from(format!("/proc/{pid}/root")), target.to_owned());
        let search =
            move || open_inside(&root, &target, OFlags::PATH).ok().map(|it| volumes::search_top(&path_of(&it)));
        blocking("search a volume", move || Ok(search())).await
    }

    /// A file below `at` that the new image has changed, and that this volume would hide. If the old image is gone, every
    /// file counts as changed.
    pub async fn hidden_by(&self, volume: &str, at: &Path, [old, new]: [&str; 2]) -> Result<Option<PathBuf>, Error> {
        let (images, volume, at) = (self.0.images.clone(), self.volumes_dir().join(volume), at.to_owned());
        let (old, new) = (images.inspect(old).ok(), images.inspect(new)?);
        blocking("compare a volume with an image", move || {
            let old = old.and_then(|old| images.files_below(&old, &at).ok()).unwrap_or_default();
            let found = images.files_below(&new, &at).and_then(|new| volumes::first_hidden(&volume, &at, &old, &new));
            found.map_err(Error::file("compare an image with", &volume))
        })
        .await
    }

    /// Turns the container's own volume at this path into the volume with the first of `names` that is free.
    /// If named volumes are on another file system, that has to wait for the container's end.
    pub async fn keep_own_volume(
        &self,
        id: &str,
        at: &Path,
        when: Keep,
        names: [String; 2],
        labels: Labels,
    ) -> Result<(), Error> {
        let (this, id, at) = (self.clone(), id.to_owned(), at.to_owned());
        blocking("keep a volume", move || {
            let Ok(record) = this.record(&id) else { return Ok(()) };
            let Some(n) = record.image_volumes.iter().position(|it| *it == at) else { return Ok(()) };
            let own = this.dir(&id).volumes().join(n.to_string());
            let is_written = || is_written(&record, &this.dir(&id), &own, &at);
            let is_wanted = || match when {
                Keep::IfWritten => is_written(),
                Keep::IfDatabase => is_written() && volumes::search(&own) != Holds::Files,
                Keep::Always => true,
            };
            if !own.exists() || !is_wanted() {
                return Ok(());
            }
            let copy = match volumes::is_beside(&this.volumes_dir(), &own) {
                true => None,
                false if this.containers().get(&id).is_none_or(may_write) => return Ok(()),
                false => Some(volumes::copy_aside(&this.volumes_dir(), &own)?),
            };
            this.keep(&id, (&at, &own), copy.as_ref().map(|(_, path)| path.as_path()), &names, labels)
        })
        .await
    }

    /// `copy` is a copy of `own` that can be renamed, if `own` itself cannot.
    fn keep(
        &self,
        id: &str,
        (at, own): (&Path, &Path),
        copy: Option<&Path>,
        names: &[String; 2],
        labels: Labels,
    ) -> Result<(), Error> {
        // While the lock is held, the container is neither started nor removed, and no other call keeps this volume.
        let mut containers = self.containers();
        let Some(entry) = containers.get_mut(id).filter(|entry| entry.busy == Busy::No && own.exists()) else {
            return Ok(());
        };
        // The data directory may have been moved since the container's last start.
        let mut record = Record { volumes_dir: self.volumes_dir(), ..Record::clone(entry.whole()?) };
        self.with_volumes(|known| {
            let free = names.iter().find(|name| !record.volumes_dir.join(name).exists());
            let name = free.ok_or_else(|| Error::VolumeExists(names[1].clone()))?;
            record.keep_volume(at, name);
            self.dir(id).write_record(&record)?;
            known.insert(name.clone(), volumes::take_in(&record.volumes_dir, name, copy.unwrap_or(own), labels)?);
            entry.record = Arc::new(record);
            copy.map_or(Ok(()), |_| fs::rename(own, own.with_extension("copied")).map_err(Error::file("rename", own)))
        })?;
        drop(containers);
        self.changed();
        super::remove_all(&own.with_extension("copied"))
    }

    /// Puts a new container's own volumes on the file system of the named ones, so that they can be renamed later.
    pub(super) fn place_own_volumes(&self, record: &Record, dir: &Dir) -> Result<(), Error> {
        let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).ok();
        if record.image_volumes.is_empty()
            || dir.volumes().exists()
            || device(dir.path()) == device(&record.volumes_dir)
        {
            return Ok(());
        }
        let beside = volumes::make_directory(&record.volumes_dir.join(OWN), &record.id)?;
        symlink(beside, dir.volumes()).map_err(Error::file("create the link", dir.volumes()))
    }

    pub(super) fn remove_own_volumes(&self, id: &str) -> Result<(), Error> {
        super::remove_all(&self.volumes_dir().join(OWN).join(id))
    }
}

fn is_written(record: &Record, dir: &Dir, own: &Path, at: &Path) -> bool {
    // The supervisor writes this file after it has filled the volumes, and before it starts the program.
    let until = match first_written(&dir.at("config.json")) {
        Ok(time) => time,
        Err(_) if dir.started().is_ok_and(|started| started.is_none()) => return false,
        Err(_) => UNIX_EPOCH,
    };
    let targets = record.options.mounts.iter().map(|mount| mount.target.as_path());
    let targets = targets.chain(record.image_volumes.iter().chain([&record.cwd]).map(PathBuf::as_path));
    let below = targets.chain(HOST_FILES.map(Path::new)).filter_map(|target| target.strip_prefix(at).ok());
    let created = Vec::from_iter(below.filter(|path| *path != Path::new("")).map(Path::to_owned));
    let from = UNIX_EPOCH + Duration::from_millis(record.created_at_ms);
    volumes::is_written(own, Filled { from, until }, &created)
}

/// Each start of a container writes its configuration again, and only the first has filled the volumes. This fails on a file
/// system without birth times. A copy of the file has a later birth, and may have kept its mtime.
fn first_written(file: &Path) -> io::Result<SystemTime> {
    let inode = fs::metadata(file)?;
    Ok(inode.created()?.min(inode.modified()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_does_not_move_the_end_of_the_filling() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("config.json");
        let start = || fs::write(&config, "{}").and_then(|()| config.metadata()?.modified()).unwrap();
        let first = start();
        while start() == first {}
        assert!(first_written(&config).unwrap_or(UNIX_EPOCH) <= first);
    }
}
