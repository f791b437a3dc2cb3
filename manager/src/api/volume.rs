//! Refuses mounts of volumes that already exist with other options.

use shoal_common::{
    Invalid, NodeId,
    service::{Backing, Mount, MountSource, ServiceSpec, VolumeName},
};
use shoal_state::State;
use std::collections::BTreeSet;

/// Refuses a new mount whose volume exists with other options on a host that may get a task. That host would refuse to
/// start the task. `before` is the current spec, whose mounts are not checked again.
pub(super) fn check(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    let old: Vec<&Mount> = before.into_iter().flat_map(ServiceSpec::mounts).collect();
    for mount in spec.mounts().filter(|mount| !old.contains(mount)) {
        let (MountSource::Volume(name), Some(wanted)) = (&mount.source, &mount.volume.backing) else { continue };
        for (id, volumes) in &state.volumes {
            let Some(reported) = volumes.get(name) else { continue };
            let node = state.nodes.get(id).filter(|node| shoal_control::meets_constraints(node, &spec.placement));
            let Some(host) = node.map(|node| &node.description.hostname) else { continue };
            // Hosts do not report the option `o`, which may hold a password. Take it from a task that has mounted the volume.
            let options = in_use(state, *id, name).unwrap_or(wanted).options.clone();
            let has = reported.clone().map(|reported| Backing { options, ..reported });
            if has.as_ref() != Some(wanted) {
                let expected = format!(
                    "another name, or the options that the volume has on host {host}: {}. To give it up with its data, \
                     stop what uses it and run: shoal volume rm --node {host} {name}",
                    has.map_or_else(|| "it has none".to_owned(), |has| difference(&has, wanted))
                );
                return Err(Invalid::new("mount", name, expected));
            }
        }
    }
    Ok(())
}

/// The options with which a task of this host has mounted the volume.
fn in_use<'a>(state: &'a State, node: NodeId, name: &VolumeName) -> Option<&'a Backing> {
    let running = state.tasks_of_node(node).filter(|task| task.has_run() && !task.status.state.is_terminal());
    let mounts = running.flat_map(|task| task.spec.mounts());
    let mut of_it = mounts.filter(|mount| matches!(&mount.source, MountSource::Volume(source) if source == name));
    of_it.find_map(|mount| mount.volume.backing.as_ref())
}

/// Names the options that differ, without the value of `o`.
fn difference(has: &Backing, wanted: &Backing) -> String {
    let (has, wanted) = (has.options(), wanted.options());
    let keys: BTreeSet<&String> = has.keys().chain(wanted.keys()).collect();
    let shown = |key: &String| match has.get(key) {
        Some(value) if key != "o" => format!("{key}={value}"),
        Some(_) => format!("another value of the option {key}"),
        None => format!("no option {key}"),
    };
    let others: Vec<String> = keys.into_iter().filter(|key| has.get(*key) != wanted.get(*key)).map(shown).collect();
    format!("it has {}", others.join(" and "))
}
