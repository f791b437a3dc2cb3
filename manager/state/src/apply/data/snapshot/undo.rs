//! Exchanges the volume instances of slots: for fetched ones in a restore, and for the replaced ones in its undo.

use shoal_common::{
    Invalid, NodeId,
    data::{SlotName, VolumeInstances},
    service::VolumeName,
};

use crate::{
    command::Entry,
    reply::Rejection,
    state::{Replaced, State, Task, Undo},
};

impl State {
    /// The two sides change places, so a second undo takes the first one back.
    pub(super) fn undo_restore(&mut self, entry: Entry, slot: &SlotName) -> Result<(), Rejection> {
        let (Undo { of, claimed, replaced }, node) =
            self.plan_undo(slot).map_err(|why| Invalid::because("task", slot, why))?;
        self.move_claims(entry, (&claimed, &replaced), node, "the restore of its data was undone");
        // An instance that comes back may itself have replaced another. Only the newest exchange can be undone.
        let earlier =
            self.snapshots.replaced.iter().filter(|(_, it)| replaced.values().any(|back| it.by == Some(*back)));
        for (instance, it) in Vec::from_iter(earlier.map(|(instance, it)| (*instance, it.clone()))) {
            self.snapshots.replaced.insert(instance, Replaced { by: None, ..it });
        }
        for ((volume, aside), back) in claimed.into_iter().zip(replaced.values()) {
            self.snapshots.replaced.remove(back);
            self.snapshots.note_replaced(aside, Replaced { volume, of: of.clone(), at: entry.at, by: Some(*back) });
        }
        // The newest snapshot has the data that the user has just put aside, so the next one is due.
        let users = self.claims_of_instances(&replaced).map(|claim| claim.of.clone());
        for user in Vec::from_iter(users.filter(|user| self.services.named(user.service.as_str()).is_some())) {
            let record = self.snapshots.slot(&user);
            record.restore.end(entry.index, entry.at, None);
            record.restored = None;
        }
        Ok(())
    }

    /// Points all claims on the old instances to the new ones, and ends the tasks that have the old ones.
    pub(super) fn move_claims(
        &mut self,
        entry: Entry,
        (old, new): (&VolumeInstances, &VolumeInstances),
        node: NodeId,
        why: &str,
    ) {
        for claim in Vec::from_iter(self.claims_of_instances(old).cloned()) {
            let service = self.services.named(claim.of.service.as_str());
            let has_it = |task: &&Task| task.slot == claim.of.slot && task.node.is_some() && task.uses(&claim.source);
            let tasks = service.into_iter().flat_map(|service| self.tasks_of_service(service.id)).filter(has_it);
            for (task, is_silent) in Vec::from_iter(tasks.map(|task| (task.id, self.silent_node(task).is_some()))) {
                self.shut_down(entry, task, why);
                if is_silent {
                    self.orphan_task(entry, task);
                }
            }
            self.change_claim(claim.id, |state, data| {
                let new = |volume: &VolumeName| new.get(volume).copied();
                data.instance = data.storage.volume().and_then(new).or(data.instance);
                (data.node, data.host) = (node, state.hostname(node));
            });
        }
    }
}
