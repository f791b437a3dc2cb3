//! Volumes without a name that no task has changed. A slot does not claim them, yet a restore may have data for them.

use shoal_common::{
    NodeId,
    data::{SlotName, Storage, VolumeInstanceId},
    unnamed::TaskPath,
    writable::{Fate, MountKind},
};
use std::collections::BTreeMap;

use crate::state::{Data, Service, State};

impl State {
    /// The paths that the slots of the service would keep if they were written to, each with the host of its newest task.
    pub fn unwritten(&self, service: &Service) -> Vec<(SlotName, TaskPath, NodeId)> {
        let tasks = self.tasks_of_service(service.id).filter(|task| !task.mounts.is_empty());
        let mut found = Vec::new();
        for task in BTreeMap::from_iter(tasks.map(|task| (task.slot, task))).into_values() {
            let is_wanted = self.slots.contains_key(&(service.id, task.slot));
            let Some(node) = task.node.filter(|node| is_wanted && self.is_up(*node)) else { continue };
            let kept =
                task.mounts.iter().filter(|it| it.behind == MountKind::Unnamed && task.fate(it) == Fate::InSnapshots);
            let unclaimed = kept.filter(|it| self.unnamed_claims(task.slot_name()).all(|(at, ..)| at != it.at));
            found.extend(unclaimed.map(|mount| (task.slot_name(), mount.at.clone(), node)));
        }
        found
    }

    /// The state as it would be if the slots of the service had claimed these paths too. It is only for choosing a
    /// snapshot: no host has the instances.
    pub fn with_unwritten(&self, service: &Service) -> Self {
        let mut state = self.clone();
        for ((slot, at, node), id) in self.unwritten(service).into_iter().zip((0..=u64::MAX).rev()) {
            let (storage, instance) = (Storage::Volume(at.volume(&slot)), Some(VolumeInstanceId(id)));
            let data = Data { storage, instance, node, host: self.hostname(node), lease: None, disk: None };
            state.set_claim(&slot, &at.source(), Some(data));
        }
        state
    }
}
