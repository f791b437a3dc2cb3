//! What uses the disk space of this host, for `shoal system df`.

use shoal_common::{WorkloadId, label};
use shoal_proto::pb;
use shoal_runtime::ContainerUsage;
use tonic::Status;

use super::{
    Disk, all_of, failed,
    plan::{self, Kept, Layers},
    shown,
};
use crate::{containers, volumes};

impl Disk {
    pub async fn usage(&self) -> Result<pb::GetDiskUsageReply, Status> {
        let runtime = self.0.host.runtime();
        let images = runtime.stored_images().await.map_err(failed)?;
        let (needed, unknown) = match self.needed(&images).await {
            Ok(needed) => (needed, String::new()),
            Err(status) => (all_of(&images), status.message().to_owned()),
        };
        let layers = Layers::of(&images);
        let image_usage = images.iter().map(|image| pb::ImageUsage {
            image: Some(shown(image)),
            shared_bytes: layers.shared_bytes(image),
            containers: count(image.containers),
            kept: Kept::of(image, &needed).map(Kept::word).unwrap_or_default().to_owned(),
        });
        let unused = images.iter().filter(|image| Kept::of(image, &needed).is_none());
        let containers = runtime.container_usage().await.map_err(failed)?;
        let volume_bytes = runtime.volume_usage().await.map_err(failed)?;
        let volumes = volumes::list(&self.0.host).await.map_err(failed)?.into_iter().map(|volume| pb::VolumeUsage {
            users: count(volume.users.len()),
            bytes: volume_bytes.get(&volume.name).copied().unwrap_or(0),
            name: volume.name,
        });
        let space = runtime.images().space().map_err(failed)?;
        Ok(pb::GetDiskUsageReply {
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes,
            images: image_usage.collect(),
            image_bytes: plan::freed_bytes(&images, &images),
            reclaimable_image_bytes: plan::freed_bytes(&images, unused),
            containers: containers.into_iter().map(|usage| self.container(usage)).collect(),
            volumes: volumes.collect(),
            unknown,
            kept_log_bytes: self.0.host.kept_logs().bytes().await.map_err(failed)?,
        })
    }

    fn container(&self, ContainerUsage { status, written_bytes, log_bytes }: ContainerUsage) -> pb::ContainerUsage {
        let id: Option<WorkloadId> = status.id.parse().ok();
        let assignment = self.0.host.assignment();
        // The user may have renamed the container since it started.
        let renamed = id.and_then(|id| assignment.containers.get(&id)).map(|assigned| assigned.spec.name.to_string());
        let task = status.labels.get(label::TASK_NAME);
        let name = task.cloned().or(renamed).or_else(|| status.labels.get(label::CONTAINER_NAME).cloned());
        pb::ContainerUsage {
            id: id.map_or(0, |id| id.0),
            name: name.unwrap_or(status.id),
            image: status.image,
            running: containers::is_alive(&status.state),
            task: task.is_some(),
            written_bytes,
            log_bytes,
        }
    }
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
