//! The rows of assignments, as projections of the state. `view` puts them together for one node.

use shoal_common::{
    Level, Mtu, Name, NetworkId, NodeId, ServiceId, WorkloadId,
    assignment::{
        ContainerAssignment, EndpointAssignment, FormerIngress, GuestAssignment, IngressAssignment, IngressHost,
        LinkAssignment, NetworkAssignment, NetworkKind, ProxyAssignment, RouteBackend, RoutesAssignment,
        ServiceAssignment, TaskAssignment, TunnelAssignment,
    },
    container::{ContainerLink, ExposedPort, Kind, Networking, Phase, RestartMode, RunSpec, RunStatus, Wanted},
    gateway,
    mesh::{MeshBackend, MeshPeer},
    name::Labels,
    network::Driver,
    node::{Liveness, NodeDescription},
    policy::{Allowed, PolicyMode},
    service::{ContainerSpec, Device, EndpointMode, ServiceSpec, Sidecar},
    setting::RESOLVE_SELF,
    task::{Endpoint, TaskState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    command::Contact,
    migration,
    state::{Container, Guest, Network, Node, Service, State, Task},
};

/// The hostname and the labels that a host gets for templates. Hosts of an earlier level could not store them.
pub(crate) fn for_templates<'n>(state: &State, node: &'n Node) -> Option<(&'n String, &'n Labels)> {
    (state.level >= migration::HAS_GUESTS).then_some((&node.description.hostname, &node.labels))
}

/// The host's links of turns, or `None` if it has none.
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
            nodes().map(|d| least.inside_overlay(d.vtep, state.encrypts(network))).min()
        }
        Driver::Bridge(_) => {
            let node = network.spec.driver.node().and_then(|id| state.nodes.get(&id))?;
            Some(node.description.underlay_mtu.min(Mtu::ETHERNET))
        }
        Driver::Macvlan(_) => nodes().map(|d| d.underlay_mtu.min(Mtu::ETHERNET)).min(),
    };
    network.spec.mtu.or(network.kept_mtu).or_else(of_driver)
}

pub(crate) fn network_assignment(state: &State, network: &Network, node: NodeId) -> Option<NetworkAssignment> {
    let kind = match &network.spec.driver {
        Driver::Overlay => NetworkKind::Overlay { vni: network.vni?, encrypted: state.encrypts(network) },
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
        mtu: network.spec.mtu.or(network.kept_mtu),
        underlay: state.visible().underlay(network.id).filter(|_| is_overlay),
        policy: state.policy_of(network.id),
        ipv6_is_outgoing: network.spec.ipv6_is_outgoing,
        hosts: network.spec.hosts.clone(),
        named_by: network.named_by.clone(),
        is_growing: network.is_growing(),
    })
}

/// The addresses of a host's default bridge.
pub(crate) fn gateways(state: &State, node: NodeId) -> Vec<IpAddr> {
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
        blocks_link_local: container.blocks_link_local,
        after: None,
    }
}

/// A sidecar is a container that shares the network of its task. Its host decides when it runs, and reports only whether
/// it is failing.
pub(crate) fn sidecar_assignment(task: &Task, sidecar: &Sidecar) -> ContainerAssignment {
    let Sidecar { name, container, resources, member } = sidecar.clone();
    ContainerAssignment {
        created: task.created,
        endpoints: Vec::new(),
        ports: Vec::new(),
        links: Vec::new(),
        gateways: Vec::new(),
        stop_grace: container.stop_grace,
        blocks_link_local: task.blocks_link_local,
        after: member.as_ref().map(|it| it.after.clone()),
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
            ipc_of: None,
            name,
            container,
            resources,
            networking: Networking::Of(task.id),
            ports: Vec::new(),
            exposed: BTreeSet::new(),
            restart: member.as_ref().map_or(RestartMode::Always, |it| it.restart),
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

/// One task, container, guest or host, as every node on the network sees it.
pub(crate) fn endpoint(state: &State, network: NetworkId, id: WorkloadId) -> Option<EndpointAssignment> {
    if let Some(task) = state.tasks.get(&id) {
        return task_endpoint(state, network, task);
    }
    match (state.containers.get(&id), state.guests.get(&id)) {
        (Some(container), _) => container_endpoint(state, network, container),
        (None, Some(guest)) => guest_endpoint(state, guest).filter(|row| row.endpoint.network == network),
        (None, None) => host_endpoint(state, network, state.nodes.get(&NodeId(id.0))?),
    }
}

fn host_endpoint(state: &State, network: NetworkId, node: &Node) -> Option<EndpointAssignment> {
    Some(EndpointAssignment {
        endpoint: state.host_endpoints.get(&(network, node.id))?.clone(),
        node: node.id,
        vtep: node.description.vtep,
        tunnel: state.tunnel_peer(node),
        service: None,
        task_name: node.id.to_string(),
        aliases: Vec::new(),
        serving: false,
        early: false,
        keeps_name: false,
        is_host: true,
        may_filter: true,
        owner: None,
    })
}

/// Whether the names of the host's guests and standalone containers lead there only if they have no other address.
fn is_silent(state: &State, node: &Node) -> bool {
    state.level >= Level::V0_5 && node.liveness == Liveness::Down
}

/// The names and the ID of a guest are only aliases, so that they never hide a container or a service of Shoal.
fn guest_endpoint(state: &State, guest: &Guest) -> Option<EndpointAssignment> {
    let on = state.nodes.get(&guest.node)?;
    let GuestAssignment { spec, endpoint, .. } = &*guest.assigned;
    let id = spec.key.container.short().to_ascii_lowercase();
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        tunnel: state.tunnel_peer(on),
        service: None,
        task_name: format!("guest-{}", guest.id.0),
        aliases: spec.attachment.aliases.iter().map(Name::to_string).chain([id]).collect(),
        serving: !is_silent(state, on),
        early: false,
        keeps_name: is_silent(state, on),
        is_host: false,
        may_filter: state.level >= migration::PROBES_PATHS,
        owner: None,
    })
}

fn task_endpoint(state: &State, network: NetworkId, task: &Task) -> Option<EndpointAssignment> {
    let on: &Node = state.nodes.get(&task.node?)?;
    let endpoint = task.endpoints.iter().find(|e| e.network == network)?;
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        tunnel: state.tunnel_peer(on),
        service: Some(task.service),
        task_name: task.name(),
        aliases: task
            .hostname
            .as_ref()
            .or(task.spec.container.hostname.as_ref())
            .and_then(|name| alias(name))
            .into_iter()
            .collect(),
        serving: state.leads_clients_to(task),
        early: task.spec.resolve_early && task.is_live() && !task.gets_traffic(),
        keeps_name: state.level >= migration::JUDGES_HOSTS && task.keeps_name(),
        is_host: false,
        may_filter: state.level >= migration::PROBES_PATHS
            && (task.spec.container.may_filter() || task.spec.sidecars.iter().any(|s| s.container.may_filter())),
        owner: state.owner_of_task(task).cloned(),
    })
}

fn container_endpoint(state: &State, network: NetworkId, container: &Container) -> Option<EndpointAssignment> {
    let on = state.nodes.get(&container.node)?;
    let endpoint = container.endpoints.iter().find(|e| e.network == network)?;
    let wish = container.spec.attachments().iter().find(|a| a.network == network)?;
    let hostname = container.spec.container.hostname.as_deref().and_then(alias);
    let aliases = wish.aliases.iter().map(Name::to_string).chain(hostname);
    Some(EndpointAssignment {
        endpoint: endpoint.clone(),
        node: on.id,
        vtep: on.description.vtep,
        tunnel: state.tunnel_peer(on),
        service: None,
        task_name: container.spec.name.to_string(),
        aliases: aliases.collect(),
        serving: container.is_serving() && !is_silent(state, on),
        early: false,
        keeps_name: container.is_serving() && is_silent(state, on),
        is_host: false,
        // The containers of a pod may set up a firewall in its network stack.
        may_filter: state.level >= migration::PROBES_PATHS
            && (container.spec.container.may_filter() || container.spec.kind == shoal_common::container::Kind::Pod),
        owner: container.owner.clone(),
    })
}

/// The hostname as an alias, in lower case because names compare without case. `a.b` is one alias, not two.
fn alias(hostname: &str) -> Option<String> {
    let hostname = hostname.to_ascii_lowercase();
    hostname.split('.').all(|label| label.parse::<Name>().is_ok()).then_some(hostname)
}

pub(crate) fn services(
    state: &State,
    network: NetworkId,
) -> impl Iterator<Item = ((NetworkId, ServiceId), ServiceAssignment)> {
    let removed = state.removed.values().map(Arc::as_ref).filter(move |service| service.attachment(network).is_some());
    let all = state.services_of_network(network).chain(removed);
    all.map(move |service| ((network, service.id), on_network(state, service, network)))
}

/// One service, as every node on the network sees it.
pub(crate) fn on_network(state: &State, service: &Service, network: NetworkId) -> ServiceAssignment {
    let vip = service.vips.get(&network).copied();
    let attachment = service.attachment(network);
    let has_ipv6 = |spec: &ServiceSpec| {
        let link = spec.networks.iter().position(|it| it.network == network).and_then(|at| u8::try_from(at).ok());
        link.is_some_and(|link| gateway::has_ipv6(spec.containers(), link))
    };
    ServiceAssignment {
        name: service.spec.name.clone(),
        aliases: attachment.map(|a| a.aliases.clone()).unwrap_or_default(),
        mode: if vip.is_some() { EndpointMode::Vip } else { EndpointMode::DnsRr },
        vip4: vip.and_then(|vip| vip.v4),
        vip6: vip.and_then(|vip| vip.v6).filter(|_| service.specs().any(has_ipv6)),
        ports: service.spec.container.ports.clone(),
        allowed: match state.policy_of(network) {
            PolicyMode::Enforce => service.allowed(),
            PolicyMode::Open | PolicyMode::Learn => Allowed::default(),
        },
        is_removed: state.removed.contains_key(&service.id),
        resolves_to_self: state.level >= migration::FOLLOWS_COMPOSE && RESOLVE_SELF.is_on(&service.spec.labels),
        owner: service.owner.clone(),
    }
}

pub(crate) fn ingress(state: &State, service: &Service) -> IngressAssignment {
    let mut row = IngressAssignment { ports: service.ingress.clone(), ..IngressAssignment::default() };
    let others = service.former.iter().filter(|(_, former)| former.ingress != service.ingress);
    row.former =
        others.map(|(at, it)| (*at, FormerIngress { ports: it.ingress.clone(), tasks: BTreeMap::new() })).collect();
    row.encrypted = encrypts_mesh(state, service.spec.networks.iter().map(|attachment| attachment.network));
    for task in state.tasks_of_service(service.id) {
        let last_resort = task.node.filter(|_| state.is_last_resort(task)).map(|node| (node, true));
        let Some((node, serves)) = last_resort.or_else(|| task.ingress_backend(state.level)) else { continue };
        let Some(node) = state.nodes.get(&node) else { continue };
        let is_unknown = task.contact == Contact::Unknown;
        let host = row.hosts.entry(node.id).or_insert_with(|| {
            row.own.extend(own_addresses(node));
            IngressHost { is_silent: true, ..ingress_host(state, node) }
        });
        host.is_silent &= is_unknown;
        host.tasks += u32::from(serves);
        if let Some(former) = row.former.get_mut(&task.spec_version).filter(|_| serves) {
            *former.tasks.entry(node.id).or_default() += 1;
        }
        // Check the task's own networks too: it may belong to an earlier version of the service, which had other networks.
        row.encrypted |= encrypts_mesh(state, task.endpoints.iter().map(|endpoint| endpoint.network));
        if let Some(backend) =
            host.mesh.as_mut().filter(|_| serves || is_unknown || task.may_recover || task.is_restart)
        {
            let way = |has_family: fn(&Endpoint) -> bool| {
                state.port_way(task.endpoints.iter().filter(|it| has_family(it)).map(|it| it.network))
            };
            backend.has_v4 |= way(|it| it.v4.is_some()).is_some();
            backend.has_v6 |= way(|it| it.v6.is_some()).is_some_and(|way| !way.link.spec.ipv6_is_outgoing);
        }
    }
    row.routes = routes(state, service);
    row
}

fn routes(state: &State, service: &Service) -> Option<RoutesAssignment> {
    let backend = |task: &Task, route| {
        let ((node, serves), route) = (task.ingress_backend(state.level)?, service.route_for(task, route));
        let port = *task.route_ports.get(&route.port?)?;
        Some(RouteBackend { slot: task.slot, node, port, is_h2c: route.is_h2c, serves })
    };
    let backends = |route| state.tasks_of_service(service.id).filter_map(|task| backend(task, route)).collect();
    let routes = service.spec.routes.iter().filter(|route| !service.is_pending(route));
    let routes: Vec<_> = routes.map(|route| (route.clone(), backends(route))).collect();
    (!routes.is_empty()).then(|| RoutesAssignment { service: service.spec.name.clone(), routes })
}

/// The settings of all proxies, or `None` if the cluster has no route.
pub(crate) fn proxy(state: &State) -> Option<ProxyAssignment> {
    let cluster = state.cluster.as_ref().filter(|_| state.has_routes())?;
    Some(ProxyAssignment {
        cluster: cluster.settings.id.clone(),
        authority: state.proxy.settings.authority(),
        thumbprint: state.proxy.present_account().map(|account| account.thumbprint.clone()),
        trusted: state.proxy.settings.trusted.clone(),
        certificates: state.proxy.certificates,
        proxy_protocol: state.proxy.settings.proxy_protocol,
        files: state.route_files().map(|(file, _)| file).collect(),
        reserved: state.reserved_names(),
    })
}

fn encrypts_mesh(state: &State, networks: impl Iterator<Item = NetworkId>) -> bool {
    let mut networks = networks.filter_map(|id| state.networks.get(&id));
    state.level >= migration::ROUTING_MESH && networks.any(|network| state.has_turns(network))
}

/// The addresses that the kernel of a host in the routing mesh treats as local.
pub(crate) fn own_addresses(node: &Node) -> &[IpAddr] {
    if node.index.is_some() { &node.description.own } else { &[] }
}

pub(crate) fn mesh_peer(state: &State, node: &Node) -> Option<MeshPeer> {
    let index = node.index.filter(|_| !node.left)?;
    Some(MeshPeer { index, vtep: node.description.vtep, tunnel: state.tunnel_peer(node) })
}

/// The addresses at which other hosts reach this node.
pub(crate) fn ingress_host(state: &State, node: &Node) -> IngressHost {
    let addresses = &node.description.addresses;
    IngressHost {
        v4: addresses.iter().find_map(|ip| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None }),
        v6: addresses.iter().find_map(|ip| if let IpAddr::V6(ip) = ip { Some(*ip) } else { None }),
        tasks: 0,
        is_silent: false,
        mesh: mesh_peer(state, node).map(|to| MeshBackend { to, has_v4: false, has_v6: false }),
    }
}

/// The task's container spec, plus its generic resources: their devices, and their names in Docker's variables, such as
/// `DOCKER_RESOURCE_GPU`.
fn with_things(task: &Task) -> Arc<ContainerSpec> {
    let mut container = Arc::clone(&task.spec.container);
    for (kind, things) in &task.given {
        let container = Arc::make_mut(&mut container);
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

/// The state of a task in the assignment of its host.
pub(crate) fn known(level: Level, task: &Task) -> TaskState {
    if level >= migration::STARTS_QUIETLY { task.status.state.for_host() } else { task.status.state }
}

pub(crate) fn task_assignment(level: Level, task: &Task) -> TaskAssignment {
    TaskAssignment {
        service: task.service,
        service_name: task.service_name.clone(),
        slot: task.slot,
        name: task.name(),
        container: with_things(task),
        resources: task.spec.resources,
        endpoints: task.endpoints.clone(),
        desired: task.desired,
        known: known(level, task),
        spec_version: task.spec_version,
        ports: task.ports.clone(),
        service_labels: task.spec.labels.clone(),
        instances: task.instances.clone(),
        resumes: task.resumes,
        directories: task.directories.clone(),
        data: task.data.clone(),
        lease: task.lease,
        route_ports: task.route_ports.clone(),
        restart: task.restart,
        lease_term: task.lease_term,
        may_recover: task.may_recover,
        never_pulls: task.never_pulls,
        blocks_link_local: task.blocks_link_local,
        is_restart: task.is_restart,
        start: task.start,
        start_checks: task.start_checks.clone(),
    }
}
