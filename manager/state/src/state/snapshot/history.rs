//! The history of each volume's data, what the log knows to be saved of it, and who owns a snapshot.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    service::VolumeName,
    snapshot::{HistoryId, Listed, TaggedVolume, Tags},
};
use std::collections::BTreeSet;

use crate::{
    command::SnapshotOwner,
    migration,
    state::{Claim, ClaimKey, State},
};

/// Where the data of a volume instance comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumeHistory {
    pub id: HistoryId,
    /// Whether it began before level 7, so that the slot's snapshots without tags belong to it.
    pub has_untagged: bool,
    /// The entry of its last restore, and the index of the snapshot that it got there.
    pub restored: Option<(LogIndex, LogIndex)>,
}

/// What the newest snapshot of a slot has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Saved {
    pub index: LogIndex,
    pub instances: VolumeInstances,
    pub histories: BTreeSet<HistoryId>,
}

impl State {
    /// An instance that has no record began empty, or with data that Shoal has not seen before.
    pub fn history_of(&self, instance: VolumeInstanceId) -> VolumeHistory {
        let own = VolumeHistory { id: instance.into(), has_untagged: false, restored: None };
        self.snapshots.histories.get(&instance).copied().unwrap_or(own)
    }

    /// The tags of a snapshot of the slot that this entry orders.
    pub(crate) fn snapshot_tags(&self, slot: &SlotName, index: LogIndex) -> Vec<String> {
        if self.level < migration::KNOWS_HISTORIES {
            return Vec::new();
        }
        let volumes = self.snapshot_volumes(slot).into_iter().map(|(name, instance)| {
            let path = self.path_of(slot, instance).unwrap_or_default().to_owned();
            let is_read_only = self.writers(instance).all(|writer| writer != slot);
            (name, TaggedVolume { history: self.history_of(instance).id, path, is_read_only })
        });
        let owner = self.services.named(slot.service.as_str()).and_then(|it| Some(it.owner.as_ref()?.stack.clone()));
        Tags { index, owner, volumes: volumes.collect(), take_over: None }.encode()
    }

    /// Where the slot's containers have this instance.
    pub fn path_of(&self, slot: &SlotName, instance: VolumeInstanceId) -> Option<&str> {
        self.claims_of_instance(instance).filter(|claim| claim.of == *slot).find_map(|claim| self.claim_target(claim))
    }

    pub fn claims_of_instance(&self, instance: VolumeInstanceId) -> impl Iterator<Item = &Claim> {
        self.claims.with(ClaimKey::Instance(instance))
    }

    /// The slots that may have taken snapshots of this instance's data, also under an earlier name.
    pub fn slots_of_history(&self, instance: VolumeInstanceId) -> BTreeSet<&SlotName> {
        let former = self.snapshots.former_slots.get(&self.history_of(instance).id).into_iter().flatten();
        self.claims_of_instance(instance).map(|claim| &claim.of).chain(former).collect()
    }

    /// The slots that write to this instance.
    pub fn writers(&self, instance: VolumeInstanceId) -> impl Iterator<Item = &SlotName> {
        let writes = |claim: &&Claim| {
            self.services.named(claim.of.service.as_str()).is_some_and(|service| {
                let mounts = || service.spec.mounts().filter(|mount| mount.claimed_source() == Some(&claim.source));
                // A volume of the image has no mount in the spec.
                claim.counts_for(&service.spec) && (mounts().next().is_none() || mounts().any(|mount| !mount.read_only))
            })
        };
        self.claims_of_instance(instance).filter(writes).map(|claim| &claim.of)
    }

    /// Another slot that writes to this instance, if `slot` only reads it.
    pub fn other_writer(&self, slot: &SlotName, instance: VolumeInstanceId) -> Option<&SlotName> {
        self.writers(instance).next().filter(|_| self.writers(instance).all(|writer| writer != slot))
    }

    /// Whether the newest snapshot that the log knows of the slot has this data.
    pub fn has_saved(&self, slot: &SlotName, history: VolumeHistory) -> bool {
        self.snapshots.slots.get(slot).filter(|record| record.newest.is_some()).is_some_and(|record| {
            let is_untagged = history.has_untagged || self.level < migration::KNOWS_HISTORIES;
            record.saved.as_ref().map_or(is_untagged, |saved| saved.histories.contains(&history.id))
        })
    }

    /// The slot's volumes whose data is not in its newest snapshot.
    pub fn unsaved_volumes(&self, slot: &SlotName) -> Vec<VolumeName> {
        let volumes = self.snapshot_volumes(slot).into_iter();
        volumes.filter(|(_, it)| !self.has_saved(slot, self.history_of(*it))).map(|(name, _)| name).collect()
    }

    /// The owner of a snapshot in the repository of `service`. It is the stack in its tag, unless the service still has
    /// this very data: then the snapshots have changed hands with the service.
    pub fn snapshot_owner(&self, service: &Name, listed: &Listed) -> SnapshotOwner {
        let Some(tags) = &listed.tags else {
            return self.first_owner_of(service).map_or(SnapshotOwner::Service(service.clone()), SnapshotOwner::Stack);
        };
        let present = listed.host.parse().ok().filter(|slot: &SlotName| slot.service == *service);
        let present = present.map(|slot| self.snapshot_volumes(&slot)).unwrap_or_default();
        let is_present = |id| present.values().any(|instance| self.history_of(*instance).id == id);
        match !tags.volumes.is_empty() && tags.volumes.values().all(|volume| is_present(volume.history)) {
            true => SnapshotOwner::Service(service.clone()),
            false => tags.owner.clone().map_or(SnapshotOwner::Cluster, SnapshotOwner::Stack),
        }
    }
}
