//! Measures the disk usage of images, containers and volumes, and removes unused images.

use shoal_image::{StoredImage, usage};
use std::{collections::BTreeMap, fs, io, path::Path};

use super::{Runtime, blocking, used};
use crate::{ContainerStatus, Error, Volume, log};

/// The disk space of one container, without its image and its named volumes.
#[derive(Debug, Clone)]
pub struct ContainerUsage {
    pub status: ContainerStatus,
    /// The size of what the container has written, including the volumes that its image declares.
    pub written_bytes: u64,
    pub log_bytes: u64,
}

impl Runtime {
    /// All images, sorted by ID.
    pub async fn stored_images(&self) -> Result<Vec<StoredImage>, Error> {
        let this = self.clone();
        blocking("list images", move || {
            let mut containers = BTreeMap::new();
            for image in this.containers().values().flat_map(|entry| entry.record.images()) {
                *containers.entry(image.clone()).or_default() += 1;
            }
            Ok(this.0.images.inventory(&containers)?)
        })
        .await
    }

    /// Removes these images with all of their names, and all unused images without a name. Returns the IDs of those
    /// among `images` that are gone.
    ///
    /// The caller's choice may be out of date. So an image stays if it has since got a container, was pulled or loaded
    /// again, or is among the references that `needed` returns. `needed` runs under the store's lock, and must not call
    /// this runtime.
    pub async fn remove_unused_images(
        &self,
        images: Vec<StoredImage>,
        needed: impl FnOnce() -> Vec<String> + Send + 'static,
    ) -> Result<Vec<String>, Error> {
        let this = self.clone();
        blocking("remove images", move || {
            let (removed, swept) = {
                // While the lock is held, no container can be started.
                let containers = this.containers();
                // A container whose record cannot be read may use any image, so none is removed.
                containers.values().try_for_each(|entry| entry.whole().map(drop))?;
                this.0.images.remove_unused(&images, &used(&containers), needed)?
            };
            drop(swept);
            Ok(removed)
        })
        .await
    }

    /// Reads the size of every file of every container.
    pub async fn container_usage(&self) -> Result<Vec<ContainerUsage>, Error> {
        let this = self.clone();
        blocking("measure containers", move || {
            let measure = |status: ContainerStatus| {
                let dir = this.dir(&status.id);
                let logs = (0..).map_while(|n| fs::metadata(log::file(dir.path(), n)).ok());
                ContainerUsage {
                    written_bytes: usage::disk_bytes(&dir.at("upper")) + usage::disk_bytes(&dir.volumes()),
                    log_bytes: logs.map(|file| usage::allocated(&file)).sum(),
                    status,
                }
            };
            Ok(this.list().into_iter().map(measure).collect())
        })
        .await
    }

    /// Puts the last `max_bytes` of an ended container's log into the empty directory `to`. Returns whether that is all
    /// of it. This blocks.
    pub fn keep_log(&self, id: &str, to: &Path, max_bytes: u64) -> io::Result<bool> {
        log::keep::keep(self.dir(id).path(), to, max_bytes)
    }

    /// The disk space of each volume, by name. A volume that is a separate file system counts as 0.
    pub async fn volume_usage(&self) -> Result<BTreeMap<String, u64>, Error> {
        let volumes = self.volumes().await?;
        let measure = |volume: Volume| (volume.name, usage::disk_bytes(&volume.path));
        blocking("measure volumes", move || Ok(volumes.into_iter().map(measure).collect())).await
    }
}
