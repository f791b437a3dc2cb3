//! Volumes that a service would find with other options than it asks for.

use shoal_common::{
    Invalid,
    service::{Mount, MountSource, ServiceSpec},
};
use shoal_state::State;

/// Refuses a new mount whose volume exists with other options on a host that may get a task. That host would refuse to start
/// the task, after the old one has ended. `before`: the present spec, whose mounts are not checked again.
pub(super) fn check(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    let old: Vec<&Mount> = before.into_iter().flat_map(ServiceSpec::mounts).collect();
    for mount in spec.mounts().filter(|mount| !old.contains(mount)) {
        let (MountSource::Volume(name), Some(wanted)) = (&mount.source, &mount.volume.backing) else { continue };
        for (id, volumes) in &state.volumes {
            let Some(has) = volumes.get(name) else { continue };
            // The options in `o` are not known here.
            let is_same = has.as_ref().is_some_and(|has| (&has.kind, &has.device) == (&wanted.kind, &wanted.device));
            let node = state.nodes.get(id).filter(|node| shoal_control::meets_constraints(node, &spec.placement));
            if let Some(node) = node.filter(|_| !is_same) {
                let host = &node.description.hostname;
                let has = has.as_ref().map_or_else(|| "no options".to_owned(), |has| format!("device={}", has.device));
                let expected = format!(
                    "another name, or the options that the volume has on host {host}: it has {has}. To give it up with its \
                     data: shoal volume rm --node {host} {name}"
                );
                return Err(Invalid::new("mount", name, expected));
            }
        }
    }
    Ok(())
}
