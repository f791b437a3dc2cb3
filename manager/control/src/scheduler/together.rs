//! Keeps the services on one host that share a volume with the label [`ONE_HOST`].
//!
//! The choice follows from the state alone, so services that are placed in the same decision agree on it. Once they have
//! run, their claims keep them there.

use shoal_common::{
    NodeId,
    label::ONE_HOST,
    service::{Mode, ServiceSpec},
};
use shoal_state::{Node, Service, State};
use std::collections::BTreeSet;

use super::filter;

/// The volumes that tie this service to others.
pub(super) fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = spec.mounts().filter(|mount| spec.mode != Mode::Global && mount.volume.labels.contains_key(ONE_HOST));
    mounts.filter_map(|mount| mount.kept_source())
}

/// The host for a slot that has no claim. `None` if the service is tied to no other, or if no host fits them all. A slot
/// that `has_abandoned` its data does not wait for a host that takes no tasks.
pub(super) fn host(service: &Service, state: &State, has_abandoned: bool) -> Option<NodeId> {
    let (group, shared) = group(service, state)?;
    let fits = |node: &Node| group.iter().all(|it| filter::standing(state, node, &it.spec.placement).is_ok());
    let counts = |node: &NodeId| !has_abandoned || state.nodes.get(node).is_some_and(fits);
    let tasks = group.iter().flat_map(|it| state.tasks_of_service(it.id)).filter(|task| task.is_live());
    let with_data = state.volumes.iter().filter(|(_, has)| has.keys().any(|name| shared.contains(name.as_str())));
    let known = tasks.filter_map(|task| task.node).chain(with_data.map(|(node, _)| *node)).find(counts);
    let load = |node: &&Node| state.tasks_of_node(node.id).filter(|task| task.is_live()).count();
    known.or_else(|| state.nodes.values().filter(|node| fits(node)).min_by_key(load).map(|node| node.id))
}

/// The services that are tied to this one, also through others, and their volumes.
fn group<'s>(service: &'s Service, state: &'s State) -> Option<(Vec<&'s Service>, BTreeSet<&'s str>)> {
    let mut shared: BTreeSet<&str> = volumes(&service.spec).collect();
    shared.first()?;
    loop {
        let group =
            Vec::from_iter(state.services.values().filter(|it| volumes(&it.spec).any(|it| shared.contains(it))));
        let known = shared.len();
        shared.extend(group.iter().flat_map(|it| volumes(&it.spec)));
        if shared.len() == known {
            return Some((group, shared));
        }
    }
}
