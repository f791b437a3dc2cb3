//! The writable copies of sent files in this host's volumes.

use shoal_common::{copy::Merge, path_volume, unnamed::Holds, upload::SENT_ENTRY};
use std::{io, path::PathBuf};

use super::{Runtime, blocking};
use crate::{
    AsideVersion, Error, MergeReport, Trial, VersionsAction,
    volumes::{
        self, search,
        sent::{Copied, aside},
    },
};

impl Runtime {
    /// With `wholly`, a merge that has left a change out does not count.
    pub async fn has_merged(&self, volume: &str, merge: Merge, wholly: bool) -> Result<bool, Error> {
        self.in_copy("read the record in", volume, move |copied| copied.has_had(&merge, wholly)).await
    }

    /// `from` is the upload. It may be missing if the volume [has had](Self::has_merged) the whole merge.
    pub async fn try_merge(&self, volume: &str, merge: Merge, from: Option<PathBuf>) -> Result<Trial, Error> {
        self.in_copy("compare sent files with", volume, move |copied| copied.try_merge(&merge, from.as_deref())).await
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

    /// `None` if that is not certain.
    pub async fn has_database(&self, volume: &str) -> Result<Option<bool>, Error> {
        let part = if path_volume::is_copy(volume) { SENT_ENTRY } else { "" };
        let found = self.in_copy("search for databases in", volume, move |copied| Ok(search(&copied.path.join(part))));
        Ok(match found.await? {
            Holds::Database | Holds::Sqlite | Holds::Dump => Some(true),
            Holds::Files => Some(false),
            Holds::Unknown => None,
        })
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
