//! Finds volumes without a name that no slot claims. Hosts keep them below the level at which slots can, and a user may
//! import one. Their names tell whose they are.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{NodeId, service::VolumeName, task::Slot, unnamed::replica_of};
use shoal_state::{Service, State};

/// For each replica, the hosts that have such a volume of it.
pub(crate) fn hosts(service: &Service, state: &State) -> BTreeMap<Slot, BTreeSet<NodeId>> {
    let mut hosts: BTreeMap<Slot, BTreeSet<NodeId>> = BTreeMap::new();
    for node in state.volumes.keys().filter(|_| service.keeps_unnamed()) {
        for (slot, _) in slots_on(*node, service, state) {
            hosts.entry(slot).or_default().insert(*node);
        }
    }
    hosts
}

/// The names of such volumes of the service.
pub(crate) fn volumes<'a>(service: &'a Service, state: &'a State) -> impl Iterator<Item = &'a VolumeName> {
    let nodes = state.volumes.keys().filter(|_| service.keeps_unnamed());
    nodes.flat_map(|node| slots_on(*node, service, state)).map(|(_, volume)| volume)
}

/// Whether the node has such a volume of the slot.
pub(crate) fn is_on(node: NodeId, service: &Service, slot: Slot, state: &State) -> bool {
    service.keeps_unnamed() && slots_on(node, service, state).any(|(it, _)| it == slot)
}

fn slots_on<'a>(node: NodeId, service: &'a Service, state: &'a State) -> impl Iterator<Item = (Slot, &'a VolumeName)> {
    let name = &service.spec.name;
    let is_claimed =
        move |volume: &VolumeName| state.claims_on(node).any(|(_, data)| data.storage.volume() == Some(volume));
    let volumes = state.volumes.get(&node).into_iter().flat_map(|volumes| volumes.keys());
    volumes.filter_map(move |volume| Some((replica_of(volume, name).filter(|_| !is_claimed(volume))?, volume)))
}
