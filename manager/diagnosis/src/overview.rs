//! A summary of the cluster, as far as the caller may see it.

use shoal_common::{
    NetworkId, NodeId, ServiceId,
    container::Wanted,
    finding::Code,
    node::Transport,
    policy::{ObservedFlow, Rule},
    service::Mode,
    task::Endpoint,
};
use shoal_control::{Reason, SlotState, completed_slots, explain, slot_states, wanted_slots};
use shoal_proto::pb;
use shoal_state::{Container, Network, Node, Object, Rights, Service, State, Task};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ClusterSnapshot,
    findings::findings,
    floating,
    policy::{Learned, drops},
    show::{count, host_name, network_names},
};

/// How many tasks, and how many working paths, are listed. Nobody can read a map with more.
const MAX_ROWS: usize = 2000;
/// How many findings, failed paths and missing rules are listed.
const MAX_FAULTS: usize = 1000;
/// Counts of addresses are capped here, because JavaScript's integers are exact only up to 2^53.
const MAX_ADDRESSES: u64 = 1 << 53;

pub fn of_cluster(it: &ClusterSnapshot, rights: Rights<'_>) -> pb::Overview {
    let mut findings = findings(it, rights);
    let all_findings = count(findings.len());
    findings.truncate(MAX_FAULTS);
    pb::Overview { findings, all_findings, ..without_findings(it, rights) }
}

/// Lists only the containers and tasks of one node, including those that have ended.
pub fn of_node(it: &ClusterSnapshot, rights: Rights<'_>, node: NodeId) -> pb::Overview {
    let state = &*it.state;
    let containers = state.containers_of_node(node).filter(|it| sees(rights, it)).map(|it| container(state, it));
    let tasks = task_rows(it, state.tasks_of_node(node).filter(|task| rights.sees(*task)).collect());
    pb::Overview { tasks: containers.chain(tasks).take(MAX_ROWS).collect(), ..Default::default() }
}

/// Lists only the tasks of one service, including those that have ended.
pub fn of_service(it: &ClusterSnapshot, service: ServiceId) -> pb::Overview {
    let tasks = task_rows(it, it.state.tasks_of_service(service).collect());
    pb::Overview { tasks: tasks.take(MAX_ROWS).collect(), ..Default::default() }
}

/// Each row also says why its task stays, or why its slot is empty.
fn task_rows(it: &ClusterSnapshot, mut tasks: Vec<&Task>) -> impl Iterator<Item = pb::TaskSummary> {
    let state = &*it.state;
    let services: BTreeSet<ServiceId> = tasks.iter().map(|task| task.service).collect();
    let services = services.iter().filter_map(|id| state.services.get(id));
    let reasons: BTreeMap<_, _> = services.flat_map(|service| explain(service, state, it.now)).collect();
    tasks.sort_by_key(|task| (!task.is_live(), &task.service_name, task.slot, std::cmp::Reverse(task.id)));
    tasks.into_iter().map(move |one| {
        let row = task(state, one);
        let Some(Reason { text, .. }) = reasons.get(&one.id) else { return row };
        let is_news = !row.message.is_empty() && state.silent_node(one).is_none();
        pb::TaskSummary { message: if is_news { format!("{}; {text}", row.message) } else { text.clone() }, ..row }
    })
}

fn sees(rights: Rights<'_>, container: &Container) -> bool {
    rights.sees(Object::Named(container.spec.name.as_str()))
}

/// How many paths have passed their probe, and how many have failed.
type Tally = [u32; 2];

pub fn without_findings(it: &ClusterSnapshot, rights: Rights<'_>) -> pb::Overview {
    let state = &*it.state;
    let shared =
        state.networks.values().filter(|it| it.spec.driver.node().is_none() && rights.knows_of(Object::Network(it)));
    let mut networks: BTreeMap<NetworkId, (&Network, Tally)> = shared.map(|it| (it.id, (it, [0, 0]))).collect();
    let (mut hosts, mut paths) = (Vec::new(), [Vec::new(), Vec::new()]);
    let newest: BTreeMap<&str, NodeId> = state.nodes.values().map(|it| (&*it.description.hostname, it.id)).collect();
    for node in state.nodes.values() {
        let mut own = [0, 0];
        for path in it
            .health_report(node.id)
            .into_iter()
            .flat_map(|report| &report.paths)
            .filter(|path| it.is_up(NodeId(path.peer)))
        {
            let Some((network, tally)) = networks.get_mut(&NetworkId(path.network)) else { continue };
            // The probe of a path that loses some packets has passed. The path is listed with the faulty ones.
            let is_faulty = !path.code.is_empty();
            let kind = usize::from(is_faulty && path.code != Code::PathLossy.as_str());
            (own[kind], tally[kind]) = (own[kind] + 1, tally[kind] + 1);
            paths[usize::from(is_faulty)].push((*network, node, path));
        }
        let mut row = host(it, node, own);
        // The web page finds a host's tasks by its hostname. If a host has joined again, its former node is shown by
        // its id instead.
        if newest.get(&*row.name) != Some(&node.id) && !it.is_up(node.id) {
            row.name.clone_from(&row.id);
        }
        hosts.push(row);
    }
    let [passed, failed] = paths;
    let passed = if passed.len() <= MAX_ROWS { passed } else { Vec::new() };
    let paths = failed.into_iter().take(MAX_FAULTS).chain(passed).map(|(network, node, path)| pb::PathSummary {
        network: network.name().to_string(),
        from: node.description.hostname.clone(),
        to: host_name(state, Some(NodeId(path.peer))),
        code: path.code.clone(),
        loss_permille: path.loss_permille,
        delay_micros: path.delay_micros,
    });
    let stacks =
        state.stacks.iter().flat_map(|(name, stack)| stack.services.iter().map(move |id| (*id, name.as_str())));
    let stacks: BTreeMap<ServiceId, &str> = stacks.collect();
    let services: Vec<&Service> = state.services.values().filter(|service| rights.sees(*service)).collect();
    let tasks = services.iter().flat_map(|service| state.tasks_of_service(service.id));
    let tasks: Vec<&Task> = tasks.filter(|task| !task.status.state.is_terminal()).collect();
    let containers: Vec<_> =
        state.containers.values().filter(|it| it.wanted == Wanted::Running && sees(rights, it)).collect();
    let all_tasks = tasks.len() + containers.len();
    let rows = tasks.into_iter().map(|it| task(state, it)).chain(containers.into_iter().map(|it| container(state, it)));
    let mut dropped = drops::by_network(it, rights);
    let network = |(it, tally): (&Network, Tally)| {
        let dropped = dropped.remove(&it.id).into_iter().flatten().take(MAX_FAULTS).map(|it| it.connections).collect();
        pb::NetworkSummary { dropped, ..network(state, rights, it, tally) }
    };
    let transport = match state.transport() {
        Some(Transport::WireGuard) => "encrypted",
        Some(Transport::Vxlan) => "plain",
        None => "waiting",
    };
    pb::Overview {
        hosts,
        transport: transport.to_owned(),
        paths: paths.collect(),
        networks: networks.into_values().map(network).collect(),
        addresses: floating::addresses(state, rights),
        routes: crate::routes::summaries(state, rights),
        without_backup: crate::snapshots::without_backup(state, rights),
        snapshots: crate::snapshots::summaries(state, rights),
        tasks: if all_tasks <= MAX_ROWS { rows.collect() } else { Vec::new() },
        all_tasks: count(all_tasks),
        services: services.iter().map(|it| service(state, it, stacks.get(&it.id).unwrap_or(&""))).collect(),
        ..brief(it)
    }
}

/// Only says which cluster this is, and how current the answer.
pub fn brief(it: &ClusterSnapshot) -> pb::Overview {
    pb::Overview {
        cluster: it.state.cluster_id().to_owned(),
        index: it.state.applied.0,
        time_ms: it.now.0,
        has_quorum: it.has_quorum,
        ..Default::default()
    }
}

fn lower(word: impl ToString) -> String {
    word.to_string().to_lowercase()
}

fn host(it: &ClusterSnapshot, node: &Node, [paths_passed, paths_failed]: Tally) -> pb::HostSummary {
    let leads = it.has_quorum && it.leader == Some(node.id);
    pb::HostSummary {
        id: node.id.to_string(),
        name: node.description.hostname.clone(),
        address: node.description.vtep.to_string(),
        role: if leads { "leader".to_owned() } else { lower(node.role) },
        state: lower(node.liveness),
        availability: lower(node.availability),
        tasks: count(it.state.tasks_of_node(node.id).filter(|task| !task.status.state.is_terminal()).count()),
        load: it.health_report(node.id).and_then(|report| report.load),
        paths_passed,
        paths_failed,
    }
}

fn missing_rule(flow: &ObservedFlow) -> pb::MissingRule {
    let (allow_from, allow_to) = match &flow.rule {
        Rule::From(rule) => (rule.to_string(), String::new()),
        Rule::To(rule) => (String::new(), rule.to_string()),
    };
    pb::MissingRule { service: flow.service.to_string(), allow_from, allow_to }
}

fn network(
    state: &State,
    rights: Rights<'_>,
    network: &Network,
    [paths_passed, paths_failed]: Tally,
) -> pb::NetworkSummary {
    let free = network.pools.first().map_or(0, |pool| u64::try_from(pool.free()).unwrap_or(u64::MAX));
    pb::NetworkSummary {
        name: network.name().to_string(),
        driver: network.spec.driver.to_string(),
        subnets: network.subnets().map(|subnet| subnet.net.to_string()).collect(),
        encrypted: state.encrypts(network),
        internal: network.spec.internal,
        used_addresses: network.pools.first().map_or(0, |pool| pool.used_in_range()),
        free_addresses: free.min(MAX_ADDRESSES),
        policy: network.vni.map(|_| state.policy_of(network.id).to_string()).unwrap_or_default(),
        missing: Learned::on(state, rights, network).missing().take(MAX_FAULTS).map(missing_rule).collect(),
        dropped: Vec::new(),
        paths_passed,
        paths_failed,
    }
}

fn service(state: &State, service: &Service, stack: &str) -> pb::ServiceSummary {
    let mode = match service.spec.mode {
        _ if service.spec.job.is_some() => "job",
        Mode::Replicated { .. } => "replicated",
        Mode::Global => "global",
    };
    let serving = || state.tasks_of_service(service.id).filter(|task| task.is_serving());
    // After a failed update, no task may have the image of the spec.
    let newest = serving().max_by_key(|task| task.spec_version);
    pb::ServiceSummary {
        name: service.spec.name.to_string(),
        stack: stack.to_owned(),
        image: newest.map_or(&service.spec.container.image, |task| &task.spec.container.image).clone(),
        mode: mode.to_owned(),
        running: count(serving().count()),
        wanted: wanted_slots(state, service),
        completed: completed(state, service),
        networks: once_each(network_names(state, service.specs().flat_map(|it| &it.networks).map(|it| it.network))),
        ports: once_each(service.all_ingress().map(ToString::to_string).collect()),
        update: service.update.as_ref().map(|update| update.state.to_string()).unwrap_or_default(),
        allow_from: service.spec.allowed.from.iter().map(ToString::to_string).collect(),
        allow_to: service.spec.allowed.to.iter().map(ToString::to_string).collect(),
        resolve_early: service.spec.resolve_early,
    }
}

/// A service that is no job can complete too, as a migration does that is not restarted.
fn completed(state: &State, service: &Service) -> u32 {
    if service.spec.job.is_some() || service.has_completed_before() {
        return completed_slots(state, service);
    }
    count(slot_states(service, state, &BTreeMap::new()).into_values().filter(|it| *it == SlotState::Completed).count())
}

/// Keeps the first of equal items.
fn once_each(mut items: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(item.clone()));
    items
}

fn placed(state: &State, node: Option<NodeId>, endpoints: &[Endpoint]) -> pb::TaskSummary {
    pb::TaskSummary {
        host: host_name(state, node),
        addresses: endpoints.iter().flat_map(Endpoint::addresses).map(|ip| ip.to_string()).collect(),
        networks: network_names(state, endpoints.iter().map(|endpoint| endpoint.network)),
        ..Default::default()
    }
}

fn task(state: &State, task: &Task) -> pb::TaskSummary {
    let (shown, message, since) = match state.silent_node(task) {
        Some(node) => {
            let (host, last) = (&node.description.hostname, lower(task.status.state));
            ("unknown".to_owned(), format!("{host} is silent; the task was {last}"), node.liveness_since)
        }
        None => (lower(task.status.state), task.status.message.clone(), task.status.since),
    };
    pb::TaskSummary {
        id: task.id.to_string(),
        name: task.name(),
        service: task.service_name.to_string(),
        state: shown,
        message,
        since_ms: since.0,
        ..placed(state, task.node, &task.endpoints)
    }
}

fn container(state: &State, container: &Container) -> pb::TaskSummary {
    pb::TaskSummary {
        id: container.id.to_string(),
        name: container.spec.name.to_string(),
        state: lower(container.status.phase),
        message: container.status.message.clone(),
        since_ms: container.status.since.0,
        ..placed(state, Some(container.node), &container.endpoints)
    }
}
