//! The assignment of one node, as a projection of the state. Rows that many nodes share are computed once, in
//! `visible`.

use shoal_common::{
    Generation, Level, LogIndex, Mtu, Name, NetworkId, NodeId, ServiceId, TaskId,
    assignment::{
        Assignment, ContainerAssignment, EndpointAssignment, Endpoints, GuestAssignment, IngressAssignment,
        IngressHost, LinkAssignment, NetworkAssignment, NetworkKind, NodeAssignment, ServiceAssignment, TaskAssignment,
        TunnelAssignment, Tunnels,
    },
    container::{ContainerLink, ExposedPort, Kind, Networking, Phase, RestartMode, RunSpec, RunStatus, Wanted},
    name::Labels,
    network::Driver,
    node::NodeDescription,
    service::{ContainerSpec, Device, EndpointMode, Sidecar},
    task::Endpoint,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::state::{Container, Guest, Network, Node, Service, State, Task};

/// The assignment of one node. It shares its rows of endpoints with every other node on the same network.
#[derive(Debug, Clone)]
pub struct View {
    /// All but the endpoints.
    rest: Assignment,
    endpoints: BTreeMap<NetworkId, Endpoints>,
    sources: Sources,
}

/// The rows of the state from which the rows of a [`View`] were computed. The next view reuses those that did not change:
/// a host may have hundreds of containers, and mostly one of them changes.
#[derive(Debug, Clone, Default)]
struct Sources {
    tasks: BTreeMap<TaskId, Arc<Task>>,
    containers: BTreeMap<TaskId, Arc<Container>>,
    /// Of the host's default bridge. Every container has them.
    gateways: Vec<IpAddr>,
}

impl View {
    /// All but the endpoints.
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
        Self { rest: Assignment { generation, ..self.rest }, ..self }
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
        Assignment { endpoints, ..self.rest.clone() }
    }

    /// The networks whose endpoints have changed since `before`, each with its old and new endpoints.
    pub fn networks_changed(&self, before: &View) -> Vec<(NetworkId, Endpoints, Endpoints)> {
        let all: BTreeSet<NetworkId> = before.networks().chain(self.networks()).collect();
        let of = |view: &View, network| view.endpoints.get(&network).cloned().unwrap_or_default();
        let rows = all.into_iter().map(|network| (network, of(before, network), of(self, network)));
        rows.filter(|(_, old, new)| !old.ptr_eq(new)).collect()
    }
}

/// `None` if the node is not in the cluster.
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
    let sources = Sources {
        tasks: state
            .task_rows_of_node(node)
            .filter(|t| !t.status.state.is_terminal())
            .map(|t| (t.id, Arc::clone(t)))
            .collect(),
        containers: state.container_rows_of_node(node).map(|c| (c.id, Arc::clone(c))).collect(),
        gateways: gateways(state, node),
    };
    let task = |(id, source): (&TaskId, &Arc<Task>)| {
        let kept = before.and_then(|view| view.task_of(source)).cloned();
        (*id, kept.unwrap_or_else(|| Arc::new(task_assignment(source))))
    };
    let container = |(id, source): (&TaskId, &Arc<Container>)| {
        let before = before.filter(|view| view.sources.gateways == sources.gateways);
        let kept = before.and_then(|view| view.container_of(source)).cloned();
        (*id, kept.unwrap_or_else(|| Arc::new(container_assignment(state, source))))
    };
    let tasks: BTreeMap<TaskId, Arc<TaskAssignment>> = sources.tasks.iter().map(task).collect();
    let beside = sources.tasks.values().flat_map(|task| task.sidecars().map(move |(id, sidecar)| (id, task, sidecar)));
    // For as long as a task exists, its sidecars do not change.
    let sidecar = |(id, task, sidecar): (TaskId, &Arc<Task>, &Sidecar)| {
        let kept = before.and_then(|view| view.rest.containers.get(&id)).cloned();
        (id, kept.unwrap_or_else(|| Arc::new(sidecar_assignment(task, sidecar))))
    };
    let containers = sources.containers.iter().map(container).chain(beside.map(sidecar));
    let containers: BTreeMap<TaskId, Arc<ContainerAssignment>> = containers.collect();
    // A host's own bridge exists even while nothing is connected to it.
    let local = state.networks.local_to(node).map(|network| network.id);
    let by_tasks = tasks.values().flat_map(|t| t.endpoints.iter().map(|e| e.network));
    let by_containers = containers.values().flat_map(|c| c.endpoints.iter().map(|e| e.network));
    let guests: BTreeMap<TaskId, Arc<GuestAssignment>> =
        state.guests_of_node(node).map(|guest| (guest.id, Arc::clone(&guest.assigned))).collect();
    let by_guests = guests.values().map(|guest| guest.endpoint.network);
    let on: BTreeSet<NetworkId> = by_tasks.chain(by_containers).chain(by_guests).chain(local).collect();
    let networks = || on.iter().filter_map(|id| state.networks.get(id));
    let endpoints = networks().map(|n| (n.id, visible.endpoints(n.id))).collect();
    let knows_templates = state.level >= Level::HAS_GUESTS;
    let rest = Assignment {
        generation: state.applied.into(),
        node: Some(NodeAssignment {
            id: of.id,
            role: of.role,
            data_path_port: cluster.settings.data_path_port,
            managers: visible.managers().clone(),
            #[cfg(feature = "next-level")]
            next_level: of.labels.get("next-level").cloned().unwrap_or_default(),
            key_turn: visible.key_turn(state),
            views: cluster.views.clone(),
            hostname: if knows_templates { of.description.hostname.clone() } else { String::new() },
            labels: if knows_templates { of.labels.clone() } else { Labels::new() },
        }),
        networks: networks().filter_map(|n| Some((n.id, network_assignment(state, n, node)?))).collect(),
        endpoints: BTreeMap::new(),
        services: networks().flat_map(|n| services(state, n.id)).collect(),
        tasks,
        containers,
        guests,
        ingress: visible.ingress().map(|(id, row)| (*id, Arc::clone(row))).collect(),
        tunnels: tunnels(state, networks()),
    };
    Some(View { rest, endpoints, sources })
}

/// The same result as [`view`], but reuses what has not changed since `before`.
pub fn view_after(state: &State, node: NodeId, before: &View) -> Option<View> {
    let cut = LogIndex(before.rest.generation.0);
    if state.own_changed_at(node) > cut || !state.nodes.contains_key(&node) {
        return project(state, node, Some(before));
    }
    let mut now = before.clone().at(state.applied.into());
    for (id, endpoints) in now.endpoints.iter_mut().filter(|(id, _)| state.network_changed_at(**id) > cut) {
        let network = state.networks.get(id)?;
        *endpoints = state.visible().endpoints(*id);
        now.rest.networks.remove(id);
        now.rest.networks.extend(network_assignment(state, network, node).map(|row| (*id, row)));
        now.rest.services.retain(|(on, _), _| on != id);
        now.rest.services.extend(services(state, *id));
        if network.spec.is_encrypted() {
            now.rest.tunnels.clone_from(state.visible().tunnels());
        }
    }
    Some(now)
}

/// The tunnels that a node on these networks needs.
fn tunnels<'a>(state: &State, mut on: impl Iterator<Item = &'a Network>) -> Tunnels {
    if on.any(|network| network.spec.is_encrypted()) { state.visible().tunnels().clone() } else { Tunnels::default() }
}

/// `None` if the host has no keys.
pub(crate) fn tunnel(node: &Node) -> Option<TunnelAssignment> {
    let NodeDescription { vtep, keys, .. } = &node.description;
    (!keys.is_empty()).then(|| TunnelAssignment { vtep: *vtep, keys: keys.clone() })
}

/// The MTU of a network's links. For an overlay that is on no host yet: the MTU that it would have on every host.
pub fn network_mtu(state: &State, network: &Network) -> Option<Mtu> {
    let nodes = || state.nodes.values().map(|node| &node.description);
    let of_driver = || match &network.spec.driver {
        Driver::Overlay => {
            let least = state.visible().underlay(network.id).or_else(|| nodes().map(|d| d.underlay_mtu).min())?;
            nodes().map(|d| least.inside_overlay(d.vtep, network.spec.is_encrypted())).min()
        }
        Driver::Bridge(_) => {
            let node = network.spec.driver.node().and_then(|id| state.nodes.get(&id))?;
            Some(node.description.underlay_mtu.min(Mtu::ETHERNET))
        }
        Driver::Macvlan(_) => nodes().map(|d| d.underlay_mtu.min(Mtu::ETHERNET)).min(),
    };
    network.spec.mtu.or_else(of_driver)
}

fn network_assignment(state: &State, network: &Network, node: NodeId) -> Option<NetworkAssignment> {
    let kind = match &network.spec.driver {
        Driver::Overlay => NetworkKind::Overlay { vni: network.vni?, encrypted: network.spec.is_encrypted() },
        Driver::Bridge(bridge) => NetworkKind::Bridge(bridge.clone()),
        Driver::Macvlan(macvlan) => {
            NetworkKind::Macvlan { parent: macvlan.parent_on(node)?.clone(), mode: macvlan.mode }
        }
    };
    let is_overlay = matches!(kind, NetworkKind::Overlay { .. });
    Some(NetworkAssignment {
        name: network.name().clone(),
        kind,
        subnets: network.subnets().cloned().collect(),
        internal: network.spec.internal,
        mtu: network.spec.mtu,
        underlay: state.visible().underlay(network.id).filter(|_| is_overlay),
    })
}

/// The addresses of a host's default bridge.
fn gateways(state: &State, node: NodeId) -> Vec<IpAddr> {
    let default_bridge = state.default_bridge(node).and_then(|id| state.networks.get(&id));
    default_bridge.into_iter().flat_map(Network::subnets).map(|subnet| subnet.gateway).collect()
}

pub(crate) fn container_assignment(state: &State, container: &Container) -> ContainerAssignment {
    let priority: BTreeMap<NetworkId, i32> =
        container.spec.attachments().iter().map(|a| (a.network, a.gw_priority)).collect();
    let mut endpoints = container.endpoints.clone();
    endpoints.sort_by_key(|e| std::cmp::Reverse(priority.get(&e.network).copied().unwrap_or(0)));
    ContainerAssignment {
        spec: container.spec.clone(),
        created: container.created,
        endpoints,
        ports: container.ports.clone(),
        links: container.spec.links.iter().filter_map(|link| link_assignment(state, container, link)).collect(),
        gateways: gateways(state, container.node),
        stop_grace: container.stop_grace.unwrap_or(container.spec.container.stop_grace),
        wanted: container.wanted,
        start: container.start,
        known: container.status.clone(),
    }
}

/// A sidecar is a container that shares the network of its task. Its host decides when it runs, and reports nothing about
/// it.
fn sidecar_assignment(task: &Task, sidecar: &Sidecar) -> ContainerAssignment {
    let Sidecar { name, container, resources } = sidecar.clone();
    ContainerAssignment {
        created: task.created,
        endpoints: Vec::new(),
        ports: Vec::new(),
        links: Vec::new(),
        gateways: Vec::new(),
        stop_grace: container.stop_grace,
        wanted: Wanted::Running,
        start: 1,
        known: RunStatus {
            phase: Phase::Created,
            start: 0,
            since: task.created,
            message: String::new(),
            exit_code: None,
            restarts: 0,
            health: None,
            unstarted: false,
        },
        spec: RunSpec {
            name,
            container,
            resources,
            networking: Networking::Of(task.id),
            ports: Vec::new(),
            exposed: BTreeSet::new(),
            restart: RestartMode::Always,
            auto_remove: false,
            links: Vec::new(),
            kind: Kind::Sidecar,
        },
    }
}

/// Uses the first network that both containers are on. A new container with the linked name takes over the link.
fn link_assignment(state: &State, of: &Container, link: &ContainerLink) -> Option<LinkAssignment> {
    let other = state.linked(of.node, link).ok()?;
    let shared = |e: &&Endpoint| of.endpoints.iter().any(|own| own.network == e.network);
    let endpoint = other.endpoints.iter().find(shared)?;
    let published = other.spec.ports.iter().map(|p| ExposedPort { number: p.container_port, protocol: p.protocol });
    Some(LinkAssignment {
        alias: link.alias.clone(),
        name: other.spec.name.clone(),
        hostname: other.spec.container.hostname.clone(),
        v4: endpoint.v4,
        v6: endpoint.v6,
        env: other.spec.container.env.clone(),
        exposed: other.spec.exposed.iter().copied().chain(published).collect(),
        image: other.spec.container.image.clone(),
    })
}

/// One task, container or guest, as every node on the network sees it.
pub(crate) fn endpoint(state: &State, network: NetworkId, id: TaskId) -> Option<EndpointAssignment> {
    if let Some(task) = state.tasks.get(&id) {
        return task_endpoint(state, network, task);
    }
    match state.containers.get(&id) {
        Some(container) => container_endpoint(state, network, container),
        None => guest_endpoint(state, state.guests.get(&id).filter(|g| g.assigned.endpoint.network == network)?),
    }
}

/// The names of a guest, and its ID, are aliases only, so that they never hide a container or a service of Shoal.
fn guest_endpoint(state: &State, guest: &Guest) -> Option<EndpointAssignment> {
    let on = state.nodes.get(&guest.node)?;
    let GuestAssignment { spec, endpoint, .. } = &*guest.assigned;
    let id = spec.key.container.short().to_ascii_lowercase();
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        service: None,
        task_name: format!("guest-{}", guest.id.0),
        aliases: spec.attachment.aliases.iter().map(Name::to_string).chain([id]).collect(),
        serving: true,
    })
}

fn task_endpoint(state: &State, network: NetworkId, task: &Task) -> Option<EndpointAssignment> {
    let on: &Node = state.nodes.get(&task.node?)?;
    let endpoint = task.endpoints.iter().find(|e| e.network == network)?;
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        service: Some(task.service),
        task_name: task.name(),
        aliases: hostname_alias(&task.spec.container).into_iter().collect(),
        serving: task.is_serving(),
    })
}

fn container_endpoint(state: &State, network: NetworkId, container: &Container) -> Option<EndpointAssignment> {
    let on = state.nodes.get(&container.node)?;
    let endpoint = container.endpoints.iter().find(|e| e.network == network)?;
    let wish = container.spec.attachments().iter().find(|a| a.network == network)?;
    let aliases = wish.aliases.iter().map(Name::to_string).chain(hostname_alias(&container.spec.container));
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        service: None,
        task_name: container.spec.name.to_string(),
        aliases: aliases.collect(),
        serving: container.is_serving(),
    })
}

/// The hostname as an alias, in lower case because names compare without case. `a.b` is one alias, not two.
fn hostname_alias(container: &ContainerSpec) -> Option<String> {
    let hostname = container.hostname.as_ref()?.to_ascii_lowercase();
    hostname.split('.').all(|label| label.parse::<Name>().is_ok()).then_some(hostname)
}

fn services(state: &State, network: NetworkId) -> impl Iterator<Item = ((NetworkId, ServiceId), ServiceAssignment)> {
    state.services_of_network(network).map(move |service| ((network, service.id), on_network(service, network)))
}

/// One service, as every node on the network sees it.
pub(crate) fn on_network(service: &Service, network: NetworkId) -> ServiceAssignment {
    let vip = service.vips.get(&network).copied();
    let attachment = service.spec.networks.iter().find(|a| a.network == network);
    ServiceAssignment {
        name: service.spec.name.clone(),
        aliases: attachment.map(|a| a.aliases.clone()).unwrap_or_default(),
        mode: if vip.is_some() { EndpointMode::Vip } else { EndpointMode::DnsRr },
        vip4: vip.and_then(|vip| vip.v4),
        vip6: vip.and_then(|vip| vip.v6),
        ports: service.spec.container.ports.clone(),
    }
}

pub(crate) fn ingress(state: &State, service: &Service) -> IngressAssignment {
    let mut hosts: BTreeMap<NodeId, IngressHost> = BTreeMap::new();
    for (node, serves) in state.tasks_of_service(service.id).filter_map(Task::ingress_place) {
        let Some(node) = state.nodes.get(&node) else { continue };
        let host = hosts.entry(node.id).or_insert_with(|| ingress_host(node));
        host.tasks += u32::from(serves);
    }
    IngressAssignment { ports: service.ingress.clone(), hosts }
}

/// The addresses at which other hosts reach this node.
pub(crate) fn ingress_host(node: &Node) -> IngressHost {
    let addresses = &node.description.addresses;
    IngressHost {
        v4: addresses.iter().find_map(|ip| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None }),
        v6: addresses.iter().find_map(|ip| if let IpAddr::V6(ip) = ip { Some(*ip) } else { None }),
        tasks: 0,
    }
}

/// The container with the devices that the task has got, and with the names of its things in Docker's variables, such as
/// `DOCKER_RESOURCE_GPU`.
fn with_things(task: &Task) -> ContainerSpec {
    let mut container = task.spec.container.clone();
    for (kind, things) in &task.given {
        let names: Vec<&str> = things.iter().map(String::as_str).collect();
        container.env.insert(format!("DOCKER_RESOURCE_{}", kind.to_uppercase().replace('-', "_")), names.join(","));
        let devices = names.into_iter().filter(|name| name.starts_with('/'));
        container.tuning.devices.extend(devices.map(|path| Device {
            source: path.to_owned(),
            target: path.to_owned(),
            access: "rwm".to_owned(),
        }));
    }
    container
}

pub(crate) fn task_assignment(task: &Task) -> TaskAssignment {
    TaskAssignment {
        service: task.service,
        service_name: task.service_name.clone(),
        slot: task.slot,
        name: task.name(),
        container: with_things(task),
        resources: task.spec.resources,
        endpoints: task.endpoints.clone(),
        desired: task.desired,
        known: task.status.state,
        spec_version: task.spec_version,
        ports: task.ports.clone(),
        service_labels: task.spec.labels.clone(),
    }
}
