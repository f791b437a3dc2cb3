//! Warns of specs whose tasks will write into one directory.

use shoal_common::{
    node::Availability,
    service::{ContainerSpec, Mode, ServiceSpec},
};
use shoal_state::{Node, State};

use super::{filter, together};

/// The warnings for a spec. `others` are the other services that exist, or are deployed with this one.
pub fn sharing<'a>(state: &State, spec: &ServiceSpec, others: impl Iterator<Item = &'a ServiceSpec>) -> Vec<String> {
    let (name, mut warnings) = (&spec.name, Vec::new());
    if !spec.keeps_data() {
        return warnings;
    }
    let others: Vec<&ServiceSpec> = others.filter(|other| other.keeps_data()).collect();
    for source in spec.mounts().filter(|mount| !mount.read_only).filter_map(|mount| mount.kept_source()) {
        if ContainerSpec::is_template(source) || others.iter().copied().chain([spec]).any(|it| ties(it, source)) {
            continue;
        }
        if let Mode::Replicated { replicas } = spec.mode
            && replicas > 1
            && spec.placement.max_replicas_per_node != 1
            && hosts(state, spec) < replicas as usize
        {
            warnings.push(format!(
                "{name} has more replicas than hosts, and those on one host all write to its volume {source}; the name \
                 {source}-{{{{.Task.Slot}}}} gives each a volume of its own"
            ));
        }
    }
    warnings
}

/// Whether the spec keeps the tasks that mount this volume on one host, so that they share it as the user has asked.
fn ties(spec: &ServiceSpec, volume: &str) -> bool {
    spec.mounts().any(|mount| mount.kept_source() == Some(volume) && together::is_labelled(spec, mount))
}

/// How many hosts the service may use. One that is down counts, because it may return.
pub(super) fn hosts(state: &State, spec: &ServiceSpec) -> usize {
    let counts = |node: &&Node| {
        !node.left && node.availability == Availability::Active && filter::unmet(node, &spec.placement).is_none()
    };
    state.nodes.values().filter(counts).count()
}
