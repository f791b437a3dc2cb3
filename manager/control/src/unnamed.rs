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

/// Whether the slot's next task may start while its task on this node runs.
pub(crate) fn starts_first(service: &Service, slot: Slot, node: Option<NodeId>, state: &State) -> bool {
    let has_one = |node| service.keeps_unnamed() && slots_on(node, service, state).any(|(it, _)| it == slot);
    state.starts_first(service, slot) && !node.is_some_and(has_one)
}

fn slots_on<'a>(node: NodeId, service: &'a Service, state: &'a State) -> impl Iterator<Item = (Slot, &'a VolumeName)> {
    let name = &service.spec.name;
    let is_claimed =
        move |volume: &VolumeName| state.claims_on(node).any(|(_, data)| data.storage.volume() == Some(volume));
    let volumes = state.volumes.get(&node).into_iter().flat_map(|volumes| volumes.keys());
    volumes.filter_map(move |volume| Some((replica_of(volume, name).filter(|_| !is_claimed(volume))?, volume)))
}
