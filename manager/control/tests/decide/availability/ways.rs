//! Where the clients of `web` end up, once each host's probes have gone round.
//!
//! The product corrects each assignment. The model supplies what a host would observe, and judges by its own processes and paths.

use shoal_common::{
    NodeId, ServiceId, TaskId,
    assignment::{
        Assignment,
        backends::{Observed, Serving, correct, correct_own_tasks, differences, serving},
    },
    task::{DesiredState, TaskState},
};
use std::{collections::BTreeMap, sync::Arc};

use super::{
    Planted, World,
    host::{Host, Phase},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Name,
    Port,
    Route,
}

impl World {
    /// Whether overlay packets pass between the two hosts.
    pub(super) fn has_path(&self, from: &Host, to: &Host) -> bool {
        from.number == to.number
            || (from.has_data_path && to.has_data_path && !self.broken_paths.contains(&[from.number, to.number]))
    }

    pub(super) fn host_of(&self, task: TaskId) -> Option<&Host> {
        self.hosts.iter().find(|host| host.processes.contains_key(&task))
    }

    /// Whether the task's process runs and is healthy.
    pub(super) fn works(&self, task: TaskId) -> bool {
        let process = self.host_of(task).map(|host| &host.processes[&task]);
        process.is_some_and(|it| {
            it.phase == Phase::Running && it.runs(self.clock) && it.is_healthy(self.is_dependency_away())
        })
    }

    /// Whether the task answers a client on this host.
    pub(super) fn answers(&self, client: &Host, task: TaskId) -> bool {
        self.is_up_for(client, task) && self.works(task)
    }

    /// Whether the task's kernel answers a probe of this host.
    pub(super) fn is_up_for(&self, client: &Host, task: TaskId) -> bool {
        let is_up = |host: &Host| !matches!(host.processes[&task].phase, Phase::Ended(_));
        self.host_of(task).is_some_and(|host| is_up(host) && self.has_path(client, host))
    }

    /// The tasks at the end of each way that the host offers. A port without a task behind it has none.
    pub(super) fn ways(&self, host: &Host) -> BTreeMap<Way, Vec<TaskId>> {
        let Some(own) = self.corrected(host) else { return BTreeMap::new() };
        let mut rows = own.ingress.iter().filter(|(_, row)| !row.ports.is_empty());
        let Some((web, row)) = rows.next_back() else { return BTreeMap::new() };
        let on = |node: NodeId| self.hosts.iter().find(|it| it.node == Some(node)).and_then(|it| self.corrected(it));
        // What is sent to a host without such a task ends nowhere, which stands for a task that does not exist.
        let or_nowhere = |tasks: Vec<TaskId>| if tasks.is_empty() { vec![TaskId(0)] } else { tasks };
        let mut by_port = here(&own, *web);
        if by_port.is_empty() {
            let others = row.hosts.iter().filter(|(node, it)| it.tasks > 0 && Some(**node) != host.node);
            by_port.extend(
                others.flat_map(|(node, _)| or_nowhere(on(*node).map(|it| here(&it, *web)).unwrap_or_default())),
            );
        }
        let backends = row.routes.iter().flat_map(|it| &it.routes).flat_map(|(_, backends)| backends);
        let by_route = backends.filter(|it| it.serves).flat_map(|backend| {
            let there = self.hosts.iter().filter(|it| it.node == Some(backend.node));
            let tasks = there.flat_map(|there| there.assigned.values().map(move |task| (there, task)));
            // The proxy passes over a backend that refuses its connection.
            let listens = |there: &Host, id| there.processes.get(id).is_some_and(|it| it.runs(self.clock));
            let tasks = tasks.filter(move |(there, task)| listens(there, &task.id) || !self.has_path(host, there));
            tasks.filter(|(_, task)| task.route_ports.values().any(|port| *port == backend.port)).map(|it| it.1.id)
        });
        let by_name = by_name(&own).into_iter().map(|id| self.at_address_of(id, &own));
        let by_name = self.has_client_on_overlay(host).then(|| (Way::Name, by_name.collect()));
        [(Way::Port, by_port), (Way::Route, by_route.collect())].into_iter().chain(by_name).collect()
    }

    /// The task that gets the packets for this row of the overlay. A successor on the same host may have its address.
    fn at_address_of(&self, id: TaskId, assignment: &Assignment) -> TaskId {
        let row = &assignment.endpoints[&self.overlay.network][&id];
        let mut there = self.hosts.iter().filter(|host| host.node == Some(row.node)).flat_map(|host| &host.assigned);
        let holder = there.find(|(_, task)| task.endpoints.iter().any(|it| it.v4 == row.endpoint.v4));
        holder.map_or(id, |(id, _)| *id)
    }

    pub(super) fn has_client_on_overlay(&self, host: &Host) -> bool {
        let mut assigned = host.processes.iter().filter(|(id, _)| host.assigned.contains_key(id));
        assigned.any(|(_, it)| it.task.service_name.as_str() == "web" && it.runs(self.clock))
    }

    /// The assignment that the host's kernel follows.
    fn corrected(&self, host: &Host) -> Option<Arc<Assignment>> {
        let mut assignment = Arc::new(host.assignment()?);
        let is_alone = self.is_alone(host);
        let mut observed = Observed { is_alone, ..Observed::default() };
        let is_blind = match self.planted {
            Some(Planted::HostsKeepDeadBackends) => is_alone,
            Some(Planted::HostsProbeOnlyAlone) => !is_alone,
            _ => !host.has_daemon,
        };
        if !is_blind {
            let rows = assignment.endpoints.get(&self.overlay.network).into_iter().flat_map(|rows| rows.keys());
            let is_up = |id| self.is_up_for(host, self.at_address_of(id, &assignment));
            let silent = rows.filter(|id| !assignment.tasks.contains_key(id) && !is_up(**id));
            let silent = silent.filter(|_| self.has_client_on_overlay(host));
            observed.silent = silent.map(|id| (self.overlay.network, *id)).collect();
            let is_reached =
                |node| self.hosts.iter().any(|it| it.node == Some(node) && it.has_power && self.has_path(host, it));
            for (service, row) in &assignment.ingress {
                let dark = row.hosts.iter().filter(|(node, _)| !is_reached(**node));
                observed.dark.extend(dark.map(|(node, _)| (*service, *node)));
            }
            let is_ignored = |other: &Host| self.has_fewer_reports && host.has_link && !other.is_connected();
            let others = self.hosts.iter().filter(|it| is_alone && it.number != host.number && !is_ignored(it));
            let others = others.filter_map(|it| it.node);
            let probes = self.planted != Some(Planted::HostsReportOnlyDifferences);
            observed.reached = others.filter(|node| probes && is_reached(*node)).collect();
            let is_asked = |other: &Host| other.has_power && other.has_daemon && !is_ignored(other);
            let tells = |other: &&Host| other.number == host.number || (is_alone && is_asked(other));
            let known = assignment.services.keys().map(|(_, id)| *id).chain(assignment.ingress.keys().copied());
            let none_serves = Serving::from_iter(known.map(|service| (service, BTreeMap::new())));
            let report = |other: &Host| {
                let assignment = other.assignment()?;
                let is_trusted = |id| {
                    self.planted != Some(Planted::HostsTrustOnlyTheLog)
                        || assignment.tasks[&id].stage() == TaskState::Running
                };
                let (works, is_whole) = (|id| self.works(id) && is_trusted(id), probes && is_alone);
                let whole = || none_serves.clone().into_iter().chain(serving(&assignment, works)).collect();
                Some((other.node?, if is_whole { whole() } else { differences(&assignment, works) }))
            };
            observed.serving = self.hosts.iter().filter(tells).filter_map(report).collect();
        }
        correct(&mut assignment, &observed);
        correct_own_tasks(&mut assignment, &observed);
        Some(assignment)
    }
}

/// The host's own tasks to which its published port leads.
fn here(assignment: &Assignment, service: ServiceId) -> Vec<TaskId> {
    let tasks = assignment.tasks.iter().filter(|(_, task)| task.service == service);
    let tasks = tasks.filter(|(_, task)| (task.desired, task.known) == (DesiredState::Running, TaskState::Running));
    tasks.map(|(id, _)| *id).collect()
}

/// The tasks to which the name and the VIP of `web` lead.
pub(super) fn by_name(assignment: &Assignment) -> Vec<TaskId> {
    let web = assignment.services.iter().find(|(_, it)| it.name.as_str() == "web" && !it.is_removed);
    let rows = web.and_then(|((network, _), _)| assignment.endpoints.get(network)).into_iter().flatten();
    rows.filter(|(_, row)| row.serving && row.service == web.map(|((_, id), _)| *id)).map(|(id, _)| *id).collect()
}
