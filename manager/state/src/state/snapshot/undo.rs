//! What the undo of a restore would do, and whether it can.

use shoal_common::{
    NodeId,
    data::{SlotName, VolumeInstances},
    service::{Mount, MountSource, VolumeName},
    snapshot::replaced_name,
};
use std::collections::BTreeSet;

use crate::state::{Container, Data, State};

/// The two sides of a restore. Both have the same volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undo {
    /// The slot that was restored.
    pub of: SlotName,
    pub claimed: VolumeInstances,
    pub replaced: VolumeInstances,
}

impl State {
    /// The last restore or undo that has given the slot one of its volumes, with all volumes that it has replaced.
    pub fn last_restore(&self, slot: &SlotName) -> Option<Undo> {
        let own = BTreeSet::from_iter(self.claims_of_slot(slot.clone()).filter_map(|it| it.data.as_ref()?.instance));
        let all = || self.snapshots.replaced.iter().filter_map(|(old, it)| Some((*old, it.by?, it)));
        let (.., last) = all().filter(|(_, by, _)| own.contains(by)).max_by_key(|(.., it)| it.at)?;
        let together = all().filter(|(.., it)| (&it.of, it.at) == (&last.of, last.at));
        let together =
            together.filter(|(_, by, it)| self.claims_of_instances(&[(it.volume.clone(), *by)].into()).count() > 0);
        let (claimed, replaced) =
            together.map(|(old, by, it)| ((it.volume.clone(), by), (it.volume.clone(), old))).unzip();
        Some(Undo { of: last.of.clone(), claimed, replaced })
    }

    /// The node that reports all of these instances, under any names. One that is up comes first.
    pub fn node_with(&self, instances: &VolumeInstances) -> Option<NodeId> {
        let has_all = |there: &VolumeInstances| instances.values().all(|it| there.values().any(|own| own == it));
        let holders = self.instances.iter().filter(|(_, there)| has_all(there)).map(|(node, _)| *node);
        holders.filter(|_| !instances.is_empty()).min_by_key(|node| !self.is_up(*node))
    }

    /// The undo of the slot's last restore, and the node that then has the data. The error is a sentence.
    pub fn plan_undo(&self, slot: &SlotName) -> Result<(Undo, NodeId), String> {
        let undo =
            self.last_restore(slot).ok_or("its present volumes do not come from a restore that can be undone")?;
        let names = Vec::from_iter(undo.replaced.iter().map(|(volume, it)| replaced_name(volume, *it)));
        let node = self.node_with(&undo.replaced).ok_or_else(|| {
            let names = Vec::from_iter(names.iter().map(VolumeName::as_str));
            format!("no host of the cluster has {}", names.join(" and "))
        })?;
        let host = self.hostname(node);
        if !self.is_up(node) {
            return Err(format!("{host}, which has the old data, is down"));
        }
        self.check_users_of(&undo, node)?;
        for (volume, old) in &undo.replaced {
            let stays = |there| there != *old && there != undo.claimed[volume];
            let is_other = |data: &Data| data.storage.volume() == Some(volume) && data.instance.is_none_or(stays);
            let there = self.instance_on(node, volume).filter(|it| !self.snapshots.replaced.contains_key(it));
            if there.is_some_and(stays)
                || self.claims_on(node).any(|(_, data)| is_other(data))
                || self
                    .snapshots
                    .orders_on(node)
                    .any(|it| it.assigned.is_fetch() && it.assigned.volumes.contains_key(volume))
            {
                return Err(format!("{host} has another volume {volume}"));
            }
        }
        if let Some(claim) = self.claims_of_instances(&undo.replaced).next() {
            return Err(format!("{} has claimed the old data; see 'shoal volume claims'", claim.of));
        }
        // A host renames no volume that a container has, and the undo ends only tasks.
        let runs_with = |volume: &VolumeName| {
            let is_it = |mount: &Mount| matches!(&mount.source, MountSource::Volume(name) if name == volume);
            let has_it = |it: &Container| it.node == node && it.is_up() && it.spec.container.mounts.iter().any(is_it);
            self.containers.values().any(|it| has_it(it))
        };
        match names.iter().chain(undo.claimed.keys()).find(|volume| runs_with(volume)) {
            Some(volume) => Err(format!("a standalone container on {host} runs with volume {volume}; stop it first")),
            None => Ok((undo, node)),
        }
    }

    /// Checks that nothing else is happening to the volumes, and that each of their slots then has all its data on `node`.
    fn check_users_of(&self, undo: &Undo, node: NodeId) -> Result<(), String> {
        for claim in self.claims_of_instances(&undo.claimed) {
            let user = &claim.of;
            if self.snapshots.order_of(user).is_some_and(|order| order.assigned.is_fetch())
                || self.snapshots.slots.get(user).is_some_and(|it| it.restore_request.is_some())
            {
                return Err(format!("a restore of {user} is under way"));
            }
            if let Some(data) = claim.data.as_ref().filter(|data| data.lease.is_some()) {
                return Err(format!("{} is being moved", data.storage.described()));
            }
            let Some(service) = self.services.named(user.service.as_str()) else { continue };
            let is_undone = |data: &Data| undo.claimed.values().any(|it| data.instance == Some(*it));
            if let Some(data) = self.data_of(user.clone(), &service.spec).find(|it| it.node != node && !is_undone(it)) {
                return Err(format!("{user} also needs {}, which is on {}", data.storage.described(), data.host));
            }
        }
        Ok(())
    }
}
