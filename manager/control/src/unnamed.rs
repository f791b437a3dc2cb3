//! Finds volumes without a name that no slot claims. A slot of Swarm's commands does not claim the dump of a cache, and a
//! user may import a volume. Their names tell whose they are.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    NodeId,
    data::SlotName,
    node::{Availability, Liveness},
    service::VolumeName,
    task::Slot,
    unnamed::replica_of,
};
use shoal_state::{Node, Service, State};

/// For each replica, the hosts that have such a volume of it. `fits` tells whether a host meets the constraints.
pub(crate) fn hosts(
    service: &Service,
    state: &State,
    fits: &dyn Fn(&Node) -> bool,
) -> BTreeMap<Slot, BTreeSet<NodeId>> {
    let mut hosts: BTreeMap<Slot, BTreeSet<NodeId>> = BTreeMap::new();
    for node in state.volumes.keys().filter(|_| may_have(service, state)) {
        for (slot, _) in slots_on(*node, service, state) {
            hosts.entry(slot).or_default().insert(*node);
        }
    }
    if !hosts.is_empty() && state.has_swarm_slots(service) {
        retain_current(&mut hosts, service, state, fits);
    }
    hosts
}

/// A cache waits for no host, and does not go back for a dump that it has left behind.
fn retain_current(
    hosts: &mut BTreeMap<Slot, BTreeSet<NodeId>>,
    service: &Service,
    state: &State,
    fits: &dyn Fn(&Node) -> bool,
) {
    let tasks = state.tasks_of_service(service.id).filter(|task| task.has_run() || !task.mounts.is_empty());
    let last = BTreeMap::from_iter(tasks.filter_map(|task| Some((task.slot, task.node?))));
    let takes_it = |node: &Node| {
        !node.left && node.liveness != Liveness::Down && node.availability != Availability::Drain && fits(node)
    };
    hosts.retain(|slot, nodes| {
        // A user who has abandoned the slot's data may have imported a copy.
        let mut claims = state.claims_of_slot(SlotName { service: service.spec.name.clone(), slot: *slot });
        let has_abandoned = claims.any(|claim| claim.data.is_none());
        let last = last.get(slot).filter(|_| !has_abandoned);
        nodes.retain(|id| last.is_none_or(|last| last == id) && state.nodes.get(id).is_some_and(takes_it));
        !nodes.is_empty()
    });
}

fn may_have(service: &Service, state: &State) -> bool {
    service.keeps_unnamed() || state.has_swarm_slots(service)
}

/// The names of such volumes of the service.
pub(crate) fn volumes<'a>(service: &'a Service, state: &'a State) -> impl Iterator<Item = &'a VolumeName> {
    let nodes = state.volumes.keys().filter(|_| may_have(service, state));
    nodes.flat_map(|node| slots_on(*node, service, state)).map(|(_, volume)| volume)
}

/// Whether the node has such a volume of the slot.
pub(crate) fn is_on(node: NodeId, service: &Service, slot: Slot, state: &State) -> bool {
    may_have(service, state) && slots_on(node, service, state).any(|(it, _)| it == slot)
}

fn slots_on<'a>(node: NodeId, service: &'a Service, state: &'a State) -> impl Iterator<Item = (Slot, &'a VolumeName)> {
    let name = &service.spec.name;
    let is_claimed =
        move |volume: &VolumeName| state.claims_on(node).any(|(_, data)| data.storage.volume() == Some(volume));
    let volumes = state.volumes.get(&node).into_iter().flat_map(|volumes| volumes.keys());
    volumes.filter_map(move |volume| Some((replica_of(volume, name).filter(|_| !is_claimed(volume))?, volume)))
}
