//! Guests: containers of other runtimes. Each is an endpoint, and holds only its addresses and ports.

use shoal_common::{
    NetworkId, NodeId, WorkloadId,
    assignment::GuestAssignment,
    guest::{GuestKey, GuestSpec, Wiring},
    network::Driver,
    port::PortSpec,
};
use std::{net::IpAddr, sync::Arc};

use crate::{
    apply::{Entry, not_found},
    ipam::addresses::guest_holder,
    reply::{Outcome, Reply},
    state::{Guest, State},
};

impl State {
    /// Registers a guest. A runtime that repeats its request gets the same guest. If the runtime has re-created the
    /// container, the new guest keeps the old guest's address.
    pub(in crate::apply) fn take_guest(&mut self, entry: Entry, node: NodeId, spec: &GuestSpec) -> Outcome {
        if !self.nodes.contains_key(&node) {
            return Err(not_found("node", node));
        }
        self.refuse_down(node)?;
        let before = self.find_guest(node, &spec.key).cloned();
        if let Some(same) = before.as_ref().filter(|before| before.assigned.spec == *spec) {
            return Ok(Reply::Guest(same.id));
        }
        // The host has rebooted since it registered these guests, so they are gone.
        let dead =
            self.guests_of_node(node).filter(|guest| guest.assigned.spec.boot != spec.boot).map(|guest| guest.id);
        let dead: Vec<WorkloadId> = dead.chain(before.as_ref().map(|before| before.id)).collect();
        dead.into_iter().for_each(|guest| self.forget_guest(guest));

        for key in &spec.leases {
            self.end_lease(spec.attachment.network, key);
        }
        self.may_join(node, &spec.attachment)?;
        let is_same = |guest: &&Guest| guest.assigned.spec.key.container == spec.key.container;
        let mut ports = if self.leads_in(spec.attachment.network) { spec.ports.clone() } else { Vec::new() };
        for other in self.guests_of_node(node).filter(is_same) {
            self.refuse_overlapping(other.assigned.endpoint.network, spec.attachment.network)?;
            // Podman sends a container's ports once for each of its networks, so skip those that are already published.
            ports.retain(|port| !other.assigned.ports.iter().any(|published| port.permits(published)));
        }
        let mut wish = spec.attachment.clone();
        if let Some(before) = before.filter(|before| before.assigned.endpoint.network == wish.network) {
            wish.v4 = wish.v4.or(before.assigned.endpoint.v4);
            wish.v6 = wish.v6.or(before.assigned.endpoint.v6);
        }
        let id = WorkloadId(self.next_id());
        let endpoint = self.take_endpoint(id, &guest_holder(spec), 0, &wish)?;
        let ports = self.guest_ports(node, &ports, &endpoint, &guest_holder(spec))?;
        let assigned = Arc::new(GuestAssignment { spec: spec.clone(), endpoint, ports });
        self.guests_by_node.insert((node, id));
        self.guests.insert(id, Guest { id, node, created: entry.at, assigned });
        // Its runtime takes the answer for a promise that the host reaches it.
        self.settle_host(wish.network, node)?;
        Ok(Reply::Guest(id))
    }

    pub(in crate::apply) fn publish_guest(&mut self, id: WorkloadId, ports: &[PortSpec]) -> Outcome {
        let mut guest = self.guests.get(&id).cloned().ok_or_else(|| not_found("guest", id))?;
        if guest.assigned.spec.ports == ports || !self.leads_in(guest.assigned.endpoint.network) {
            return Ok(Reply::Guest(id));
        }
        // Its own ports must not be in the way.
        Arc::make_mut(&mut guest.assigned).ports.clear();
        self.guests.insert(id, guest.clone());
        let assigned = Arc::make_mut(&mut guest.assigned);
        assigned.ports = self.guest_ports(guest.node, ports, &assigned.endpoint, &guest_holder(&assigned.spec))?;
        assigned.spec.ports = ports.to_vec();
        self.guests.insert(id, guest);
        Ok(Reply::Guest(id))
    }

    /// Ignores guests that are gone already, and those of other hosts.
    pub(in crate::apply) fn release_guests(&mut self, node: NodeId, guests: &[WorkloadId]) -> Outcome {
        let is_there = |id: &&WorkloadId| self.guests.get(*id).is_some_and(|guest| guest.node == node);
        let there: Vec<WorkloadId> = guests.iter().filter(is_there).copied().collect();
        there.iter().for_each(|guest| self.forget_guest(*guest));
        Ok(Reply::Made(there.len()))
    }

    pub(in crate::apply) fn forget_guest(&mut self, id: WorkloadId) {
        let Some(guest) = self.guests.remove(&id) else { return };
        self.guests_by_node.remove(&(guest.node, id));
        self.release_endpoint(id, &guest_holder(&guest.assigned.spec), &guest.assigned.endpoint);
        let id = guest.assigned.endpoint.network;
        let is_unneeded =
            |it: &&crate::state::Network| it.kept_mtu.is_some() && self.guests_of_network(id).next().is_none();
        if let Some(mut network) = self.networks.get(&id).filter(is_unneeded).cloned() {
            network.kept_mtu = None;
            self.networks.insert(id, network);
        }
        // If the container is still on other networks, its guest on one of them takes over the published ports.
        let is_heir = |other: &&Guest| {
            other.assigned.spec.key.container == guest.assigned.spec.key.container
                && other.assigned.spec.wiring != Wiring::Theirs
                && self.leads_in(other.assigned.endpoint.network)
        };
        let heir = self.guests_of_node(guest.node).find(is_heir).cloned();
        if let Some(mut heir) = heir.filter(|_| !guest.assigned.ports.is_empty()) {
            Arc::make_mut(&mut heir.assigned).ports.extend(guest.assigned.ports.iter().copied());
            self.guests.insert(heir.id, heir);
        }
    }

    /// Whether published ports can be reached over this network.
    fn leads_in(&self, network: NetworkId) -> bool {
        let spec = self.networks.get(&network).map(|network| &network.spec);
        spec.is_some_and(|spec| !spec.internal && !matches!(spec.driver, Driver::Macvlan(_)))
    }

    pub fn guests_of_node(&self, node: NodeId) -> impl Iterator<Item = &Guest> {
        let ids = self.guests_by_node.range((node, WorkloadId(0))..=(node, WorkloadId(u64::MAX)));
        ids.filter_map(|(_, id)| self.guests.get(id))
    }

    pub fn find_guest(&self, node: NodeId, key: &GuestKey) -> Option<&Guest> {
        self.guests_of_node(node).find(|guest| guest.assigned.spec.key == *key)
    }

    pub fn guests_of_network(&self, id: NetworkId) -> impl Iterator<Item = &Guest> {
        self.tasks_by_network
            .range((id, WorkloadId(0))..=(id, WorkloadId(u64::MAX)))
            .filter_map(|(_, guest)| self.guests.get(guest))
    }
}

impl Guest {
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.assigned.endpoint.addresses().any(|own| own == address)
    }
}
