//! Refuses changes that no host could meet, so that the running replicas could never be replaced. A host that is down or
//! drained counts, because it may return.

use shoal_common::{
    Invalid,
    service::{Mode, ServiceSpec},
    task::Slot,
};
use shoal_control::meets_constraints;
use shoal_state::{Data, Node, State, Task};

/// `before` is the current spec of the same service. Global services are exempt, because constraints that no host meets
/// are the usual way to turn one off.
pub(super) fn check(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    let (Some(before), Mode::Replicated { replicas: replicas @ 1.. }) = (before, spec.mode) else { return Ok(()) };
    let (constraints, needs) = (&spec.placement.constraints, spec.resources.reservations);
    let is_constrained_anew = *constraints != before.placement.constraints;
    let service = state
        .find_service(spec.name.as_str())
        .filter(|_| is_constrained_anew || needs != before.resources.reservations);
    let running: Vec<&Task> = service
        .into_iter()
        .flat_map(|service| state.tasks_of_service(service.id))
        .filter(|task| task.is_serving())
        .collect();
    if running.is_empty() {
        return Ok(());
    }
    let refused = |reason: String| {
        let all: Vec<String> = constraints.iter().map(ToString::to_string).collect();
        Err(Invalid::because("constraint", all.join(", "), format!("{reason}; or scale the service to 0 first")))
    };
    let meets = |node: &&Node| !node.left && meets_constraints(node, &spec.placement);
    let capacities = || state.nodes.values().filter(meets).map(|node| node.description.capacity);
    if capacities().next().is_none() {
        return refused("no host meets these constraints, so no new task could start; change them".to_owned());
    }
    if !capacities().any(|has| needs.memory_bytes <= has.memory_bytes && needs.nano_cpus <= has.nano_cpus) {
        let asked = format!("{} CPUs and {} MiB", needs.nano_cpus as f64 / 1e9, needs.memory_bytes >> 20);
        return Err(Invalid::because("reservations", asked, "no host that the service may use has that much"));
    }
    let stays = |task: &&&Task| is_constrained_anew && matches!(task.slot, Slot::Replica(n) if n <= replicas);
    for task in running.iter().filter(stays) {
        let is_cut_off = |data: &&Data| state.nodes.get(&data.node).is_some_and(|node| !meets(&node));
        let mut cut_off = state.data_of(task.slot_name(), spec).filter(is_cut_off);
        if let Some((volume, host)) = cut_off.find_map(|data| Some((data.storage.volume()?, &data.host))) {
            return refused(format!(
                "{host} has volume {volume} of {} and does not meet these constraints; move the volume first ('shoal \
                 volume move'), under constraints that both hosts meet",
                task.name()
            ));
        }
    }
    Ok(())
}
