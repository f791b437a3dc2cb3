//! Keeps slots without data off the empty directory on which other hosts have mounted a network file system.

use shoal_common::{
    NodeId,
    directory::DataKind,
    service::{Mode, Mount, ServiceSpec},
};
use shoal_state::{Node, Service, State};
use std::collections::BTreeMap;

use super::filter;

/// The mounts through which a task writes to a path whose kind the hosts decide, with their indexes.
fn open_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (usize, &Mount)> {
    let mounts = spec.mounts().enumerate().filter(|_| spec.mode != Mode::Global);
    mounts.filter(|(_, mount)| mount.directory().is_some() && mount.bind.data.is_none())
}

fn kind(state: &State, node: &Node, mount: &Mount) -> Option<DataKind> {
    state.host_path(node.id, mount).map(|path| path.kind)
}

/// The hosts to avoid, each with the index of a mount that is local there, and shared on a host that the constraints allow. That
/// one counts also while it is down. A directory in which some slot has data is no mount point.
pub(super) fn mount_points(spec: &ServiceSpec, state: &State) -> BTreeMap<NodeId, usize> {
    let mut points = BTreeMap::new();
    for (index, mount) in open_mounts(spec) {
        let allowed = || state.nodes.values().filter(|node| filter::unmet(node, &spec.placement).is_none());
        if allowed().any(|node| kind(state, node, mount) == Some(DataKind::Shared)) {
            let has_data = |node: &Node| state.claims_on(node.id).any(|(it, _)| Some(&*it.source) == mount.directory());
            let local = allowed().filter(|node| kind(state, node, mount) == Some(DataKind::Local) && !has_data(node));
            points.extend(local.map(|node| (node.id, index)));
        }
    }
    points
}

/// Whether a healthy host has yet to say if it has a share at a path that the spec would create.
pub(super) fn are_unchecked(spec: &ServiceSpec, state: &State) -> bool {
    let is_well = |node: &&Node| !node.is_avoided() && filter::standing(state, node, &spec.placement).is_ok();
    let mut created = open_mounts(spec).filter(|(_, mount)| mount.bind.create_source);
    created.any(|(_, mount)| state.nodes.values().filter(is_well).any(|node| kind(state, node, mount).is_none()))
}

/// Warns of each task that writes to a local directory although some host has a share at its path. Its constraints or its data
/// have left no other host.
pub fn on_mount_points(service: &Service, state: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, mount) in open_mounts(&service.spec) {
        let Some(other) = state.nodes.values().find(|it| kind(state, it, mount) == Some(DataKind::Shared)) else {
            continue;
        };
        let mut nodes =
            state.tasks_of_service(service.id).filter(|it| it.is_live()).filter_map(|it| state.nodes.get(&it.node?));
        if let Some(node) = nodes.find(|node| kind(state, node, mount) == Some(DataKind::Local)) {
            warnings.push(format!(
                "warning: {} writes to {} on the own disk of {}, but {} has a network file system there; mount that, or say \
                 with the mount option bind-data=local that the directory is meant",
                service.spec.name,
                mount.directory().unwrap_or_default(),
                node.description.hostname,
                other.description.hostname
            ));
        }
    }
    warnings
}
