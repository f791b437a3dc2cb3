//! The addresses that slots keep between their tasks, and those that a host may still have.

use serde::{Deserialize, Serialize};
use shoal_common::{NetworkId, NodeId, ServiceId, TaskId, Timestamp, task::Slot};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Service, State};
use crate::table::Table;

/// A slot on one network.
pub(crate) type SlotKey = (NetworkId, ServiceId, Slot);

/// Empty before level 8.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reservations {
    pub slots: Table<SlotKey, Reservation>,
    /// The addresses of ended tasks whose hosts have not confirmed that these tasks are gone.
    pub unconfirmed: Table<(NetworkId, IpAddr), Unconfirmed>,
    pub(crate) unconfirmed_by_node: Table<(NodeId, TaskId, IpAddr), NetworkId>,
}

/// The addresses that a slot keeps for its next task. They are in use in their pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reservation {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// The task that had them last. `None` for fixed addresses that no task has had yet.
    pub task: Option<TaskId>,
    pub since: Timestamp,
}

/// An address that a host may still have, although the log says that its task has ended. A host that has not heard the answer to
/// its report may start that task again without a manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unconfirmed {
    pub node: NodeId,
    pub task: TaskId,
    pub since: Timestamp,
    /// Whether the managers have given the task up, so that no confirmation is to be expected soon.
    pub is_given_up: bool,
}

impl Reservation {
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }
}

impl Reservations {
    pub fn is_unused(&self) -> bool {
        self.slots.is_empty() && self.unconfirmed.is_empty()
    }

    /// The reservations of these services on one network.
    pub(crate) fn between(
        &self,
        network: NetworkId,
        [first, last]: [ServiceId; 2],
    ) -> impl Iterator<Item = (SlotKey, &Reservation)> {
        let keys = (network, first, Slot::Replica(0))..=(network, last, Slot::Node(NodeId(u64::MAX)));
        self.slots.range(keys).map(|(key, it)| (*key, it))
    }

    pub(crate) fn of_network(&self, network: NetworkId) -> impl Iterator<Item = (SlotKey, &Reservation)> {
        self.between(network, [ServiceId(0), ServiceId(u64::MAX)])
    }

    pub(crate) fn of_service(
        &self,
        network: NetworkId,
        service: ServiceId,
    ) -> impl Iterator<Item = (SlotKey, &Reservation)> {
        self.between(network, [service, service])
    }

    /// What the host has yet to confirm.
    pub(crate) fn unconfirmed_by(&self, node: NodeId) -> impl Iterator<Item = (TaskId, IpAddr, NetworkId)> {
        let rows = self.unconfirmed_by_node.range((node, TaskId(0), IpAddr::V4(Ipv4Addr::UNSPECIFIED))..);
        rows.take_while(move |((of, ..), _)| *of == node).map(|((_, task, ip), network)| (*task, *ip, *network))
    }

    pub(crate) fn await_confirmation(&mut self, network: NetworkId, ip: IpAddr, end: Unconfirmed) {
        self.forget_unconfirmed(network, ip);
        self.unconfirmed.insert((network, ip), end);
        self.unconfirmed_by_node.insert((end.node, end.task, ip), network);
    }

    pub(crate) fn forget_unconfirmed(&mut self, network: NetworkId, ip: IpAddr) {
        if let Some(end) = self.unconfirmed.remove(&(network, ip)) {
            self.unconfirmed_by_node.remove(&(end.node, end.task, ip));
        }
    }

    pub(crate) fn forget_network(&mut self, network: NetworkId) {
        let rows = self.unconfirmed.range((network, IpAddr::V4(Ipv4Addr::UNSPECIFIED))..);
        for (_, ip) in Vec::from_iter(rows.map(|(key, _)| *key).take_while(|(of, _)| *of == network)) {
            self.forget_unconfirmed(network, ip);
        }
    }

    /// Records that the host no longer has this address of this task.
    pub(crate) fn confirm(&mut self, node: NodeId, task: TaskId, ip: IpAddr) {
        if let Some(network) = self.unconfirmed_by_node.remove(&(node, task, ip)) {
            self.unconfirmed.remove(&(network, ip));
        }
    }
}

impl State {
    pub fn reservations(&self, network: NetworkId) -> impl Iterator<Item = (ServiceId, Slot, &Reservation)> {
        self.reservations.of_network(network).map(|((_, service, slot), it)| (service, slot, it))
    }

    pub fn has_reservations(&self, service: &Service) -> bool {
        let has_one = |network| self.reservations.of_service(network, service.id).next().is_some();
        !self.reservations.slots.is_empty() && service.networks().into_iter().any(has_one)
    }
}
