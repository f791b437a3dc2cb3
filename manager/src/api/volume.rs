//! Specs whose tasks could not start because of their volumes.

use shoal_common::{
    Invalid, NodeId,
    task::Slot,
    service::{Backing, Mode, Mount, MountSource, ServiceSpec, VolumeName},
};
use shoal_state::{Data, State};
use std::collections::BTreeSet;

/// Refuses what would stop tasks that cannot be replaced. `before`: the present spec.
pub(super) fn check(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    check_options(state, spec, before)?;
    let is_placed_anew = before.is_some_and(|before| before.placement.constraints != spec.placement.constraints);
    if is_placed_anew { check_constraints(state, spec) } else { Ok(()) }
}

/// Refuses constraints that take a running replica away from its data.
fn check_constraints(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let Some(service) = state.find_service(spec.name.as_str()) else { return Ok(()) };
    let stays = |slot| matches!((slot, spec.mode), (Slot::Replica(n), Mode::Replicated { replicas }) if n <= replicas);
    for task in state.tasks_of_service(service.id).filter(|task| task.is_serving() && stays(task.slot)) {
        for Data { volume, node, host, .. } in state.data_of(task.slot_name(), spec) {
            if state.nodes.get(node).is_some_and(|node| !shoal_control::meets_constraints(node, &spec.placement)) {
                let expected = format!(
                    "constraints that {host} meets, which has volume {volume} of {}. To run it elsewhere, first use 'shoal \
                     volume move' under constraints that both hosts meet, or scale it to 0",
                    task.name()
                );
                let constraints: Vec<String> = spec.placement.constraints.iter().map(ToString::to_string).collect();
                return Err(Invalid::new("constraint", constraints.join(", "), expected));
            }
        }
    }
    Ok(())
}

/// Refuses a new mount whose volume exists with other options on a host that may get a task. That host would refuse to start
/// the task, after the old one has ended. `before`: the present spec, whose mounts are not checked again.
fn check_options(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    let old: Vec<&Mount> = before.into_iter().flat_map(ServiceSpec::mounts).collect();
    for mount in spec.mounts().filter(|mount| !old.contains(mount)) {
        let (MountSource::Volume(name), Some(wanted)) = (&mount.source, &mount.volume.backing) else { continue };
        for (id, volumes) in &state.volumes {
            let Some(reported) = volumes.get(name) else { continue };
            let node = state.nodes.get(id).filter(|node| shoal_control::meets_constraints(node, &spec.placement));
            let Some(host) = node.map(|node| &node.description.hostname) else { continue };
            // Hosts do not report `o`, which may hold a password. A task that runs with the volume shows it.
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
        Some(_) | None => format!("another {key}"),
    };
    let others: Vec<String> = keys.into_iter().filter(|key| has.get(*key) != wanted.get(*key)).map(shown).collect();
    format!("it has {}", others.join(" and "))
}
