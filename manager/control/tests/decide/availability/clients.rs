//! **Law F.** The operator has stopped, and the faults stay. If some host could serve a slot, then within
//! [`BOUND_SECONDS`] a process of that slot runs and gets clients. [`is_excepted`] has the exceptions.

use std::collections::BTreeSet;

use shoal_common::{
    data::SlotName,
    node::Availability,
    service::{Mode, ReplaceAfter, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use shoal_control::meets_constraints;
use shoal_state::{Service, State, Task};

use super::{
    World,
    host::{Host, Phase},
};

/// Time for a slot to try each of five hosts, with the longest restart delay.
pub(super) const BOUND_SECONDS: u64 = 600;

pub(super) fn are_answered(world: &World) -> Result<(), String> {
    let (state, hosts, clock) = (&world.lab.state, &world.hosts[..], world.clock);
    if world.is_dependency_away() {
        return Err("no host could serve yet".to_owned());
    }
    // A broken path has two ends, so it takes two hosts with whole paths to tell which is at fault.
    let witnesses = hosts.iter().filter(|it| it.has_data_path && it.is_connected() && world.is_on_overlay(it)).count();
    let is_cut_off = |host: &Host| !host.has_data_path && witnesses >= 2;
    for service in state.services.values().filter(|service| service.spec.job.is_none()) {
        let is_reached = |host: &&Host| service.spec.networks.is_empty() || !is_cut_off(host);
        let works = hosts.iter().filter(is_reached).flat_map(|host| host.processes.values());
        let works =
            works.filter(|it| it.phase == Phase::Running && it.runs(clock) && !it.is_doomed && it.is_healthy(false));
        let tasks = works.filter_map(|process| state.tasks.get(&process.task.id));
        let answered =
            BTreeSet::from_iter(tasks.filter(|it| it.service == service.id && it.gets_traffic()).map(|it| it.slot));
        let slots: BTreeSet<Slot> = match service.spec.mode {
            Mode::Replicated { replicas } if answered.len() >= replicas as usize => continue,
            Mode::Replicated { .. } => state.tasks_of_service(service.id).map(|task| task.slot).collect(),
            Mode::Global => state.nodes.keys().copied().map(Slot::Node).collect(),
        };
        for slot in slots.difference(&answered).copied() {
            let spec = service.spec_at(state.good_version(service, slot)).unwrap_or(&service.spec);
            let tasks = Vec::from_iter(state.tasks_of_service(service.id).filter(|task| task.slot == slot));
            let host = hosts.iter().find(|host| could_serve(host, (service, spec), slot, &tasks, state));
            if let Some(host) = host.filter(|_| !is_excepted(spec, &tasks, state, hosts)) {
                let (name, tasks) =
                    (&spec.name, Vec::from_iter(tasks.iter().map(|it| (it.id, it.node, it.desired, &it.status))));
                return Err(format!(
                    "law F: {name}.{slot} does not answer, although host {} could: {tasks:?}",
                    host.number
                ));
            }
        }
    }
    Ok(())
}

fn is_excepted(spec: &ServiceSpec, tasks: &[&Task], state: &State, hosts: &[Host]) -> bool {
    let is_hung = |task: &Task| hosts.iter().any(|host| host.is_hung && host.node == task.node && host.node.is_some());
    let is_silent = |task: &Task| state.silent_node(task).is_some();
    let waits = state.services.named(spec.name.as_str()).and_then(|service| service.spec.placement.replace_after);
    let has_data = !spec.container.mounts.is_empty();
    let of_name = state.tasks.values().filter(|task| task.service_name == spec.name && task.is_stopping());
    let mut open = tasks.iter().copied().chain(of_name.map(AsRef::as_ref)).filter(|it| !it.status.state.is_terminal());
    // No version of the slot has worked.
    !spec.container.image.starts_with("good")
        || open.any(|task| {
            // The user has asked to wait for the host.
            (waits == Some(ReplaceAfter::Never) && is_silent(task))
                || (waits.is_some() && is_hung(task))
                // The task may still write, or its data may be given up in error.
                || (has_data && (is_hung(task) || (is_silent(task) && (task.frozen_after().is_none() || state.are_most_silent()))))
        })
}

/// `spec` is the slot's last good version.
fn could_serve(
    host: &Host,
    (service, spec): (&Service, &ServiceSpec),
    slot: Slot,
    tasks: &[&Task],
    state: &State,
) -> bool {
    let Some(node) = host.node.and_then(|node| state.nodes.get(&node)) else { return false };
    let last = tasks.iter().rfind(|task| task.node.is_some());
    // A paused host restarts a task, but replaces none that is still starting.
    let has_failed = |task: &Task| task.desired == DesiredState::Running && task.status.state > TaskState::Running;
    let restarts = last.is_some_and(|task| task.node == host.node && has_failed(task));
    let present = state.tasks_of_node(node.id).filter(|task| !task.status.state.is_terminal());
    let reserved: u64 = present.map(|task| task.spec.resources.reservations.memory_bytes).sum();
    let mut data = state.data_of(SlotName { service: spec.name.clone(), slot }, spec).peekable();
    let has_its_data = match data.peek() {
        Some(_) => data.all(|data| data.node == node.id && state.is_present(data) && data.lease.is_none()),
        None => matches!(spec.name.as_str(), "web" | "global" | "shared"),
    };
    let is_its_slot = match slot {
        Slot::Replica(_) => true,
        Slot::Node(named) => named == node.id && meets_constraints(node, &service.spec.placement),
    };
    host.is_connected()
        && !host.is_bad
        && !host.is_hung
        && (host.has_data_path || spec.networks.is_empty())
        && (host.has_registry || host.images.contains(&spec.container.image))
        && (node.availability == Availability::Active || (node.availability == Availability::Pause && restarts))
        && meets_constraints(node, &spec.placement)
        // One more reservation may be kept for a slot with data.
        && reserved + 2 * spec.resources.reservations.memory_bytes <= node.description.capacity.memory_bytes
        && has_its_data
        && is_its_slot
}
