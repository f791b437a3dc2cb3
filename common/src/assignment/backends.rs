//! Leads clients to the tasks that can answer them, where a host knows more than the rows of its assignment say.
//!
//! A service never loses its last backend in this way: the host that judges may be the one that is cut off.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Assignment, EndpointAssignment, IngressAssignment, NetworkKind, TaskAssignment};
use crate::{LogIndex, NetworkId, NodeId, ServiceId, WorkloadId, task::TaskState};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServingTask {
    pub version: LogIndex,
    /// The values of [`TaskAssignment::route_ports`].
    pub route_ports: BTreeSet<u16>,
}

/// The tasks that serve on one host. It has only the services for which that host's assignment says something else.
pub type Serving = BTreeMap<ServiceId, BTreeMap<WorkloadId, ServingTask>>;

/// What a host has found out while no manager answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The endpoints that answer no probe.
    pub silent: BTreeSet<(NetworkId, WorkloadId)>,
    /// The hosts on which the published ports of a service answer no probe.
    pub dark: BTreeSet<(ServiceId, NodeId)>,
    /// What each host says about its own tasks, this one included.
    pub serving: BTreeMap<NodeId, Serving>,
}

impl Observed {
    /// `None` if the assignment is right, as far as this host knows.
    pub fn serving_on(&self, node: NodeId, service: ServiceId) -> Option<&BTreeMap<WorkloadId, ServingTask>> {
        self.serving.get(&node)?.get(&service)
    }
}

/// Compares the host's own tasks with its assignment. `works` says whether a task that has once served could do so now.
pub fn serving(assignment: &Assignment, works: impl Fn(WorkloadId, &TaskAssignment) -> bool) -> Serving {
    let serves = |id: &WorkloadId, task: &TaskAssignment| task.should_serve() && works(*id, task);
    let differs = |(id, task): &(&WorkloadId, &Arc<TaskAssignment>)| serves(id, task) != task.gets_traffic();
    let mut all = Serving::from_iter(assignment.tasks.iter().filter(differs).map(|it| (it.1.service, BTreeMap::new())));
    for (id, task) in assignment.tasks.iter().filter(|(id, task)| serves(id, task)) {
        if let Some(tasks) = all.get_mut(&task.service) {
            let route_ports = task.route_ports.values().copied().collect();
            tasks.insert(*id, ServingTask { version: task.spec_version, route_ports });
        }
    }
    all
}

/// Corrects where names, VIPs, published ports and routes lead: by what was observed, and by the hosts that the managers
/// know to be cut off.
pub fn correct(assignment: &mut Arc<Assignment>, observed: &Observed) {
    let Some((own, cut_off)) = assignment.node.as_ref().map(|node| (node.id, node.cut_off.clone())) else { return };
    if cut_off.is_empty() && *observed == Observed::default() {
        return;
    }
    let is_apart = |node: NodeId| node != own && (cut_off.contains(&node) || cut_off.contains(&own));
    let Assignment { networks, endpoints, ingress, .. } = Arc::make_mut(assignment);
    for (network, rows) in endpoints {
        let is_overlay = networks.get(network).is_some_and(|it| matches!(it.kind, NetworkKind::Overlay { .. }));
        let answers = |id: &WorkloadId, row: &EndpointAssignment| {
            let reported = row.service.and_then(|service| observed.serving_on(row.node, service));
            reported.map_or(row.serving, |tasks| tasks.contains_key(id))
                && !observed.silent.contains(&(*network, *id))
                && !(is_overlay && is_apart(row.node))
        };
        let served =
            BTreeSet::from_iter(rows.iter().filter(|(id, row)| answers(id, row)).filter_map(|it| it.1.service));
        let wrong = rows.iter().filter(|(id, row)| {
            row.service.is_some_and(|service| served.contains(&service)) && answers(id, row) != row.serving
        });
        for (id, row) in Vec::from_iter(wrong.map(|(id, row)| (*id, EndpointAssignment::clone(row)))) {
            rows.insert(id, Arc::new(EndpointAssignment { serving: !row.serving, keeps_name: row.serving, ..row }));
        }
    }
    for (service, row) in ingress {
        let is_unreached = |node: NodeId| is_apart(node) || observed.dark.contains(&(*service, node));
        let nothing = BTreeMap::new();
        let tasks_on = |node| if is_unreached(node) { Some(&nothing) } else { observed.serving_on(node, *service) };
        if let Some(corrected) = with_tasks(row, tasks_on) {
            *row = Arc::new(corrected);
        }
    }
}

/// The row in which each host has the tasks that `tasks_on` names. `None` if it names none, or would leave no task.
fn with_tasks<'a>(
    row: &IngressAssignment,
    tasks_on: impl Fn(NodeId) -> Option<&'a BTreeMap<WorkloadId, ServingTask>>,
) -> Option<IngressAssignment> {
    row.hosts.keys().find_map(|node| tasks_on(*node))?;
    let (mut row, count) = (row.clone(), |tasks: usize| u32::try_from(tasks).unwrap_or(u32::MAX));
    for (node, host) in &mut row.hosts {
        let Some(tasks) = tasks_on(*node) else { continue };
        host.tasks = count(tasks.len());
        for (version, former) in &mut row.former {
            former.tasks.insert(*node, count(tasks.values().filter(|task| task.version == *version).count()));
        }
    }
    for backend in row.routes.iter_mut().flat_map(|it| &mut it.routes).flat_map(|(_, backends)| backends) {
        if let Some(tasks) = tasks_on(backend.node) {
            backend.serves = tasks.values().any(|task| task.route_ports.contains(&backend.port));
        }
    }
    row.hosts.values().any(|host| host.tasks > 0).then_some(row)
}

/// Call this after [`correct`]. It gives this host's tasks the states by which its published ports choose among them.
pub fn correct_own_tasks(assignment: &mut Arc<Assignment>, observed: &Observed) {
    let Some(own) = assignment.node.as_ref().map(|node| node.id) else { return };
    let is_corrected = |service: ServiceId, count: usize| {
        assignment
            .ingress
            .get(&service)
            .and_then(|row| row.hosts.get(&own))
            .is_some_and(|it| it.tasks as usize == count)
    };
    let corrected = |(id, task): (&WorkloadId, &Arc<TaskAssignment>)| {
        let tasks = observed.serving_on(own, task.service).filter(|tasks| is_corrected(task.service, tasks.len()))?;
        let known = if tasks.contains_key(id) { TaskState::Running } else { TaskState::Unhealthy };
        let may_recover = known == TaskState::Unhealthy;
        (task.should_serve() && task.known != known)
            .then(|| (*id, Arc::new(TaskAssignment { known, may_recover, ..TaskAssignment::clone(task) })))
    };
    let changed = Vec::from_iter(assignment.tasks.iter().filter_map(corrected));
    if !changed.is_empty() {
        Arc::make_mut(assignment).tasks.extend(changed);
    }
}
