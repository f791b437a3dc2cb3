//! Leads clients to the tasks that can answer them, where a host knows more than the rows of its assignment say. It makes no
//! difference here whether a manager answers.
//!
//! A service never loses its last backend in this way: the host that judges may be the one that is cut off.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Assignment, EndpointAssignment, Endpoints, IngressAssignment, IngressHost, TaskAssignment};
use crate::{LogIndex, NetworkId, NodeId, ServiceId, WorkloadId, task::TaskState};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServingTask {
    pub version: LogIndex,
    /// The values of [`TaskAssignment::route_ports`].
    pub route_ports: BTreeSet<u16>,
    /// Whether the log has never seen the task's version serve in its slot.
    pub is_unproven: bool,
}

/// The tasks that serve on one host. For a service that it lacks, the assignment is right.
pub type Serving = BTreeMap<ServiceId, BTreeMap<WorkloadId, ServingTask>>;

/// What a host has found out by itself, or from other hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The endpoints that answer no probe.
    pub silent: BTreeSet<(NetworkId, WorkloadId)>,
    /// The hosts on which the published ports or the routes of a service answer no probe.
    pub dark: BTreeSet<(ServiceId, NodeId)>,
    /// The hosts that answer no probe at all.
    pub dead: BTreeSet<NodeId>,
    /// The hosts that have answered a probe while no manager answers.
    pub reached: BTreeSet<NodeId>,
    /// Whether no manager answers. The managers may then have taken the clients from a host that has returned since.
    pub is_alone: bool,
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
    /// The managers lead no clients to it, and its host has said nothing, but answers.
    is_unconfirmed: bool,
    /// The managers hold that the path to its host is broken.
    is_apart: bool,
    is_unproven: bool,
}

/// Like [`serving`], but only for the services about which the assignment says something else.
pub fn differences(assignment: &Assignment, works: impl Fn(WorkloadId) -> bool) -> Serving {
    of_services(assignment, &works, |task, serves| serves != task.gets_traffic())
}

/// The host's own tasks that serve. `works` says whether the task's present process passes its checks.
pub fn serving(assignment: &Assignment, works: impl Fn(WorkloadId) -> bool) -> Serving {
    of_services(assignment, &works, |_, _| true)
}

fn of_services(
    assignment: &Assignment,
    works: &dyn Fn(WorkloadId) -> bool,
    counts: fn(&TaskAssignment, bool) -> bool,
) -> Serving {
    let serves = |id: &WorkloadId, task: &TaskAssignment| task.should_run() && works(*id);
    let counted = assignment.tasks.iter().filter(|(id, task)| counts(task, serves(id, task)));
    let mut all = Serving::from_iter(counted.map(|(_, task)| (task.service, BTreeMap::new())));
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
    let has_silent = || assignment.ingress.values().any(|row| row.hosts.values().any(|host| host.is_silent));
    if own.cut_off.is_empty() && *observed == Observed::default() && !has_silent() {
        return;
    }
    let is_apart = |node: NodeId| node != own.id && (own.cut_off.contains(&node) || own.cut_off.contains(&own.id));
    let endpoints = assignment.endpoints.iter().filter_map(|(network, rows)| {
        let is_overlay = assignment.networks.get(network).is_some_and(|it| it.kind.transport().is_some());
        Some((*network, of_network(*network, rows, observed, &|node| is_overlay && is_apart(node))?))
    });
    let ingress = assignment.ingress.iter();
    let ingress = ingress.filter_map(|(service, row)| {
        let mut corrected = of_ingress(*service, row, observed, &is_apart);
        if !observed.is_alone {
            corrected = without_silent(corrected.as_ref().unwrap_or(&**row)).or(corrected);
        }
        Some((*service, Arc::new(corrected?)))
    });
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
    // An unconfirmed task may be unhealthy, so it only takes the place of backends that are gone.
    let with_backends = rows.values().filter(|row| row.serving).filter_map(|row| row.service);
    let with_backends = if observed.reached.is_empty() { BTreeSet::new() } else { with_backends.collect() };
    let rank = |id: &WorkloadId, row: &EndpointAssignment| {
        let (is_unconfirmed, is_unproven) = match observed.serving_on(row.node, row.service?) {
            Some(tasks) => (false, tasks.get(id)?.is_unproven && !row.serving),
            None if row.serving => (false, false),
            None if observed.reached.contains(&row.node) && with_backends.contains(&row.service?) => (true, false),
            None => return None,
        };
        let answers = !observed.silent.contains(&(network, *id)) && !observed.dead.contains(&row.node);
        answers.then(|| Rank { is_unconfirmed, is_apart: is_apart(row.node), is_unproven })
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
) -> Option<IngressAssignment> {
    let rank = |node: NodeId, is_unproven: bool| {
        let answers = !observed.dark.contains(&(service, node)) && !observed.dead.contains(&node);
        answers.then(|| Rank { is_unconfirmed: false, is_apart: is_apart(node), is_unproven })
    };
    let rank_by_row = |node: NodeId, host: &IngressHost| {
        let is_unconfirmed = host.is_silent && observed.reached.contains(&node);
        Some(Rank { is_unconfirmed, ..rank(node, false).filter(|_| host.tasks > 0 || is_unconfirmed)? })
    };
    let ranks = row.hosts.iter().filter_map(|(node, host)| match observed.serving_on(*node, service) {
        Some(tasks) => tasks.values().filter_map(|task| rank(*node, task.is_unproven)).min(),
        None => rank_by_row(*node, host),
    });
    let best = Some(ranks.min()?);
    // The tasks that get clients on each host for which the row may be wrong. `None`: those that the host has.
    let chosen = row.hosts.iter().filter_map(|(node, host)| match observed.serving_on(*node, service) {
        Some(tasks) => {
            Some((*node, Some(Vec::from_iter(tasks.values().filter(|it| rank(*node, it.is_unproven) == best)))))
        }
        None if rank_by_row(*node, host) != best => (host.tasks > 0).then(|| (*node, Some(Vec::new()))),
        None => host.is_silent.then_some((*node, None)),
    });
    let chosen = BTreeMap::from_iter(chosen);
    if chosen.is_empty() {
        return None;
    }
    let (mut corrected, count) = (row.clone(), |tasks: usize| u32::try_from(tasks).unwrap_or(u32::MAX));
    for (node, host) in &mut corrected.hosts {
        let Some(tasks) = chosen.get(node) else { continue };
        host.tasks = tasks.as_ref().map_or(1, |tasks| count(tasks.len()));
        for (version, former) in &mut corrected.former {
            former.tasks.insert(*node, count(tasks.iter().flatten().filter(|task| task.version == *version).count()));
        }
    }
    for backend in corrected.routes.iter_mut().flat_map(|it| &mut it.routes).flat_map(|(_, backends)| backends) {
        if let Some(tasks) = chosen.get(&backend.node) {
            backend.serves =
                tasks.as_ref().is_none_or(|it| it.iter().any(|task| task.route_ports.contains(&backend.port)));
        }
    }
    (corrected != *row).then_some(corrected)
}

/// The row without the silent hosts that get no clients, so that the connections to them end. `None` if it has none.
fn without_silent(row: &IngressAssignment) -> Option<IngressAssignment> {
    let is_unused = |host: &IngressHost| host.is_silent && host.tasks == 0;
    let mut rest = row.hosts.values().any(is_unused).then(|| row.clone())?;
    rest.hosts.retain(|_, host| !is_unused(host));
    for (_, backends) in rest.routes.iter_mut().flat_map(|it| &mut it.routes) {
        backends.retain(|backend| rest.hosts.contains_key(&backend.node));
    }
    Some(rest)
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
