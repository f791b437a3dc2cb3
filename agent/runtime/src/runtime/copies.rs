//! The writable copies of sent files in this host's volumes.

use shoal_common::{copy::Merge, path_volume};
use std::{
    io,
    path::{Path, PathBuf},
};

use super::{Runtime, blocking};
use crate::{
    AsideVersion, Due, Error, MergeReport, Mount, MountSource, VersionsAction,
    volumes::{
        self,
        sent::{Copied, aside, databases},
    },
};

impl Runtime {
    pub async fn merge_due(&self, volume: &str, merge: Merge) -> Result<Due, Error> {
        self.in_copy("read the record in", volume, move |copied| copied.due(&merge)).await
    }

    /// Merges the upload at `from` into a volume. Does nothing and returns false unless that `is_current` once no other merge runs.
    pub async fn merge_files(
        &self,
        volume: &str,
        merge: Merge,
        from: PathBuf,
        is_current: impl Fn() -> bool + Send + 'static,
    ) -> Result<bool, Error> {
        let (this, name) = (self.clone(), volume.to_owned());
        // Like the start of a container, a merge makes a snapshot or an export that is under way begin again.
        let count = move || *this.0.mounted.lock().entry(name.clone()).or_default() += 1;
        self.in_copy("merge sent files into", volume, move |copied| {
            count();
            let merged = copied.merge(&merge, &from, &is_current);
            count();
            merged
        })
        .await
    }

    pub async fn merge_report(&self, volume: &str, subpath: PathBuf) -> Result<MergeReport, Error> {
        self.in_copy("read the record in", volume, move |copied| copied.report(&subpath)).await
    }

    /// Whether the volume is a copy that has the files of its uploads, and no others.
    pub async fn is_as_sent(&self, volume: &str) -> Result<bool, Error> {
        self.in_copy("compare the files in", volume, |copied| copied.is_as_sent()).await
    }

    /// `None` if the volume has too many files to tell.
    pub async fn has_database(&self, volume: &str) -> Result<Option<bool>, Error> {
        let is_copy = path_volume::is_copy(volume);
        self.in_copy("search for databases in", volume, move |copied| databases::search(copied.path, is_copy)).await
    }

    /// Acts on the versions that merges have set aside at or below `path`, and returns them.
    pub async fn file_versions(
        &self,
        volume: &str,
        path: PathBuf,
        number: Option<u64>,
        action: VersionsAction,
    ) -> Result<Vec<AsideVersion>, Error> {
        self.in_copy("handle the versions in", volume, move |copied| aside::act(copied.path, &path, number, action))
            .await
    }

    /// Where the container's writable copies of sent files differ from its uploads. This reads files.
    pub fn file_warnings(&self, id: &str) -> Vec<String> {
        let Ok(record) = self.record(id) else { return Vec::new() };
        let warning = |mount: &Mount| {
            let MountSource::Volume(name) = &mount.source else { return None };
            let (subpath, files) = (Path::new(&mount.volume.subpath), record.options.sent_files.get(&mount.target)?);
            Copied { path: &self.volume_path(name), instance: None }.warning(subpath, files, &mount.target)
        };
        record.options.mounts.iter().filter_map(warning).collect()
    }

    async fn in_copy<T: Send + 'static>(
        &self,
        doing: &'static str,
        volume: &str,
        work: impl FnOnce(Copied<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (dir, name) = (self.volumes_dir(), volume.to_owned());
        blocking("work in a volume", move || {
            let Some(instance) = volumes::instance_of(&dir, &name)? else { return Err(Error::NoSuchVolume(name)) };
            // Its own file system may not be mounted, and would then seem empty.
            if volumes::about(&dir, &name)?.backing.is_some() {
                return Err(Error::VolumeBacked(name));
            }
            let path = &dir.join(name);
            work(Copied { path, instance: Some(instance) }).map_err(Error::file(doing, path))
        })
        .await
    }
}
