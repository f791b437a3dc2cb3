//! Leads clients to the tasks that can answer them, where a host knows more than the rows of its assignment say. It makes no
//! difference here whether a manager answers.
//!
//! A service never loses its last backend in this way: the host that judges may be the one that is cut off.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Assignment, EndpointAssignment, Endpoints, IngressAssignment, TaskAssignment};
use crate::{LogIndex, NetworkId, NodeId, ServiceId, WorkloadId, task::TaskState};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServingTask {
    pub version: LogIndex,
    /// The values of [`TaskAssignment::route_ports`].
    pub route_ports: BTreeSet<u16>,
    /// Whether the log has never seen the task's version serve in its slot.
    pub is_unproven: bool,
}

/// The tasks that serve on one host. It has only the services for which that host's assignment says something else.
pub type Serving = BTreeMap<ServiceId, BTreeMap<WorkloadId, ServingTask>>;

/// What a host has found out by itself, or from other hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The endpoints that answer no probe.
    pub silent: BTreeSet<(NetworkId, WorkloadId)>,
    /// The hosts on which the published ports or the routes of a service answer no probe.
    pub dark: BTreeSet<(ServiceId, NodeId)>,
    /// What each host says about its own tasks, this one included.
    pub serving: BTreeMap<NodeId, Serving>,
}

impl Observed {
    /// `None` if the assignment is right, as far as this host knows.
    fn serving_on(&self, node: NodeId, service: ServiceId) -> Option<&BTreeMap<WorkloadId, ServingTask>> {
        self.serving.get(&node)?.get(&service)
    }
}

/// What speaks against a backend that may answer. Clients go only to those of a service's backends that have the lowest rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The managers hold that the path to its host is broken.
    is_apart: bool,
    is_unproven: bool,
}

/// Compares the host's own tasks with its assignment. `works` says whether the task's present process passes its checks.
pub fn serving(assignment: &Assignment, works: impl Fn(WorkloadId) -> bool) -> Serving {
    let serves = |id: &WorkloadId, task: &TaskAssignment| task.should_run() && works(*id);
    let differs = |(id, task): &(&WorkloadId, &Arc<TaskAssignment>)| serves(id, task) != task.gets_traffic();
    let mut all = Serving::from_iter(assignment.tasks.iter().filter(differs).map(|it| (it.1.service, BTreeMap::new())));
    for (id, task) in assignment.tasks.iter().filter(|(id, task)| serves(id, task)) {
        if let Some(tasks) = all.get_mut(&task.service) {
            let route_ports = task.route_ports.values().copied().collect();
            let is_unproven = task.stage() < TaskState::Running && !task.is_restart;
            tasks.insert(*id, ServingTask { version: task.spec_version, route_ports, is_unproven });
        }
    }
    all
}

/// Corrects where names, VIPs, published ports and routes lead: by what was observed, and by the hosts that the managers
/// know to be cut off. An assignment that needs no correction is not copied.
pub fn correct(assignment: &mut Arc<Assignment>, observed: &Observed) {
    let Some(own) = assignment.node.as_ref() else { return };
    if own.cut_off.is_empty() && *observed == Observed::default() {
        return;
    }
    let is_apart = |node: NodeId| node != own.id && (own.cut_off.contains(&node) || own.cut_off.contains(&own.id));
    let endpoints = assignment.endpoints.iter().filter_map(|(network, rows)| {
        let is_overlay = assignment.networks.get(network).is_some_and(|it| it.kind.transport().is_some());
        Some((*network, of_network(*network, rows, observed, &|node| is_overlay && is_apart(node))?))
    });
    let ingress = assignment.ingress.iter();
    let ingress =
        ingress.filter_map(|(service, row)| Some((*service, of_ingress(*service, row, observed, &is_apart)?)));
    let (endpoints, ingress) = (Vec::from_iter(endpoints), Vec::from_iter(ingress));
    if !endpoints.is_empty() || !ingress.is_empty() {
        let assignment = Arc::make_mut(assignment);
        assignment.endpoints.extend(endpoints);
        assignment.ingress.extend(ingress);
    }
}

/// The corrected rows of a network, or `None` if they are right.
fn of_network(
    network: NetworkId,
    rows: &Endpoints,
    observed: &Observed,
    is_apart: &dyn Fn(NodeId) -> bool,
) -> Option<Endpoints> {
    let rank = |id: &WorkloadId, row: &EndpointAssignment| {
        let is_unproven = match observed.serving_on(row.node, row.service?) {
            Some(tasks) => tasks.get(id)?.is_unproven && !row.serving,
            None => row.serving.then_some(false)?,
        };
        (!observed.silent.contains(&(network, *id))).then(|| Rank { is_apart: is_apart(row.node), is_unproven })
    };
    let mut best = BTreeMap::new();
    for (service, rank) in rows.iter().filter_map(|(id, row)| row.service.zip(rank(id, row))) {
        best.entry(service).and_modify(|best: &mut Rank| *best = rank.min(*best)).or_insert(rank);
    }
    let wrong = rows.iter().filter(|(id, row)| {
        row.service
            .and_then(|service| best.get(&service))
            .is_some_and(|best| (rank(id, row) == Some(*best)) != row.serving)
    });
    let mut corrected = None;
    for (id, row) in wrong {
        let row =
            EndpointAssignment { serving: !row.serving, keeps_name: row.serving, ..EndpointAssignment::clone(row) };
        corrected.get_or_insert_with(|| rows.clone()).insert(*id, Arc::new(row));
    }
    corrected
}

/// The corrected ports and routes of a service, or `None` if they are right.
fn of_ingress(
    service: ServiceId,
    row: &IngressAssignment,
    observed: &Observed,
    is_apart: &dyn Fn(NodeId) -> bool,
) -> Option<Arc<IngressAssignment>> {
    let rank = |node: NodeId, is_unproven: bool| {
        (!observed.dark.contains(&(service, node))).then(|| Rank { is_apart: is_apart(node), is_unproven })
    };
    let ranks = row.hosts.iter().filter_map(|(node, host)| match observed.serving_on(*node, service) {
        Some(tasks) => tasks.values().filter_map(|task| rank(*node, task.is_unproven)).min(),
        None => rank(*node, false).filter(|_| host.tasks > 0),
    });
    let best = Some(ranks.min()?);
    // The tasks that get clients on each host for which the row may be wrong.
    let chosen = BTreeMap::from_iter(row.hosts.keys().filter_map(|node| match observed.serving_on(*node, service) {
        Some(tasks) => Some((*node, Vec::from_iter(tasks.values().filter(|it| rank(*node, it.is_unproven) == best)))),
        None => (rank(*node, false) != best).then(|| (*node, Vec::new())),
    }));
    if chosen.is_empty() {
        return None;
    }
    let (mut corrected, count) = (row.clone(), |tasks: usize| u32::try_from(tasks).unwrap_or(u32::MAX));
    for (node, host) in &mut corrected.hosts {
        let Some(tasks) = chosen.get(node) else { continue };
        host.tasks = count(tasks.len());
        for (version, former) in &mut corrected.former {
            former.tasks.insert(*node, count(tasks.iter().filter(|task| task.version == *version).count()));
        }
    }
    for backend in corrected.routes.iter_mut().flat_map(|it| &mut it.routes).flat_map(|(_, backends)| backends) {
        if let Some(tasks) = chosen.get(&backend.node) {
            backend.serves = tasks.iter().any(|task| task.route_ports.contains(&backend.port));
        }
    }
    (corrected != *row).then(|| Arc::new(corrected))
}

/// Call this after [`correct`]. It gives this host's tasks the states by which its published ports choose among them.
pub fn correct_own_tasks(assignment: &mut Arc<Assignment>, observed: &Observed) {
    let Some(own) = assignment.node.as_ref().map(|node| node.id) else { return };
    let chosen = |(service, tasks): (&ServiceId, &BTreeMap<WorkloadId, ServingTask>)| {
        let count = assignment.ingress.get(service)?.hosts.get(&own)?.tasks as usize;
        let chosen = tasks.iter().filter(|(_, task)| tasks.len() == count || !task.is_unproven);
        let chosen = BTreeSet::from_iter(chosen.map(|(id, _)| *id));
        // The counts differ if the row has kept the service's last backends.
        (chosen.len() == count).then_some((*service, chosen))
    };
    let chosen = BTreeMap::from_iter(observed.serving.get(&own).into_iter().flatten().filter_map(chosen));
    let corrected = |(id, task): (&WorkloadId, &Arc<TaskAssignment>)| {
        let is_chosen = chosen.get(&task.service)?.contains(id);
        let known = if is_chosen { TaskState::Running } else { TaskState::Unhealthy };
        (is_chosen != task.gets_traffic())
            .then(|| (*id, Arc::new(TaskAssignment { known, may_recover: !is_chosen, ..TaskAssignment::clone(task) })))
    };
    let changed = Vec::from_iter(assignment.tasks.iter().filter_map(corrected));
    if !changed.is_empty() {
        Arc::make_mut(assignment).tasks.extend(changed);
    }
}
