//! When a reservation ends although no task has taken it: its slot is gone, or a full subnet needs its address.

use shoal_common::{
    Name, NetworkId, NodeId, ServiceId,
    data::SlotName,
    service::{Mode, RestartCondition},
    task::{DesiredState, Slot, TaskState},
};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::addresses::holder;
use crate::{
    state::{Node, Reservation, Service, SlotKey, State, Task},
    table::{key, sides},
};

impl State {
    /// Frees the addresses, which then rest in their pools. Does nothing if there is no such reservation.
    pub(super) fn end_reservation(&mut self, key: SlotKey, service: &Name) {
        let Some(reserved) = self.reservations.slots.remove(&key) else { return };
        let network = key.0;
        self.release_addresses(network, &holder(service), reserved.addresses());
        for ip in reserved.addresses() {
            if self.reservations.unconfirmed.get(&(network, ip)).is_some_and(|end| !end.is_given_up) {
                self.reservations.forget_unconfirmed(network, ip);
            }
        }
    }

    /// Ends the reservations of a service on a network that it leaves.
    pub(crate) fn end_reservations(&mut self, network: NetworkId, service: &Service) {
        for key in Vec::from_iter(self.reservations.of_service(network, service.id).map(|(key, _)| key)) {
            self.end_reservation(key, &service.spec.name);
        }
    }

    /// Ends the reservations whose slots are gone, after any change of the state.
    pub(crate) fn settle_reservations(&mut self, before: &State) {
        if self.reservations.slots.is_empty() {
            return;
        }
        let changed = BTreeSet::from_iter(before.services.diff(&self.services).map(|row| key(&row)));
        let mut slots: BTreeMap<ServiceId, BTreeSet<Slot>> = changed.iter().map(|id| (*id, BTreeSet::new())).collect();
        for row in before.tasks.diff(&self.tasks) {
            if let [Some(forgotten), None] = sides(&row) {
                slots.entry(forgotten.service).or_default().insert(forgotten.slot);
            }
        }
        for claim in before.claims.diff(&self.claims).filter_map(|row| sides(&row)[0]) {
            if let Some(service) = self.services.named(claim.of.service.as_str()) {
                slots.entry(service.id).or_default().insert(claim.of.slot);
            }
        }
        let mut ended = Vec::new();
        for (service, slots) in slots.iter().filter_map(|(id, slots)| Some((self.services.get(id)?, slots))) {
            let recorded = LazyCell::new(|| self.tasks_of_service(service.id).map(|it| it.slot).collect());
            let all = service.networks().into_iter().flat_map(|it| self.reservations.of_service(it, service.id));
            let doubtful = all.filter(|((.., slot), _)| changed.contains(&service.id) || slots.contains(slot));
            let unneeded = doubtful.filter(|(key, it)| !self.is_needed(service, *key, it, &|| &recorded));
            ended.extend(unneeded.map(|(key, _)| (key, service.spec.name.clone())));
        }
        ended.into_iter().for_each(|(key, service)| self.end_reservation(key, &service));
    }

    /// `recorded` gives the slots of the service that have a task on record, which takes long to find out.
    fn is_needed<'a>(
        &self,
        service: &Service,
        (network, _, slot): SlotKey,
        reserved: &Reservation,
        recorded: &dyn Fn() -> &'a BTreeSet<Slot>,
    ) -> bool {
        let spec = &service.spec;
        // After a start, the slots of a stopped service have no tasks for a moment.
        let is_missing = || match (spec.mode, slot) {
            (Mode::Replicated { replicas }, Slot::Replica(n)) => n <= replicas && recorded().len() < replicas as usize,
            (Mode::Global, Slot::Node(node)) => self.suits(node, service),
            (Mode::Replicated { .. }, Slot::Node(_)) | (Mode::Global, Slot::Replica(_)) => false,
        };
        let has_slot = || {
            reserved.task.is_some_and(|task| self.tasks.contains_key(&task))
                || spec.is_stopped()
                || self.claims_of_slot(SlotName { service: spec.name.clone(), slot }).next().is_some()
                || recorded().contains(&slot)
                || is_missing()
        };
        self.is_fixed(service, network, reserved.addresses())
            || (self.keeps_addresses(service, network)
                && self.endpoints_of_slot(service, slot, network).next().is_none()
                && has_slot())
    }

    /// Whether a global service should have a task on this node.
    fn suits(&self, node: NodeId, service: &Service) -> bool {
        let meets_all = |node: &Node| service.spec.placement.constraints.iter().all(|it| node.meets(it));
        self.nodes.get(&node).is_some_and(|node| node.is_schedulable() && meets_all(node))
    }

    /// The reservations that have one of the `wanted` addresses, and that no task is due to take.
    pub(super) fn idle_reservations<'a>(
        &'a self,
        network: NetworkId,
        is_wanted: &'a dyn Fn(IpAddr) -> bool,
    ) -> impl Iterator<Item = (SlotKey, &'a Reservation, &'a Service)> {
        let wanted = self.reservations.of_network(network).filter(move |(_, it)| it.addresses().any(is_wanted));
        let with_services = wanted.filter_map(|(key, it)| Some((key, it, self.services.get(&key.1)?)));
        with_services.filter(move |((.., slot), it, service)| {
            !self.is_fixed(service, network, it.addresses()) && !self.is_due(service, *slot, it)
        })
    }

    /// Ends the oldest of the [idle reservations](Self::idle_reservations).
    pub(super) fn end_idle_reservation(&mut self, network: NetworkId, is_wanted: &dyn Fn(IpAddr) -> bool) {
        let oldest = self.idle_reservations(network, is_wanted).min_by_key(|(_, it, _)| it.since);
        if let Some((key, service)) = oldest.map(|(key, _, service)| (key, service.spec.name.clone())) {
            self.end_reservation(key, &service);
        }
    }

    /// Whether the slot is about to get a task. In doubt it is not, because an idle slot must never fill a subnet.
    fn is_due(&self, service: &Service, slot: Slot, reserved: &Reservation) -> bool {
        let policy = &service.spec.restart;
        let ends = || self.tasks_of_service(service.id).filter(|it| it.slot == slot && it.has_run()).count();
        let restarts = |last: &Task| {
            let is_retried = match policy.condition {
                RestartCondition::Any => true,
                RestartCondition::OnFailure => last.status.state != TaskState::Complete,
                RestartCondition::None => false,
            };
            let has_host = match slot {
                Slot::Replica(_) => true,
                Slot::Node(node) => self.suits(node, service),
            };
            last.desired == DesiredState::Running
                && is_retried
                && has_host
                && (policy.max_attempts == 0 || ends() <= policy.max_attempts as usize)
        };
        if let Some(next) = self.slots.get(&(service.id, slot)).and_then(|task| self.tasks.get(task)) {
            // A pending task that says why it has no host may wait for ever.
            return next.node.is_some() || next.status.message.is_empty();
        }
        self.preparations.contains_key(&(service.id, slot))
            || reserved.task.and_then(|task| self.tasks.get(&task)).is_some_and(|last| restarts(last))
    }
}
