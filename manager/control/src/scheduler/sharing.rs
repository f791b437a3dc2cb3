//! Warns of specs whose tasks will write into one directory, or leave their data behind.

use shoal_common::{
    node::Availability,
    service::{ContainerSpec, Mode, ServiceSpec, UpdateOrder},
};
use shoal_state::State;
use std::collections::BTreeSet;

use super::filter;

/// The warnings for a spec. `others` are the other services that exist, or are deployed with this one.
pub fn sharing<'a>(state: &State, spec: &ServiceSpec, others: impl Iterator<Item = &'a ServiceSpec>) -> Vec<String> {
    let (name, mut warnings) = (&spec.name, left_behind(state, spec));
    if !spec.keeps_data() {
        return warnings;
    }
    let others: Vec<&ServiceSpec> = others.filter(|other| other.keeps_data()).collect();
    let hosts = || {
        state.nodes.values().filter(|node| {
            !node.left && node.availability == Availability::Active && filter::unmet(node, &spec.placement).is_none()
        })
    };
    for source in spec.mounts().filter(|mount| !mount.read_only).filter_map(|mount| mount.kept_source()) {
        if spec.update.order == UpdateOrder::StartFirst {
            warnings.push(format!(
                "during an update of {name}, the old task and the new one both write to volume {source}; update-order \
                 stop-first prevents that"
            ));
        }
        if ContainerSpec::is_template(source) {
            continue;
        }
        if let Mode::Replicated { replicas } = spec.mode
            && replicas > 1
            && spec.placement.max_replicas_per_node != 1
            && hosts().count() < replicas as usize
        {
            warnings.push(format!(
                "{name} has more replicas than hosts, and those on one host all write to its volume {source}; the name \
                 {source}-{{{{.Task.Slot}}}} gives each a volume of its own"
            ));
        }
        let mounts_it =
            |other: &&ServiceSpec| other.name != *name && other.mounts().any(|m| m.kept_source() == Some(source));
        if let Some(other) = others.iter().copied().find(mounts_it) {
            warnings.push(format!(
                "{name} writes to volume {source}, which {} mounts too: their tasks share it on one host, and have separate \
                 data on different hosts",
                other.name
            ));
        }
    }
    warnings
}

/// Warns of volumes that the spec no longer mounts. A mistyped mount would otherwise be noticed only after the next
/// prune.
fn left_behind(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_mounted = |source: &str| spec.mounts().any(|mount| mount.kept_source() == Some(source));
    let used = state.claims_of_service(&spec.name).filter(|claim| claim.data.is_some() && state.is_used(claim));
    let dropped: BTreeSet<&str> =
        used.map(|claim| claim.source.as_str()).filter(|source| !is_mounted(source)).collect();
    let warning = |source| {
        format!("{} no longer keeps its data in volume {source}; 'volume prune --all' would delete it", spec.name)
    };
    dropped.into_iter().map(warning).collect()
}
