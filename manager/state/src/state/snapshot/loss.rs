//! The data that a cluster lacks after `restore --from`, because its hosts have not joined again.

use shoal_common::data::SlotName;
use std::collections::BTreeSet;

use crate::state::State;

impl State {
    /// Whether the slot has a volume on a host of the lost cluster that has not joined this one.
    pub fn is_lost_with_cluster(&self, slot: &SlotName) -> bool {
        let Some(first) = self.snapshots.setup.as_ref().and_then(|setup| setup.lost_below) else { return false };
        self.snapshot_data(slot).any(|(_, data, _)| data.node < first)
    }

    pub fn slots_lost_with_cluster(&self) -> BTreeSet<SlotName> {
        let slots = self.claims.values().map(|claim| &claim.of);
        slots.filter(|slot| self.is_lost_with_cluster(slot)).cloned().collect()
    }

    pub fn is_loss_confirmed(&self) -> bool {
        self.snapshots.setup.as_ref().is_some_and(|setup| setup.is_loss_confirmed)
    }
}
