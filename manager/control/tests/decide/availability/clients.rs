//! **Law F.** The operator has stopped, and the faults stay. If some host could serve a slot, then within
//! [`BOUND_SECONDS`] a process of that slot runs, and the newest assignment of each host that is heard leads clients to it: by name and
//! VIP, by published port and by route. None leads to a process that has ended. No host leads a client down a broken path while
//! it reaches a task that serves. A sound host has the floating address, and
//! runs the scheduled job. [`is_excepted`] has the exceptions.

use std::collections::BTreeSet;

use shoal_common::{
    NodeId, TaskId,
    assignment::{Assignment, LeaseTerm},
    data::SlotName,
    node::Availability,
    service::{Mode, ReplaceAfter, ServiceSpec},
    task::{DesiredState, Slot, TaskState},
};
use shoal_state::{Service, State, Task};

use super::{
    World,
    address::ADDRESS,
    facts,
    host::{Host, Phase},
    ways::by_name,
};

/// Time for a slot to try each of five hosts, with the longest restart delay.
pub(super) const BOUND_SECONDS: u64 = 600;

pub(super) fn are_answered(world: &World, since: u64) -> Result<(), String> {
    let (state, hosts, clock) = (&world.lab.state, &world.hosts[..], world.clock);
    if world.is_dependency_away() {
        return Err("no host could serve yet".to_owned());
    }
    hosts.iter().filter(|host| host.is_connected()).try_for_each(|host| avoids_broken_paths(world, host))?;
    // A broken path has two ends, so it takes two hosts with whole paths to tell from which one tasks and addresses should move.
    let is_whole = |host: &Host| host.has_data_path && !world.broken_paths.iter().any(|ends| ends[0] == host.number);
    let witnesses = hosts.iter().filter(|it| is_whole(it) && it.is_connected() && world.is_on_overlay(it)).count();
    let is_cut_off = |host: &Host| !host.has_data_path && witnesses >= 2;
    let is_sound = |host: &&Host| host.is_connected() && !is_cut_off(host) && host.node.is_some();
    let entries = Vec::from_iter(hosts.iter().filter(is_sound).filter_map(|host| Some((host, host.assignment()?))));
    let is_active = |host: &Host| host.node.is_some_and(|node| state.nodes[&node].availability == Availability::Active);
    let is_apart =
        |host: &Host| hosts.iter().any(|it| it.has_address && world.broken_paths.contains(&[host.number, it.number]));
    if entries.iter().any(|(host, _)| is_active(host) && !host.is_hung && host.has_data_path && !is_apart(host))
        && !entries.iter().any(|(host, _)| host.has_address && !host.is_hung)
        && (witnesses >= 2 || !hosts.iter().any(|host| host.has_address && !host.has_data_path))
    {
        return Err(format!("law F: no sound host has the floating address: {:?}", state.floating.get(&ADDRESS)));
    }
    if let Some(job) = state.services.named("cron").filter(|job| job.spec.container.image.starts_with("good")) {
        let could_run = |host: &&Host| {
            host.node.is_some_and(|node| could_serve(host, (job, &job.spec), Slot::Node(node), &[], state))
        };
        // Runs do not overlap, and the last one never ends.
        let hangs =
            state.tasks_of_service(job.id).any(|it| it.is_live() && it.spec.container.image.starts_with("hanging"));
        if let Some(host) = hosts.iter().filter(could_run).find(|host| !hangs && host.ran_job_at < Some(since)) {
            return Err(format!("law F: host {} does not run the scheduled job", host.number));
        }
    }
    for service in state.services.values().filter(|service| service.spec.job.is_none()) {
        let ways = Vec::from_iter(entries.iter().flat_map(|(host, assigned)| ways(world, service, host, assigned)));
        let has_ended = |id: &TaskId| !hosts.iter().any(|it| it.processes.get(id).is_some_and(|it| it.runs(clock)));
        // The managers cannot tell which of several silent hosts are alive.
        let is_known = |id: &TaskId| hosts.iter().any(|it| it.is_connected() && it.processes.contains_key(id));
        if let Some((way, _)) = ways.iter().find(|(_, to)| to.iter().any(has_ended) && to.iter().any(is_known)) {
            return Err(format!("law F: {way} leads to a task that has ended"));
        }
        let gets_clients = |task: &Task| match service.spec.networks.is_empty() {
            true => facts::is_running(task),
            false => ways.iter().all(|(_, to)| to.contains(&task.id)),
        };
        // A program may hang with its host's disk.
        let is_reached = |host: &&Host| !host.is_hung && (service.spec.networks.is_empty() || !is_cut_off(host));
        let works = hosts.iter().filter(is_reached).flat_map(|host| host.processes.values());
        let works =
            works.filter(|it| it.phase == Phase::Running && it.runs(clock) && !it.is_doomed && it.is_healthy(false));
        let tasks = works.filter_map(|process| state.tasks.get(&process.task.id));
        let answered =
            BTreeSet::from_iter(tasks.filter(|it| it.service == service.id && gets_clients(it)).map(|it| it.slot));
        let slots: BTreeSet<Slot> = match service.spec.mode {
            Mode::Replicated { replicas } if answered.len() >= replicas as usize => continue,
            Mode::Replicated { .. } => state.tasks_of_service(service.id).map(|task| task.slot).collect(),
            Mode::Global => state.nodes.keys().copied().map(Slot::Node).collect(),
        };
        for slot in slots.difference(&answered).copied() {
            let spec = facts::good_spec(service, slot, state);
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

fn avoids_broken_paths(world: &World, host: &Host) -> Result<(), String> {
    if world.hosts.iter().all(|other| world.has_path(host, other)) {
        return Ok(());
    }
    let is_web =
        |task: &&Task| task.service_name.as_str() == "web" && world.lab.state.services.contains_key(&task.service);
    let is_heard = |task: &&Task| world.host_of(task.id).is_some_and(|it| it.is_connected() && !it.is_hung);
    let tasks = world.lab.state.tasks.values().map(AsRef::as_ref).filter(is_web).filter(|task| facts::is_running(task));
    let Some(sound) = tasks.filter(is_heard).find(|task| world.answers(host, task.id)) else { return Ok(()) };
    let is_apart = |id: &TaskId| world.host_of(*id).is_some_and(|other| !world.has_path(host, other));
    match world.ways(host).into_iter().find(|(_, tasks)| tasks.iter().any(is_apart)) {
        Some((way, _)) => {
            Err(format!("law F: {way:?} on host {} takes a broken path, beside {}", host.number, sound.id))
        }
        None => Ok(()),
    }
}

/// The ways in which the managers tell a host to lead clients to a service, each with the tasks at its end.
fn ways(world: &World, service: &Service, host: &Host, assigned: &Assignment) -> Vec<(String, Vec<TaskId>)> {
    if service.spec.networks.is_empty() {
        return Vec::new();
    }
    // Ports and routes lead to a host, which passes the client on by its own assignment.
    let tasks_on = |node: NodeId, is_meant: &dyn Fn(&Task) -> bool| {
        let seen = world.hosts.iter().find(|it| it.node == Some(node)).map_or(&world.lab.state, Host::received);
        let tasks = seen.tasks_of_node(node).filter(|task| task.service == service.id && is_meant(task));
        Vec::from_iter(tasks.map(|task| task.id))
    };
    let ingress = assigned.ingress.get(&service.id);
    let hosts = ingress.into_iter().flat_map(|it| &it.hosts).filter(|(_, it)| it.tasks > 0);
    let by_port = hosts.flat_map(|(node, _)| tasks_on(*node, &facts::is_running)).collect();
    let routes = ingress.and_then(|it| it.routes.as_ref()).into_iter().flat_map(|it| &it.routes);
    let by_route = routes
        .flat_map(|(_, backends)| backends)
        .filter(|it| it.serves)
        .flat_map(|it| tasks_on(it.node, &|task| task.route_ports.values().any(|port| *port == it.port)))
        .collect();
    let named = assigned.networks.contains_key(&world.overlay.network).then(|| ("the name", by_name(assigned)));
    let all = [("the port", by_port), ("the route", by_route)].into_iter().chain(named);
    all.map(|(way, tasks)| (format!("{way} of {} on host {}", service.spec.name, host.number), tasks)).collect()
}

fn is_excepted(spec: &ServiceSpec, tasks: &[&Task], state: &State, hosts: &[Host]) -> bool {
    let is_hung = |task: &Task| hosts.iter().any(|host| host.is_hung && host.node == task.node && host.node.is_some());
    let is_silent = |task: &Task| facts::is_on_silent_host(task, state);
    let waits = state.services.named(spec.name.as_str()).and_then(|service| service.spec.placement.replace_after);
    let freezes = |task: &Task| task.lease.is_some() && task.lease_term == LeaseTerm::Enforced;
    let has_data = !spec.container.mounts.is_empty();
    let of_name = state.tasks.values().filter(|task| task.service_name == spec.name && task.is_stopping());
    let mut open = tasks.iter().copied().chain(of_name.map(AsRef::as_ref)).filter(|it| !it.status.state.is_terminal());
    // No version of the slot has worked, so there is nothing to start.
    !spec.container.image.starts_with("good")
        || open.any(|task| {
            // The user has said that the task must not run twice, and the host cannot confirm its end.
            (waits == Some(ReplaceAfter::Never) && is_silent(task))
                || (waits.is_some() && is_hung(task))
                // The task may still write: a hung disk completes its writes later, and only a lease stops a silent host. If most
                // hosts are silent, the managers may be those that are cut off, and would take the data from all that serves.
                || (has_data && (is_hung(task) || (is_silent(task) && (!freezes(task) || facts::are_most_silent_with(task, state)))))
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
    // A paused host restarts a task, but replaces none that is still starting or running: the user has said that it takes no new ones.
    let has_failed = |task: &Task| task.desired == DesiredState::Running && task.status.state > TaskState::Running;
    let is_running = |task: &&Task| facts::is_running(task) && facts::is_on_stalled_host(task, state);
    let restarts = last.is_some_and(|task| task.node == host.node && has_failed(task)) && !tasks.iter().any(is_running);
    let present = state.tasks_of_node(node.id).filter(|task| !task.status.state.is_terminal());
    let reserved: u64 = present.map(|task| task.spec.resources.reservations.memory_bytes).sum();
    let mut data = state.data_of(SlotName { service: spec.name.clone(), slot }, spec).peekable();
    let has_its_data = match data.peek() {
        Some(_) => data.all(|data| data.node == node.id && state.is_present(data) && data.lease.is_none()),
        None => matches!(spec.name.as_str(), "web" | "global" | "shared" | "cron"),
    };
    let is_its_slot = match slot {
        Slot::Replica(_) => true,
        Slot::Node(named) => named == node.id && facts::suits(node, &service.spec),
    };
    host.is_connected()
        && !host.is_bad
        && !host.is_hung
        && !host.is_full
        && (host.has_data_path || spec.networks.is_empty())
        && (host.has_registry || host.images.contains(&spec.container.image))
        && (node.availability == Availability::Active || (node.availability == Availability::Pause && restarts))
        && facts::suits(node, spec)
        // One more reservation may be kept for a slot with data.
        && reserved + 2 * spec.resources.reservations.memory_bytes <= node.description.capacity.memory_bytes
        && has_its_data
        && is_its_slot
}
