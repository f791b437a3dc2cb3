//! Computes the assignment of one node, and updates it at a cost that depends on what has changed. Rows that many nodes
//! share are computed once, in `visible`.

use shoal_common::{
    Generation, Level, LogIndex, NetworkId, NodeId, WorkloadId,
    assignment::{
        Assignment, AssignmentDelta, ContainerAssignment, Endpoints, GuestAssignment, IngressNodes, NodeAssignment,
        TaskAssignment, Tunnels,
    },
    mesh::MeshConfig,
    service::Sidecar,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    assign::{
        container_assignment, for_templates, gateways, network_assignment, proxy, services, sidecar_assignment,
        task_assignment,
    },
    migration,
    state::{Container, Network, State, Task},
};

/// The assignment of one node. It shares its rows of endpoints with every other node on the same network.
#[derive(Debug, Clone)]
pub struct View {
    generation: Generation,
    /// Everything but the endpoints. Usually only those change, and then the next view shares this part.
    rest: Arc<Assignment>,
    endpoints: BTreeMap<NetworkId, Endpoints>,
    sources: Arc<Sources>,
}

/// The rows of the state from which the rows of a [`View`] were computed. The next view reuses those that did not
/// change: a host may have hundreds of containers, and usually only one of them changes.
#[derive(Debug, Clone, Default)]
struct Sources {
    level: Level,
    tasks: BTreeMap<WorkloadId, Arc<Task>>,
    containers: BTreeMap<WorkloadId, Arc<Container>>,
    /// The gateways of the host's default bridge. The row of every container contains them.
    gateways: Vec<IpAddr>,
}

impl View {
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// What has changed since `before`, apart from the endpoints.
    pub fn rest_changed(&self, before: &View) -> AssignmentDelta {
        let rows = match Arc::ptr_eq(&before.rest, &self.rest) {
            true => AssignmentDelta { node: self.rest.node.clone(), ..Default::default() },
            false => AssignmentDelta::between(&before.rest, &self.rest),
        };
        AssignmentDelta { from: before.generation, to: self.generation, ..rows }
    }

    /// The assignment without its generation and its endpoints.
    pub fn rest(&self) -> &Assignment {
        &self.rest
    }

    pub fn endpoints(&self) -> &BTreeMap<NetworkId, Endpoints> {
        &self.endpoints
    }

    pub fn networks(&self) -> impl Iterator<Item = NetworkId> {
        self.endpoints.keys().copied()
    }

    /// The same assignment with another generation.
    #[must_use]
    pub fn at(self, generation: Generation) -> Self {
        Self { generation, ..self }
    }

    /// The row that was computed from this task.
    fn task_of(&self, source: &Arc<Task>) -> Option<&Arc<TaskAssignment>> {
        let same = self.sources.tasks.get(&source.id).is_some_and(|old| Arc::ptr_eq(old, source));
        self.rest.tasks.get(&source.id).filter(|_| same)
    }

    /// The row that was computed from this container. A row with links also depends on the linked containers.
    fn container_of(&self, source: &Arc<Container>) -> Option<&Arc<ContainerAssignment>> {
        let same = self.sources.containers.get(&source.id).is_some_and(|old| Arc::ptr_eq(old, source));
        self.rest.containers.get(&source.id).filter(|_| same && source.spec.links.is_empty())
    }

    pub fn whole(&self) -> Assignment {
        let endpoints = self.endpoints.iter().filter(|(_, rows)| !rows.is_empty());
        let endpoints = endpoints.map(|(network, rows)| (*network, rows.clone())).collect();
        Assignment { generation: self.generation, endpoints, ..self.rest().clone() }
    }

    /// The networks whose endpoints have changed since `before`, each with its old and new endpoints.
    pub fn networks_changed(&self, before: &View) -> Vec<(NetworkId, Endpoints, Endpoints)> {
        let all: BTreeSet<NetworkId> = before.networks().chain(self.networks()).collect();
        let of = |view: &View, network| view.endpoints.get(&network).cloned().unwrap_or_default();
        let rows = all.into_iter().map(|network| (network, of(before, network), of(self, network)));
        rows.filter(|(_, old, new)| !old.ptr_eq(new)).collect()
    }
}

/// The assignment of a node, or `None` if the node is not in the cluster.
pub fn assignment(state: &State, node: NodeId) -> Option<Assignment> {
    Some(view(state, node)?.whole())
}

/// Like [`assignment`], but shares the endpoints. `None` if the node is not in the cluster.
pub fn view(state: &State, node: NodeId) -> Option<View> {
    project(state, node, None)
}

fn project(state: &State, node: NodeId, before: Option<&View>) -> Option<View> {
    let cluster = state.cluster.as_ref()?;
    let of = state.nodes.get(&node)?;
    let visible = state.visible();
    let before = before.filter(|view| view.sources.level == state.level);
    let sources = Sources {
        level: state.level,
        tasks: state
            .task_rows_of_node(node)
            .filter(|t| !t.status.state.is_terminal())
            .map(|t| (t.id, Arc::clone(t)))
            .collect(),
        containers: state.container_rows_of_node(node).map(|c| (c.id, Arc::clone(c))).collect(),
        gateways: gateways(state, node),
    };
    let task = |(id, source): (&WorkloadId, &Arc<Task>)| {
        let kept = before.and_then(|view| view.task_of(source)).cloned();
        (*id, kept.unwrap_or_else(|| Arc::new(task_assignment(state.level, source))))
    };
    let container = |(id, source): (&WorkloadId, &Arc<Container>)| {
        let before = before.filter(|view| view.sources.gateways == sources.gateways);
        let kept = before.and_then(|view| view.container_of(source)).cloned();
        (*id, kept.unwrap_or_else(|| Arc::new(container_assignment(state, source))))
    };
    let tasks: BTreeMap<WorkloadId, Arc<TaskAssignment>> = sources.tasks.iter().map(task).collect();
    let beside = sources.tasks.values().flat_map(|task| task.sidecars().map(move |(id, sidecar)| (id, task, sidecar)));
    // For as long as a task exists, its sidecars do not change.
    let sidecar = |(id, task, sidecar): (WorkloadId, &Arc<Task>, &Sidecar)| {
        let kept = before.and_then(|view| view.rest.containers.get(&id)).cloned();
        (id, kept.unwrap_or_else(|| Arc::new(sidecar_assignment(task, sidecar))))
    };
    let containers = sources.containers.iter().map(container).chain(beside.map(sidecar));
    let containers: BTreeMap<WorkloadId, Arc<ContainerAssignment>> = containers.collect();
    // A host's own bridge exists even while nothing is connected to it.
    let local = state.networks.local_to(node).map(|network| network.id);
    let by_tasks = tasks.values().flat_map(|t| t.endpoints.iter().map(|e| e.network));
    let by_containers = containers.values().flat_map(|c| c.endpoints.iter().map(|e| e.network));
    let guests: BTreeMap<WorkloadId, Arc<GuestAssignment>> =
        state.guests_of_node(node).map(|guest| (guest.id, Arc::clone(&guest.assigned))).collect();
    let by_guests = guests.values().map(|guest| guest.endpoint.network);
    let on: BTreeSet<NetworkId> = by_tasks.chain(by_containers).chain(by_guests).chain(local).collect();
    let networks = || on.iter().filter_map(|id| state.networks.get(id));
    let endpoints = networks().map(|n| (n.id, visible.endpoints(n.id))).collect();
    let (hostname, labels) = for_templates(state, of).unzip();
    let serves_ports = tasks.values().any(|task| state.publishing.contains(&task.service));
    let key_turn = visible.key_turn(state);
    let joins_halves = state.level >= Level::V0_5 && key_turn.is_none() && cluster.keys.turn.0 > 0;
    let mesh = visible.mesh_config(node).map(|mesh| MeshConfig { joins_halves, ..mesh });
    let rest = Assignment {
        generation: Generation::default(),
        node: Some(NodeAssignment {
            id: of.id,
            role: of.role,
            data_path_port: cluster.settings.data_path_port,
            managers: visible.managers().clone(),
            #[cfg(feature = "next-level")]
            next_level: of.labels.get("next-level").cloned().unwrap_or_default(),
            tunnel: state.tunnel_duty(of),
            key_turn,
            trust: cluster.trust.clone(),
            reports_mounts: state.level >= migration::KNOWS_MOUNTS,
            given_up: state.given_up_on(node),
            out_of_reach: state.out_of_reach(node),
            barriers: state.barriers(node),
            timeline: cluster.timelines.last(),
            cut_off: visible.cut_off.iter().copied().collect(),
            keeps_logs: state.log_hosts.services_on(node),
            copies: state.copies_on(node),
            views: cluster.views.clone(),
            hostname: hostname.cloned().unwrap_or_default(),
            labels: labels.cloned().unwrap_or_default(),
            claimed: state.claimed_on(node),
            mesh,
            floating: state.duties_of(node),
            proxy: proxy(state).filter(|_| state.is_proxy_host(of)),
            snapshots: state.snapshot_assignment(node),
        }),
        networks: networks().filter_map(|n| Some((n.id, network_assignment(state, n, node)?))).collect(),
        endpoints: BTreeMap::new(),
        services: networks().flat_map(|n| services(state, n.id)).collect(),
        tasks,
        containers,
        guests,
        ingress: visible.ingress().map(|(id, row)| (*id, Arc::clone(row))).collect(),
        tunnels: tunnels(state, networks()),
        ingress_nodes: if serves_ports && mesh.is_some() {
            visible.ingress_nodes().clone()
        } else {
            IngressNodes::default()
        },
        preparations: state.preparations_of_node(node).map(|it| (it.id, it.assigned.clone())).collect(),
        paths: visible.paths.clone(),
    };
    Some(View { generation: state.applied.into(), rest: rest.into(), endpoints, sources: sources.into() })
}

/// The same result as [`view()`], but reuses what has not changed since `before`.
pub fn view_after(state: &State, node: NodeId, before: &View) -> Option<View> {
    let cut = LogIndex(before.generation.0);
    let is_other = |network| state.network_changed_at(network).rest > cut;
    if state.own_changed_at(node) > cut || before.networks().any(is_other) || !state.nodes.contains_key(&node) {
        return project(state, node, Some(before));
    }
    let mut now = before.clone().at(state.applied.into());
    for (network, endpoints) in &mut now.endpoints {
        *endpoints = state.visible().endpoints(*network);
    }
    Some(now)
}

/// The links of turns that a node on these networks needs.
fn tunnels<'a>(state: &State, mut on: impl Iterator<Item = &'a Network>) -> Tunnels {
    let are_needed = on.any(|network| state.has_turns(network)) || state.visible().encrypts_ingress();
    if are_needed { state.visible().tunnels().clone() } else { Tunnels::default() }
}
