//! A slot keeps its overlay addresses from one task to the next.
//!
//! When a task ends and its slot has no other endpoint on a network, its addresses become a [`Reservation`]. The slot's next
//! task takes them, but only once the last one cannot run again:
//!
//! - On the same host that holds at once, because the host deletes the old link before it adds the new one.
//! - On another host it holds when the old host has confirmed that the task is gone, also from its stored assignment.
//! - A task that was given up passes nothing on, unless its host has left or was removed while it was down.
//!
//! Otherwise the next task gets new addresses. [`super::fixed`] has the exceptions for addresses that a user has chosen, and
//! [`super::release`] says when a reservation ends unused.

use shoal_common::{
    Level, NetworkId, NodeId, ServiceId, TaskId,
    data::SlotName,
    service::NetworkAttachment,
    task::{Endpoint, Slot, TaskState},
};
use std::net::IpAddr;

use super::addresses::holder;
use crate::{
    migration,
    reply::Rejection,
    state::{Reservation, Service, SlotKey, State, Task, Unconfirmed},
};

impl State {
    /// Checks that the slot's next task would get its addresses on any host. `ending` is a task that ends before it.
    pub fn check_slot_addresses(
        &self,
        service: &Service,
        slot: Slot,
        networks: &[NetworkAttachment],
        ending: Option<&Task>,
    ) -> Result<(), Rejection> {
        networks.iter().try_for_each(|attachment| {
            let network = attachment.network;
            let Some(old) = ending.filter(|old| old.endpoints.iter().any(|it| it.network == network)) else {
                return self.check_slot_address(service, slot, network, None);
            };
            // A task that ends leaves an address. On a LAN, that of a silent host keeps the fixed ones.
            if self.silent_node(old).is_none() || self.follows_slot(service, network) {
                return Ok(());
            }
            self.refuse_without_required(service, network)?;
            if self.is_overlay(network) { Ok(()) } else { self.check_ready_for_task(service, network) }
        })
    }

    fn check_slot_address(
        &self,
        service: &Service,
        slot: Slot,
        network: NetworkId,
        node: Option<NodeId>,
    ) -> Result<(), Rejection> {
        let reserved = self.reservation_for(service, slot, network).map(|(_, it)| it);
        self.check_ready_for_task(service, network)?;
        let passes = reserved.is_some_and(|it| self.passes_to(service, network, &it, node));
        if !passes {
            self.refuse_without_required(service, network)?;
        }
        // A reservation that does not pass still makes room. On a LAN, its address would have two holders then.
        let spared = reserved.filter(|_| passes || self.is_overlay(network));
        self.check_free_address(network, &Vec::from_iter(spared.iter().flat_map(Reservation::addresses)))
    }

    /// The end of the slot's last task, while its host has yet to confirm it, and can be expected to.
    pub fn unconfirmed_end(&self, service: &Service, slot: Slot) -> Option<&Unconfirmed> {
        if self.reservations.unconfirmed.is_empty() {
            return None;
        }
        service.networks().into_iter().find_map(|network| {
            let (_, reserved) = self.reservation_for(service, slot, network)?;
            let mut ends = reserved.addresses().filter_map(|ip| self.reservations.unconfirmed.get(&(network, ip)));
            ends.find(|end| !end.is_given_up)
        })
    }

    /// Takes all of a task's endpoints on this node, or none.
    pub(crate) fn take_endpoints(&mut self, task: &mut Task, node: NodeId) -> Result<(), Rejection> {
        let service = self.services.get(&task.service).expect("a task that gets a node has its service");
        task.networks.iter().try_for_each(|it| self.check_slot_address(service, task.slot, it.network, Some(node)))?;
        for attachment in &task.networks {
            // Only a service of the first level can have more networks.
            let (network, link) = (attachment.network, u8::try_from(task.endpoints.len()).unwrap_or(u8::MAX));
            let (kept4, kept6) = self.redeem(task, network, node).map(|it| (it.v4, it.v6)).unwrap_or_default();
            let (v4, v6) = self.take_addresses(network, &holder(&task.service_name), kept4, kept6)?;
            let mac = self.services.get(&task.service).and_then(|service| service.attachment(network)?.fixed.mac);
            let mut endpoint =
                Endpoint { network, link, mac: mac.unwrap_or_else(|| self.free_mac(network, v4)), v4, v6 };
            endpoint.addresses().for_each(|ip| self.reservations.forget_unconfirmed(network, ip));
            self.release_unusable(&mut endpoint, task.spec.containers());
            self.index_endpoint(task.id, &endpoint);
            task.endpoints.push(endpoint);
        }
        Ok(())
    }

    /// Ends what is reserved for this task, and returns it if the task may have it on this node. Fixed addresses that it may not
    /// have stay reserved for a later task, unless the network has no others.
    fn redeem(&mut self, task: &Task, network: NetworkId, node: NodeId) -> Option<Reservation> {
        let service = self.services.get(&task.service)?;
        let (key, reserved) = self.reservation_for(service, task.slot, network)?;
        let passes = self.passes_to(service, network, &reserved, Some(node));
        let stays = !passes
            && self.is_fixed(service, network, reserved.addresses())
            && self.check_free_address(network, &[]).is_ok();
        for key in [key, (network, task.service, task.slot)].into_iter().filter(|it| !(stays && *it == key)) {
            self.end_reservation(key, &task.service_name);
        }
        passes.then_some(reserved)
    }

    /// The reservation of the service's fixed addresses, which any slot may take, or else the slot's own.
    fn reservation_for(&self, service: &Service, slot: Slot, network: NetworkId) -> Option<(SlotKey, Reservation)> {
        let key = (network, service.id, slot);
        self.fixed_reservation(service, network).or_else(|| Some((key, *self.reservations.slots.get(&key)?)))
    }

    /// Whether a task may take these addresses on this node, or without a node on any.
    fn passes_to(&self, service: &Service, network: NetworkId, reserved: &Reservation, node: Option<NodeId>) -> bool {
        let follows = self.follows_slot(service, network) && self.is_fixed(service, network, reserved.addresses());
        let is_over = |end: &Unconfirmed| Some(end.node) == node || (follows && Some(end.task) == reserved.task);
        let lan = self.networks.get(&network).and_then(|it| self.lan_of(it));
        reserved.addresses().all(|ip: IpAddr| {
            self.reservations.unconfirmed.get(&(network, ip)).is_none_or(is_over)
                && lan.as_ref().is_none_or(|lan| lan.holder(ip).is_none())
        })
    }

    /// Releases the ports of a task that has ended, and those of its addresses that its slot does not keep.
    pub(crate) fn release_endpoints(&mut self, task: &mut Task) {
        task.ports.clear();
        for endpoint in std::mem::take(&mut task.endpoints) {
            self.unindex_endpoint(task.id, &endpoint);
            if self.pass_to_vip(task, &endpoint) {
                continue;
            }
            if self.level < migration::KEEPS_ADDRESSES || !self.reserve_for_next(task, &endpoint) {
                self.release_addresses(endpoint.network, &holder(&task.service_name), endpoint.addresses());
            }
        }
    }

    /// Returns whether the addresses of the ended task are reserved now.
    fn reserve_for_next(&mut self, task: &Task, endpoint: &Endpoint) -> bool {
        let (network, since) = (endpoint.network, task.status.since);
        let host = task.node.filter(|node| self.nodes.get(node).is_some_and(|it| !it.left));
        let is_given_up = task.status.state == TaskState::Orphaned && host.is_some();
        // Fixed addresses also pass to a service that was removed and created again, also under another name.
        let replacing = self.removed.get(&task.service).into_iter().flat_map(|_| self.services.values());
        let replacing = replacing.filter(|it| it.replaces.contains(&task.service));
        let services = self.services.named(task.service_name.as_str()).into_iter().chain(replacing);
        let heir = services.filter(|it| it.attachment(network).is_some()).find(|service| {
            self.is_fixed(service, network, endpoint.addresses())
                || (service.id == task.service
                    && !is_given_up
                    && self.keeps_addresses(service, network)
                    && !self.reservations.slots.contains_key(&(network, service.id, task.slot))
                    && self.endpoints_of_slot(service, task.slot, network).all(|other| other == task.id))
        });
        let key = heir.map(|service| (network, service.id, task.slot));
        if let Some((key, name)) = key.zip(heir.map(|service| service.spec.name.clone())) {
            self.end_reservation(key, &name);
            self.uncount_holder(network, &holder(&task.service_name));
            self.count_holder(network, &holder(&name));
            let reserved = Reservation { v4: endpoint.v4, v6: endpoint.v6, task: Some(task.id), since };
            self.reservations.slots.insert(key, reserved);
            // The service has changed the fixed address of the other family.
            let lacks = |it: &&Service| {
                let mut fixed = it
                    .attachment(network)
                    .into_iter()
                    .filter(|it| it.fixed.is_required)
                    .flat_map(|it| it.fixed.addresses());
                self.level >= Level::V0_5
                    && self.is_fixed(it, network, endpoint.addresses())
                    && fixed.any(|ip| endpoint.addresses().all(|own| own != ip))
            };
            if let Some(service) = self.services.get(&key.1).filter(lacks).cloned() {
                self.end_reservations(network, &service);
                self.reserve_fixed(network, &service, since);
            }
        }
        if let Some(node) = host.filter(|_| key.is_some() || (is_given_up && self.is_overlay(network))) {
            let end = Unconfirmed { node, task: task.id, since, is_given_up };
            endpoint.addresses().for_each(|ip| self.reservations.await_confirmation(network, ip, end));
        }
        key.is_some()
    }

    /// Whether the slots of the service keep their automatic addresses on this network.
    pub(crate) fn keeps_addresses(&self, service: &Service, network: NetworkId) -> bool {
        service.spec.job.is_none() && self.is_overlay(network)
    }

    pub(super) fn is_overlay(&self, network: NetworkId) -> bool {
        self.networks.get(&network).is_some_and(|it| it.vni.is_some())
    }

    /// The tasks of the slot that have an endpoint on the network.
    pub(crate) fn endpoints_of_slot(
        &self,
        service: &Service,
        slot: Slot,
        network: NetworkId,
    ) -> impl Iterator<Item = TaskId> {
        let (id, name): (ServiceId, _) = (service.id, SlotName { service: service.spec.name.clone(), slot });
        let live = [&self.slots, &self.successors].into_iter().filter_map(move |table| table.get(&(id, slot)));
        let stopping = self.stopping.range((name.clone(), TaskId(0))..=(name, TaskId(u64::MAX))).map(|(_, task)| task);
        live.chain(stopping).copied().filter(move |task| {
            self.tasks_by_network.contains(&(network, *task)) && self.tasks_by_service.contains(&(id, *task))
        })
    }
}
