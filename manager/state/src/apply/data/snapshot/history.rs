//! How the history of a volume passes from one instance to the next, and what the log notes of each snapshot.

use shoal_common::{
    data::{SlotName, VolumeInstanceId},
    snapshot::{SnapshotId, Tags, Work},
};

use crate::{
    command::Entry,
    migration,
    state::{Claim, Order, Saved, State, VolumeHistory},
    table::{key_of, sides},
};

/// How many earlier names of a slot a restore searches. Older ones need `--from`.
const FORMER_SLOTS_MAX: usize = 4;

fn instance(claim: &Claim) -> Option<VolumeInstanceId> {
    claim.data.as_ref()?.instance
}

impl State {
    /// Gives the instances that an order has fetched their histories. The replaced ones keep theirs, for an undo.
    pub(super) fn continue_histories(&mut self, entry: Entry, order: &Order) {
        if self.level < migration::KNOWS_HISTORIES {
            return;
        }
        for (volume, old) in order.replaced() {
            let Some(&new) = order.assigned.volumes.get(&volume) else { continue };
            let history = match order.plan.as_ref().and_then(|plan| plan.volumes.get(&volume)) {
                Some(planned) => VolumeHistory {
                    id: planned.continues.unwrap_or(new.into()),
                    has_untagged: planned.has_untagged,
                    restored: Some((entry.index, planned.index)),
                },
                None => self.history_of(old),
            };
            self.snapshots.histories.insert(new, history);
        }
    }

    /// Follows the claims that an entry has changed.
    pub(super) fn settle_histories(&mut self, before: &State) {
        if self.level < migration::KNOWS_HISTORIES {
            return;
        }
        if before.level < migration::KNOWS_HISTORIES {
            for old in Vec::from_iter(self.claims.values().filter_map(instance)) {
                self.snapshots.histories.insert(old, VolumeHistory { has_untagged: true, ..self.history_of(old) });
            }
        }
        let mut released =
            Vec::from_iter(before.snapshots.replaced.diff(&self.snapshots.replaced).map(|row| *key_of(&row)));
        for row in before.claims.diff(&self.claims.clone()) {
            let [Some(was), is] = sides(&row) else { continue };
            let Some(old) = instance(was) else { continue };
            // Only a move gives another instance to a claim that is leased.
            let is_moved = was.data.as_ref().is_some_and(|data| data.lease.is_some());
            if let Some(new) = is.and_then(instance).filter(|new| is_moved && *new != old) {
                self.snapshots.histories.insert(new, before.history_of(old));
            }
            if is.is_some_and(|is| is.of != was.of) {
                let history = self.history_of(old);
                self.snapshots.histories.insert(old, history);
                let former = self.snapshots.former_slots.entry(history.id).or_default();
                former.retain(|slot| *slot != was.of);
                former.push(was.of.clone());
                former.drain(..former.len().saturating_sub(FORMER_SLOTS_MAX));
            }
            released.push(old);
        }
        for old in released {
            if self.claims_of_instance(old).next().is_none()
                && !self.snapshots.replaced.contains_key(&old)
                && let Some(ended) = self.snapshots.histories.remove(&old)
                && self.snapshots.former_slots.contains_key(&ended.id)
                && self.snapshots.histories.values().all(|history| history.id != ended.id)
            {
                self.snapshots.former_slots.remove(&ended.id);
            }
        }
    }

    pub(super) fn note_missing(&mut self, entry: Entry, slot: &SlotName, snapshot: &SnapshotId) {
        let newest = self.snapshots.slots.get(slot).and_then(|record| record.newest.as_ref());
        if newest.is_some_and(|(newest, _)| newest.id == *snapshot) {
            let record = self.snapshots.slot(slot);
            (record.newest, record.saved) = (None, None);
            self.snapshots.changed = entry.index;
        }
    }
}

/// What the snapshot of this order has. `None` if it has no tags.
pub(super) fn saved_by(order: &Order) -> Option<Saved> {
    let Work::Take { tags, .. } = &order.assigned.work else { return None };
    let Tags { index, volumes, .. } = Tags::decode(tags)?;
    Some(Saved { index, instances: order.claimed.clone(), histories: volumes.values().map(|it| it.history).collect() })
}
