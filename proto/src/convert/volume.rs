//! Converts the volumes of a host.

use crate::pb;
use shoal_common::{
    Invalid,
    data::{Claimed, VolumeInstanceId, VolumeInstances},
    inventory::Inventory,
    service::{Backing, VolumeName},
};
use std::collections::BTreeMap;

use super::{
    field::{map, parsed},
    writable::{host_mounts, mount_reports},
};

impl TryFrom<pb::VolumesReport> for Inventory {
    type Error = Invalid;

    fn try_from(report: pb::VolumesReport) -> Result<Self, Invalid> {
        for (field, count, limit) in
            [("volumes", report.volumes.len(), Self::VOLUMES_MAX), ("removed", report.removed.len(), Self::REMOVED_MAX)]
        {
            if count > limit {
                return Err(Invalid::new(field, count, format!("at most {limit}")));
            }
        }
        let all: BTreeMap<VolumeName, _> = map("volumes", report.volumes, |volume| {
            let backing = Backing { kind: volume.r#type, device: volume.device, options: String::new() };
            Ok((parsed("name", &volume.name)?, (Some(backing).filter(|b| !b.kind.is_empty()), volume.copy)))
        })?;
        Ok(Self {
            instances: all
                .iter()
                .filter_map(|(name, (_, copy))| Some((name.clone(), VolumeInstanceId((*copy)?))))
                .collect(),
            volumes: all.into_iter().map(|(name, (backing, _))| (name, backing)).collect(),
            removed: report.removed.into_iter().map(VolumeInstanceId).collect(),
            mounts: host_mounts(report.mounts)?,
        })
    }
}

impl From<&Inventory> for pb::VolumesReport {
    fn from(inventory: &Inventory) -> Self {
        let volumes = inventory.volumes.iter().map(|(name, backing)| {
            let (r#type, device) = backing.clone().map(|backing| (backing.kind, backing.device)).unwrap_or_default();
            let copy = inventory.instances.get(name).map(|copy| copy.0);
            pb::VolumeReport { name: name.to_string(), r#type, device, copy }
        });
        Self {
            volumes: volumes.collect(),
            removed: inventory.removed.iter().map(|copy| copy.0).collect(),
            mounts: mount_reports(&inventory.mounts),
        }
    }
}

/// Reads the ids of volume instances, keyed by the names of their volumes.
pub fn instances(on_wire: &BTreeMap<String, u64>) -> Result<VolumeInstances, Invalid> {
    on_wire.iter().map(|(name, copy)| Ok((parsed("copies", name)?, VolumeInstanceId(*copy)))).collect()
}

pub(super) fn claimed(on_wire: Vec<pb::ClaimedVolume>) -> Result<Claimed, Invalid> {
    map("claimed", on_wire, |volume| {
        let slots = volume.slots.iter().map(|slot| parsed("slots", slot));
        Ok((parsed("name", &volume.name)?, slots.collect::<Result<_, _>>()?))
    })
}

pub(super) fn claimed_entries(claimed: Claimed) -> Vec<pb::ClaimedVolume> {
    let entries = claimed.into_iter().map(|(name, slots)| pb::ClaimedVolume {
        name: name.into(),
        slots: slots.iter().map(ToString::to_string).collect(),
    });
    entries.collect()
}
