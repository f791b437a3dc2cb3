//! Checks the plan of a restore against the present state.

use shoal_common::{Name, NodeId, data::SlotName};
use std::collections::BTreeSet;

use crate::{command::RestorePlan, state::State};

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
