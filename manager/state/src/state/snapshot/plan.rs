//! What the managers have chosen for a restore. They choose from the repositories' lists, which are not in the log.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, Name, NodeId,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    service::VolumeName,
    snapshot::{HistoryId, Part},
};
use std::collections::{BTreeMap, BTreeSet};

use super::history::SnapshotOwner;
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestorePlan {
    pub parts: Vec<Part>,
    /// The slot's other volumes stay as they are.
    pub volumes: BTreeMap<VolumeName, PlannedVolume>,
    /// The owners of those snapshots that have other data than the slot's own. A user needs `deploy` on each.
    pub owners: BTreeSet<SnapshotOwner>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedVolume {
    pub replaces: VolumeInstanceId,
    /// `None`: a new history begins.
    pub continues: Option<HistoryId>,
    pub has_untagged: bool,
    /// The index of its snapshot.
    pub index: LogIndex,
}

impl RestorePlan {
    pub fn replaced(&self) -> VolumeInstances {
        self.volumes.iter().map(|(name, it)| (name.clone(), it.replaces)).collect()
    }
}

impl State {
    /// Checks that the plan is for the slot's present volumes, and leaves none of them behind on another host that is up.
    pub fn check_plan(&self, slot: &SlotName, plan: &RestorePlan, node: NodeId) -> Result<(), String> {
        let present = self.snapshot_volumes(slot);
        if plan.volumes.is_empty() || plan.volumes.iter().any(|(name, it)| present.get(name) != Some(&it.replaces)) {
            return Err("its volumes have changed meanwhile".to_owned());
        }
        let mut others = self.snapshot_data(slot).filter(|(name, ..)| !plan.volumes.contains_key(*name));
        match others.find(|(_, data, _)| data.node != node && self.is_up(data.node)) {
            Some((name, data, _)) => Err(format!("{slot} also needs volume {name}, which stays on {}", data.host)),
            None => Ok(()),
        }
    }

    /// The services whose repositories may have snapshots of the slot's volumes. Some may have been removed.
    pub fn services_sharing(&self, slot: &SlotName) -> BTreeSet<Name> {
        let users = self.snapshot_volumes(slot).into_values().flat_map(|instance| self.slots_of_history(instance));
        users.chain([slot]).map(|user| user.service.clone()).collect()
    }

    /// Whether no prune is in the way of a restore of the slot.
    pub fn may_restore(&self, slot: &SlotName, plan: Option<&RestorePlan>) -> bool {
        let chosen = plan.into_iter().flat_map(|plan| &plan.parts).map(|part| &part.service);
        self.services_sharing(slot).iter().chain(chosen).all(|service| self.snapshots.may_fetch(service))
    }
}
