//! Converts the writable mounts of tasks, and what their hosts must know of their slots' data.

use crate::pb;
use shoal_common::{
    Invalid, TaskId,
    unnamed::{Holds, SwarmSlot, UnnamedVolumes},
    writable::{Disk, HostMounts, MountKind, SlotData, WritableMount},
};

use super::field::{id, parsed};

pub(super) fn host_mounts(on_wire: Vec<pb::MountReport>) -> Result<HostMounts, Invalid> {
    let (mut all, mut bytes) = (HostMounts::new(), 0);
    for row in on_wire {
        let behind = MountKind::ALL.into_iter().find(|it| it.as_str() == row.behind);
        let mount = WritableMount {
            at: parsed("path", &row.path)?,
            behind: behind.ok_or_else(|| Invalid::new("behind", &row.behind, "a kind of mount"))?,
            volume: row.volume.map(|name| parsed("volume", &name)).transpose()?,
            source: row.source,
            disk: row.disk,
            holds: Holds::ALL.into_iter().find(|it| it.as_str() == row.holds),
        };
        bytes += mount.bytes();
        if bytes > WritableMount::REPORT_MAX_BYTES {
            return Err(Invalid::new("mounts", bytes, format!("at most {} bytes", WritableMount::REPORT_MAX_BYTES)));
        }
        all.entry(id("task", row.task, TaskId)?).or_default().push(mount);
    }
    Ok(all)
}

pub(super) fn mount_reports(all: &HostMounts) -> Vec<pb::MountReport> {
    let row =
        |task: &TaskId, WritableMount { at, behind, volume, source, disk, holds }: WritableMount| pb::MountReport {
            task: task.0,
            path: at.to_string(),
            behind: behind.as_str().to_owned(),
            volume: volume.map(Into::into),
            source,
            disk,
            holds: holds.map(Holds::as_str).unwrap_or_default().to_owned(),
        };
    all.iter().flat_map(|(task, mounts)| mounts.iter().map(move |mount| row(task, mount.clone()))).collect()
}

impl TryFrom<pb::SlotData> for SlotData {
    type Error = Invalid;

    fn try_from(data: pb::SlotData) -> Result<Self, Invalid> {
        let unnamed = data.unnamed.iter().map(|(at, name)| Ok((parsed("unnamed", at)?, parsed("unnamed", name)?)));
        let images = data.earlier_images.into_iter().map(|(at, image)| Ok((parsed("earlier_images", &at)?, image)));
        let disk = |point: String| if point.is_empty() { Disk::Network } else { Disk::MountedAt(point) };
        Ok(Self {
            discards_unnamed: data.discards_unnamed,
            earlier_images: images.collect::<Result<_, Invalid>>()?,
            swarm: SwarmSlot::ALL.into_iter().find(|it| it.as_str() == data.swarm),
            keep: data.keep.iter().map(|at| parsed("keep", at)).collect::<Result<_, _>>()?,
            unnamed: unnamed.collect::<Result<_, Invalid>>()?,
            disks: data.disks.into_iter().map(|(source, point)| (source, disk(point))).collect(),
            to_restore: data.to_restore.iter().map(|at| parsed("to_restore", at)).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&SlotData> for pb::SlotData {
    fn from(SlotData { discards_unnamed, unnamed, disks, to_restore, swarm, keep, earlier_images }: &SlotData) -> Self {
        let point = |disk: &Disk| match disk {
            Disk::MountedAt(point) => point.clone(),
            Disk::Network => String::new(),
        };
        Self {
            discards_unnamed: *discards_unnamed,
            earlier_images: earlier_images.iter().map(|(at, image)| (at.to_string(), image.clone())).collect(),
            swarm: swarm.map(SwarmSlot::as_str).unwrap_or_default().to_owned(),
            keep: keep.iter().map(ToString::to_string).collect(),
            unnamed: unnamed.iter().map(|(at, name)| (at.to_string(), name.to_string())).collect(),
            disks: disks.iter().map(|(source, disk)| (source.clone(), point(disk))).collect(),
            to_restore: to_restore.iter().map(ToString::to_string).collect(),
        }
    }
}

impl pb::DeployStackRequest {
    /// `None` if the client is of a release that did not decide this.
    pub fn unnamed_volumes(&self) -> Option<UnnamedVolumes> {
        self.keeps_unnamed.map(|keeps| if keeps { UnnamedVolumes::Keep } else { UnnamedVolumes::Discard })
    }
}
