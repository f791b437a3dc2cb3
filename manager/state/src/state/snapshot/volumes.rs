//! Which volumes a snapshot of a slot has, where it can be taken and restored, and what follows for each host.

use shoal_common::{
    Name, NodeId,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    node::Liveness,
    service::VolumeName,
    snapshot::{SnapshotAssignment, replaced_name},
    task::Slot,
    writable::{Fate, MountKind},
};
use std::collections::BTreeSet;

use super::Order;
use crate::{
    command::Cause,
    state::{Claim, ClaimKey, Data, Service, State},
};

impl State {
    /// The claimed volumes that a snapshot of the slot has, each with its claim.
    pub fn snapshot_data(&self, slot: &SlotName) -> impl Iterator<Item = (&VolumeName, &Data, &Claim)> + use<'_> {
        let service = self.services.named(slot.service.as_str());
        self.claims_of_slot(slot.clone()).filter_map(move |claim| {
            let spec = &service.filter(|service| claim.counts_for(&service.spec))?.spec;
            let data = claim.data.as_ref().filter(|data| data.instance.is_some())?;
            let volume = data.storage.volume()?;
            let backing = self.volumes.get(&data.node).and_then(|volumes| volumes.get(volume)?.as_ref());
            let asked = spec.mounts().filter(|mount| mount.claimed_source() == Some(&claim.source));
            let asked = asked.min_by_key(|mount| mount.volume.backing.is_some());
            // The host may be gone, and its report with it.
            let behind = MountKind::of_volume(backing.or(asked.and_then(|mount| mount.volume.backing.as_ref())))?;
            (behind.durability(asked, true) == Fate::InSnapshots).then_some((volume, data, claim))
        })
    }

    pub fn snapshot_volumes(&self, slot: &SlotName) -> VolumeInstances {
        self.snapshot_data(slot).filter_map(|(volume, data, _)| Some((volume.clone(), data.instance?))).collect()
    }

    /// The slots of the service that have volumes for a snapshot.
    pub fn snapshot_slots(&self, service: &Service) -> BTreeSet<SlotName> {
        let slots = self.claims_of_service(&service.spec.name).map(|claim| &claim.of);
        slots.filter(|slot| self.snapshot_data(slot).next().is_some()).cloned().collect()
    }

    /// Whether the slot may have snapshots. After a restore of the cluster, its repository may have more than is known here.
    pub fn may_have_snapshots(&self, slot: &SlotName) -> bool {
        let has_any = |service: &Name| {
            self.services.named(service.as_str()).is_some_and(|it| it.spec.snapshots.interval().is_some())
                || self.snapshots.repository_of(service).is_some_and(|it| it.created().is_some())
                || self.former_snapshots(service).is_some()
        };
        let was_renamed = |instance| self.snapshots.former_slots.contains_key(&self.history_of(instance).id);
        self.snapshots.setup.is_some()
            && (self.snapshots.slots.get(slot).is_some_and(|record| record.newest.is_some())
                || self.snapshot_volumes(slot).into_values().any(was_renamed)
                || self.services_sharing(slot).iter().any(has_any))
    }

    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.liveness != Liveness::Down)
    }

    /// Whether the data's host is up, and has it.
    pub fn is_available(&self, data: &Data) -> bool {
        self.is_up(data.node) && self.is_present(data)
    }

    /// The host that can take a snapshot of the slot now. An error says why none can.
    pub fn snapshot_source(&self, slot: &SlotName) -> Result<NodeId, String> {
        let mut hosts = BTreeSet::new();
        for (volume, data, _) in self.snapshot_data(slot) {
            match data.lease {
                Some(_) => return Err(format!("volume {volume} is being moved")),
                None if self.is_available(data) => hosts.insert(data.node),
                None if self.is_present(data) => {
                    return Err(format!("{}, which has volume {volume}, is down", data.host));
                }
                None => return Err(format!("{} does not have volume {volume}", data.host)),
            };
        }
        match (hosts.pop_first(), hosts.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err("its volumes are on several hosts".to_owned()),
            (None, _) => Err("it has no volume that a snapshot includes".to_owned()),
        }
    }

    /// The claims that a restore of these instances moves. Several slots may use one volume.
    pub fn claims_of_instances<'a>(&'a self, instances: &'a VolumeInstances) -> impl Iterator<Item = &'a Claim> {
        instances.values().flat_map(|instance| self.claims.with(ClaimKey::Instance(*instance)))
    }

    /// Checks that the node could hold the slot's volumes under their names, and that no slot would then have its data on
    /// two hosts. The error is a sentence.
    pub fn check_restore_target(&self, slot: &SlotName, node: NodeId) -> Result<(), String> {
        let (volumes, host) = (self.snapshot_volumes(slot), self.node_name(node));
        if let Some((volume, ..)) = self.snapshot_data(slot).find(|(_, data, _)| data.lease.is_some()) {
            return Err(format!("volume {volume} is being moved"));
        }
        if matches!(slot.slot, Slot::Node(own) if own != node) {
            return Err(format!("{slot} belongs to a global service, so it stays on its host"));
        }
        for (volume, instance) in &volumes {
            let stays = |there: VolumeInstanceId| there != *instance && !self.snapshots.replaced.contains_key(&there);
            let is_other = |data: &Data| data.storage.volume() == Some(volume) && data.instance.is_none_or(stays);
            let is_fetched =
                |order: &Order| order.assigned.slot != *slot && order.assigned.volumes.contains_key(volume);
            if self.instance_on(node, volume).is_some_and(stays)
                || self.claims_on(node).any(|(_, data)| is_other(data))
                || self.snapshots.orders_on(node).filter(|order| order.assigned.is_fetch()).any(is_fetched)
            {
                return Err(format!("{host} has another volume {volume}"));
            }
        }
        let is_restored = |data: &Data| {
            data.storage.volume().and_then(|it| volumes.get(it)).is_some_and(|it| data.instance == Some(*it))
        };
        for user in self.claims_of_instances(&volumes).map(|claim| &claim.of) {
            let Some(service) = self.services.named(user.service.as_str()) else { continue };
            // Another slot whose other data is lost too gets a restore of its own.
            let matters =
                |data: &&Data| data.node != node && !is_restored(data) && (user == slot || self.is_available(data));
            if let Some(data) = self.data_of(user.clone(), &service.spec).find(matters) {
                let (what, storage) = (data.storage.described(), &data.storage);
                return Err(format!(
                    "{user} also needs {what} on {}, which the snapshot lacks; 'shoal volume abandon {user} {storage}' \
                     gives it up",
                    data.host
                ));
            }
        }
        Ok(())
    }

    /// Why an order should not be carried out any more.
    pub fn why_obsolete(&self, node: NodeId, order: &Order) -> Option<String> {
        let (slot, host) = (&order.assigned.slot, self.hostname(node));
        // A daemon that restarts begins its order again.
        let is_gone =
            self.nodes.get(&node).is_none_or(|it| it.left || (it.liveness == Liveness::Down && it.restarts.is_none()));
        if is_gone {
            return Some(format!("{host} has gone down"));
        }
        if self.snapshot_volumes(slot) != order.claimed {
            return Some("its volumes have changed meanwhile".to_owned());
        }
        if self.snapshots.slots.get(slot).is_some_and(|it| it.restore_request.is_some()) {
            return Some("a user has asked for a restore".to_owned());
        }
        if !order.assigned.is_fetch() {
            return None;
        }
        let mut fetched = self.snapshot_data(slot).filter(|(volume, ..)| order.assigned.volumes.contains_key(*volume));
        if order.cause == Cause::Loss && fetched.all(|(_, data, _)| self.is_available(data)) {
            return Some("its host has returned".to_owned());
        }
        let of_plan = || self.check_plan(slot, order.plan.as_ref()?, node).err();
        self.check_restore_target(slot, node).err().or_else(of_plan)
    }

    pub(crate) fn snapshot_assignment(&self, node: NodeId) -> SnapshotAssignment {
        let mut assigned = SnapshotAssignment::default();
        if self.snapshots.is_unused() {
            return assigned;
        }
        assigned.orders = self.snapshots.orders_on(node).map(|order| order.assigned.clone()).collect();
        for (name, instance) in self.instances.get(&node).into_iter().flat_map(|all| all.iter()) {
            let wanted = self.snapshots.replaced.get(instance).map(|it| replaced_name(&it.volume, *instance));
            assigned.names.extend(wanted.filter(|wanted| wanted != name).map(|wanted| (*instance, wanted)));
        }
        for (claim, data) in self.claims_on(node).filter(|_| self.snapshots.setup.is_some()) {
            let Some((instance, volume)) = data.instance.zip(data.storage.volume()) else { continue };
            match self.is_present(data) {
                // A task has started with a replaced instance before its host had reported it. Its data stays in place.
                true => drop(assigned.names.remove(&instance)),
                false => drop(assigned.names.insert(instance, volume.clone())),
            }
            if self.services.named(claim.of.service.as_str()).is_some_and(|it| it.spec.snapshots.interval().is_some()) {
                assigned.mirrored.insert(claim.of.clone());
            }
        }
        assigned
    }
}
