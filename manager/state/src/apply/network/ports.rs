//! Ports of hosts: which are taken, by what, and which ones a new container, task or service gets.

use shoal_common::{
    Invalid, Level, NetworkId, NodeId, ServiceId,
    container::{PortSpec, PublishedPort},
    gateway::{self, PortWay},
    port::Binding,
    route::{HTTP_PORT, HTTPS_PORT},
    service::{IngressPort, Protocol, Publish, PublishMode, ServiceSpec},
    task::Endpoint,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use crate::{
    ipam::addresses::guest_holder,
    reply::Rejection,
    state::{Container, Guest, Network, Node, Service, State, Task},
};

/// Ports that are taken, each with its holder.
#[derive(Debug, Default)]
struct Taken(BTreeMap<(Protocol, u16), Vec<(PublishedPort, String)>>);

impl FromIterator<(PublishedPort, String)> for Taken {
    fn from_iter<I: IntoIterator<Item = (PublishedPort, String)>>(ports: I) -> Self {
        let mut taken = Self::default();
        ports.into_iter().for_each(|(port, holder)| taken.add(port, holder));
        taken
    }
}

impl Taken {
    fn add(&mut self, port: PublishedPort, holder: String) {
        self.0.entry((port.protocol, port.host_port)).or_default().push((port, holder));
    }

    fn holder(&self, port: &PublishedPort) -> Option<&str> {
        let same = self.0.get(&(port.protocol, port.host_port)).into_iter().flatten();
        same.into_iter().find(|(other, _)| other.clashes(port)).map(|(_, holder)| holder.as_str())
    }

    /// Finds a free port in [`Publish::FREE`]. It prefers one of `kept`, and otherwise takes the lowest.
    fn free(&self, kept: impl Iterator<Item = u16>, at: impl Fn(u16) -> PublishedPort) -> Result<u16, Rejection> {
        let mut candidates = kept.filter(|port| Publish::FREE.contains(port)).chain(Publish::FREE);
        candidates.find(|port| self.holder(&at(*port)).is_none()).ok_or(Rejection::IngressExhausted)
    }
}

impl State {
    /// The services that every host publishes ports for, and those with routes.
    pub fn publishing(&self) -> impl Iterator<Item = &Service> {
        self.publishing.iter().filter_map(|id| self.services.get(id))
    }

    /// The host ports that a container gets when it starts.
    pub(in crate::apply) fn container_ports(&self, container: &Container) -> Result<Vec<PublishedPort>, Rejection> {
        let who = format!("container {}", container.spec.name);
        let binding = self.default_binding(&container.endpoints);
        let wanted = container.spec.ports.iter();
        let wanted = wanted.map(|spec| PortSpec { host_ip: spec.host_ip.or(binding), ..*spec }).collect();
        let is_own = |other: &Container| other.id == container.id;
        let taken =
            if container.spec.ports.is_empty() { Taken::default() } else { self.taken_on(container.node, is_own) };
        hand_out(wanted, taken, &who).ok_or(Rejection::PortsExhausted { node: container.node })?
    }

    /// The host ports that a guest gets.
    pub(in crate::apply) fn guest_ports(
        &self,
        node: NodeId,
        ports: &[PortSpec],
        endpoint: &Endpoint,
        who: &str,
    ) -> Result<Vec<PublishedPort>, Rejection> {
        let binding = self.default_binding(std::slice::from_ref(endpoint));
        let wanted = ports.iter().map(|port| PortSpec { host_ip: port.host_ip.or(binding), ..*port }).collect();
        let taken = if ports.is_empty() { Taken::default() } else { self.taken_on(node, |_| false) };
        hand_out(wanted, taken, who).ok_or(Rejection::PortsExhausted { node })?
    }

    /// The host ports that a task gets on this node.
    pub(in crate::apply) fn task_ports(&self, task: &Task, node: NodeId) -> Result<Vec<PublishedPort>, Rejection> {
        let spec = |publish: &Publish| PortSpec {
            host_ip: publish.host_ip,
            host_port: publish.published,
            container_port: publish.target,
            protocol: publish.protocol,
            host_port_last: None,
        };
        let taken = if task.spec.publish.is_empty() { Taken::default() } else { self.taken_on(node, |_| false) };
        hand_out(task.spec.publish.iter().map(spec).collect(), taken, &format!("task {}", task.name()))
            .ok_or(Rejection::PortsExhausted { node })?
    }

    /// The ports that a service gets on every host. A port that was chosen automatically survives updates.
    pub(in crate::apply) fn ingress_ports(&self, service: &Service) -> Result<Vec<IngressPort>, Rejection> {
        if service.spec.published(PublishMode::Ingress).next().is_none() {
            return Ok(Vec::new());
        }
        let mut taken = self.taken_anywhere(service);
        let who = format!("service {}", service.spec.name);
        let (named, free): (Vec<&Publish>, Vec<&Publish>) =
            service.spec.published(PublishMode::Ingress).partition(|p| p.published.is_some());
        let mut by_target: BTreeMap<(u16, Protocol), Vec<IngressPort>> = BTreeMap::new();
        service.all_ingress().for_each(|port| by_target.entry((port.target, port.protocol)).or_default().push(*port));
        // The ports of the service's versions with the same target.
        let before = |publish: &Publish| by_target.get(&(publish.target, publish.protocol)).into_iter().flatten();
        let mut chosen = Vec::new();
        for publish in named.into_iter().chain(free) {
            let at = |port| publish_at(publish, publish.host_ip, port);
            let port = match publish.published {
                Some(port) => match taken.holder(&at(port)) {
                    Some(holder) => return Err(clash(format!("{port}/{}", publish.protocol), holder, &who)),
                    None => port,
                },
                None => taken.free(before(publish).map(|port| port.port), at)?,
            };
            taken.add(at(port), who.clone());
            chosen.push((publish, port));
        }
        // `0.0.0.0` and `::` together are one port without an address, so a change between the two forms changes no host.
        let halves = chosen.iter().filter(|_| self.level >= Level::V0_5);
        let halves: BTreeSet<_> = halves.map(|(it, port)| (*port, it.protocol, it.target, it.host_ip)).collect();
        let is_pair = |it: &Publish, port| {
            let families = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];
            families.into_iter().all(|ip| halves.contains(&(port, it.protocol, it.target, Some(ip))))
        };
        chosen.retain(|(it, port)| !is_pair(it, *port) || it.host_ip.is_some_and(|ip| ip.is_ipv4()));
        // Mesh ports are chosen last, so that none takes a port that the user has named.
        let mut ports = Vec::new();
        for (publish, port) in chosen {
            let mut binding = None;
            if let Some(host_ip) = publish.host_ip.filter(|_| !is_pair(publish, port)) {
                let at = |port| publish_at(publish, None, port);
                let kept = before(publish).filter(|old| old.port == port).filter_map(|old| old.binding);
                // A port of a whole family needs no second number, unless something has the other family.
                let is_alone = host_ip.is_unspecified() && taken.0[&(publish.protocol, port)].len() == 1;
                let mesh_port = if is_alone { port } else { taken.free(kept.map(|old| old.mesh_port), at)? };
                taken.add(at(mesh_port), who.clone());
                binding = Some(Binding { host_ip, mesh_port });
            }
            ports.push(IngressPort { port, target: publish.target, protocol: publish.protocol, binding });
        }
        Ok(ports)
    }

    /// Gives the ports of the service's new spec priority over those of former versions. Its own former versions keep
    /// a port that it still publishes, at the address that it has now.
    pub(in crate::apply) fn take_former_ports(&mut self, service: &mut Service) {
        let host_mode = service.spec.published(PublishMode::Host);
        let host_mode = host_mode.filter_map(|publish| Some(publish_at(publish, publish.host_ip, publish.published?)));
        let taken = service.ingress.iter().flat_map(|it| it.on_a_host()).chain(host_mode);
        let taken: Taken = taken.map(|port| (port, String::new())).collect();
        let clashes = |port: &IngressPort| port.on_a_host().any(|port| taken.holder(&port).is_some());
        type ByPort = BTreeMap<(u16, Protocol), Vec<IngressPort>>;
        let kept = |old: &IngressPort, own: &ByPort| {
            let same = || own.get(&(old.port, old.protocol)).into_iter().flatten();
            let new = same().find(|new| new.host_ip() == old.host_ip()).or_else(|| same().next());
            new.map(|new| IngressPort { target: old.target, ..*new }).or(Some(*old).filter(|old| !clashes(old)))
        };
        let settle = |service: &mut Service, own: &ByPort| {
            for former in service.former.values_mut() {
                let ingress: Vec<IngressPort> = former.ingress.iter().filter_map(|old| kept(old, own)).collect();
                if ingress != former.ingress {
                    Arc::make_mut(former).ingress = ingress;
                }
            }
        };
        let mut own = ByPort::new();
        service.ingress.iter().for_each(|port| own.entry((port.port, port.protocol)).or_default().push(*port));
        settle(service, &own);
        let has_former_port = |other: &&Service| other.former.values().any(|former| former.ingress.iter().any(clashes));
        let others = self.publishing().filter(|other| other.id != service.id).filter(has_former_port);
        for mut other in others.cloned().collect::<Vec<_>>() {
            settle(&mut other, &ByPort::new());
            self.note_publishing(&other);
            self.services.insert(other.id, other);
        }
    }

    pub(in crate::apply) fn note_publishing(&mut self, service: &Service) {
        match service.is_published() {
            false => drop(self.publishing.remove(&service.id)),
            true => drop(self.publishing.insert(service.id)),
        }
    }

    /// The one of these networks over which published ports reach a workload.
    pub fn port_way(&self, networks: impl IntoIterator<Item = NetworkId>) -> Option<PortWay<&Network>> {
        gateway::of_ports(networks.into_iter().filter_map(|id| self.networks.get(&id)).map(|it| (it, it.spec.exit())))
    }

    /// Published ports need a network that is not internal. (A task without networks is on its host's default bridge.)
    pub(in crate::apply) fn check_publish(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        let has_way_out = |network| self.network(network).is_ok_and(|network| !network.spec.internal);
        let Some(publish) = spec.publish.first() else { return Ok(()) };
        if spec.networks.is_empty() || spec.networks.iter().any(|a| has_way_out(a.network)) {
            return Ok(());
        }
        let reason = "the service cannot publish a port, because all of its networks are --internal";
        Err(Invalid::because("publish", publish.target, reason).into())
    }

    fn taken_on(&self, node: NodeId, except: impl Fn(&Container) -> bool) -> Taken {
        let containers = self.containers_of_node(node).filter(|c| !except(c)).flat_map(ports_of_container);
        let tasks = self.tasks_of_node(node).flat_map(|t| t.ports.iter().map(|p| (*p, format!("task {}", t.name()))));
        let own = self.own_ports(self.nodes.get(&node).into_iter());
        let guests = self.guests_of_node(node).flat_map(ports_of_guest);
        let services = self.publishing().flat_map(|service| ports_of_service(service, service.all_ingress()));
        containers.chain(tasks).chain(guests).chain(services).chain(own).chain(self.proxy_ports(None)).collect()
    }

    pub(in crate::apply) fn tcp_ports_on(&self, node: NodeId) -> BTreeSet<u16> {
        let taken = self.taken_on(node, |_| false).0.into_keys();
        taken.filter(|(protocol, _)| *protocol == Protocol::Tcp).map(|(_, port)| port).collect()
    }

    /// The ports of the proxies, if a service other than `besides` has a route.
    fn proxy_ports(&self, besides: Option<ServiceId>) -> impl Iterator<Item = (PublishedPort, String)> {
        let routed = self.routed().find(|service| Some(service.id) != besides);
        let holder = routed.map(|service| format!("the proxy, for the routes of service {}", service.spec.name));
        holder.into_iter().flat_map(|holder| [HTTP_PORT, HTTPS_PORT].map(|port| (tcp(port), holder.clone())))
    }

    /// Refuses a service whose tasks would take a port of the proxies on their hosts.
    pub(in crate::apply) fn check_host_ports(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        let taken: Taken = self.proxy_ports(None).collect();
        let held = on_hosts(spec).find_map(|(port, _)| Some((port.host_port, taken.holder(&port)?.to_string())));
        held.map_or(Ok(()), |(port, holder)| Err(Rejection::PortTaken { port: format!("{port}/tcp"), holder }))
    }

    /// Refuses a service with routes if it has a port of the proxies. With the cluster's first route, nothing else may have
    /// one either.
    pub(in crate::apply) fn check_proxy_ports(
        &self,
        id: ServiceId,
        spec: &ServiceSpec,
        is_first: bool,
    ) -> Result<(), Rejection> {
        let own = spec.publish.iter().filter_map(|it| Some(publish_at(it, it.host_ip, it.published?)));
        let mut taken: Taken = own.map(|port| (port, format!("service {}", spec.name))).collect();
        if is_first {
            self.held_anywhere(id, spec).for_each(|(port, holder)| taken.add(port, holder));
        }
        let held = [HTTP_PORT, HTTPS_PORT].into_iter().find_map(|port| Some((port, taken.holder(&tcp(port))?)));
        held.map_or(Ok(()), |(port, holder)| {
            Err(Rejection::PortTaken { port: format!("{port}/tcp"), holder: format!("{holder}, and routes need it") })
        })
    }

    /// The ports on which Shoal itself listens on these hosts: for other hosts, for the data path, and for the links of
    /// turns if there are any. Publishing one of the UDP ports would break every overlay of the host.
    fn own_ports<'a>(&self, nodes: impl Iterator<Item = &'a Node>) -> BTreeMap<PublishedPort, String> {
        let at = |host_port, protocol| PublishedPort { host_ip: None, host_port, container_port: 0, protocol };
        let data_paths = self.cluster.iter().flat_map(|cluster| {
            let vxlan = cluster.settings.data_path_port;
            let turns = cluster.keys.turn.and_next().filter(|_| cluster.transport.is_none());
            let tunnels = turns.map(move |turn| turn.port(vxlan));
            tunnels.chain([vxlan]).map(|port| at(port, Protocol::Udp))
        });
        let control = nodes.map(|node| at(node.description.control_addr.port(), Protocol::Tcp));
        control
            .chain(data_paths)
            .filter(|_| !self.has_first_rules())
            .map(|port| (port, "Shoal itself".to_owned()))
            .collect()
    }

    /// The ports, on any host, that an ingress port of this service must not clash with.
    fn taken_anywhere(&self, service: &Service) -> Taken {
        let routed = self
            .tasks
            .values()
            .flat_map(|t| t.route_ports.values().map(|port| (tcp(*port), format!("task {}", t.name()))));
        let of_routes = routed.chain(self.proxy_ports(Some(service.id)));
        self.held_anywhere(service.id, &service.spec).chain(of_routes).collect()
    }

    /// The published ports on any host, except the ingress ports of this service.
    fn held_anywhere<'s>(
        &'s self,
        id: ServiceId,
        spec: &'s ServiceSpec,
    ) -> impl Iterator<Item = (PublishedPort, String)> {
        let others = self.publishing().filter(move |other| other.id != id);
        let others = others.flat_map(|other| ports_of_service(other, other.ingress.iter()));
        let containers = self.containers.values().flat_map(|c| ports_of_container(c));
        let specs = self.services.values().filter(move |other| other.id != id).map(|other| &other.spec);
        let on_hosts = specs.chain([spec]).flat_map(on_hosts);
        let tasks = self.tasks.values().flat_map(|t| t.ports.iter().map(|p| (*p, format!("task {}", t.name()))));
        let own = self.own_ports(self.nodes.values());
        let guests = self.guests.values().flat_map(ports_of_guest);
        others.chain(containers).chain(guests).chain(on_hosts).chain(tasks).chain(own)
    }
}

/// The ports that a spec names for the hosts of its tasks.
fn on_hosts(spec: &ServiceSpec) -> impl Iterator<Item = (PublishedPort, String)> {
    let named = spec.published(PublishMode::Host).filter_map(|p| Some(publish_at(p, p.host_ip, p.published?)));
    named.map(|port| (port, format!("service {}", spec.name)))
}

fn tcp(host_port: u16) -> PublishedPort {
    PublishedPort { host_ip: None, host_port, container_port: 0, protocol: Protocol::Tcp }
}

/// The ports that a task names by their number, whoever has them now.
pub(in crate::apply) fn fixed_ports(task: &Task) -> Vec<PublishedPort> {
    let fixed = |publish: &Publish| Some(publish_at(publish, publish.host_ip, publish.published?));
    task.spec.publish.iter().filter_map(fixed).collect()
}

fn publish_at(publish: &Publish, host_ip: Option<IpAddr>, host_port: u16) -> PublishedPort {
    PublishedPort { host_ip, host_port, container_port: publish.target, protocol: publish.protocol }
}

fn ports_of_container(container: &Container) -> impl Iterator<Item = (PublishedPort, String)> {
    container.ports.iter().map(|port| (*port, format!("container {}", container.spec.name)))
}

fn ports_of_guest(guest: &Guest) -> impl Iterator<Item = (PublishedPort, String)> {
    guest.assigned.ports.iter().map(|port| (*port, guest_holder(&guest.assigned.spec)))
}

fn ports_of_service<'s>(
    service: &'s Service,
    ports: impl Iterator<Item = &'s IngressPort>,
) -> impl Iterator<Item = (PublishedPort, String)> {
    ports.flat_map(|port| port.on_a_host()).map(|port| (port, format!("service {}", service.spec.name)))
}

/// The rejection for a port that `who` wants and `holder` has.
fn clash(port: String, holder: &str, who: &str) -> Rejection {
    if holder == who {
        return Invalid::because("publish", port, "this host port is given twice").into();
    }
    Rejection::PortTaken { port, holder: holder.to_owned() }
}

/// Chooses a port for each spec. Specs with the fewest acceptable ports go first, so that a range does not take a port
/// that another spec needs. `None`: no port is free.
fn hand_out(mut wanted: Vec<PortSpec>, mut taken: Taken, who: &str) -> Option<Result<Vec<PublishedPort>, Rejection>> {
    let mut ports = Vec::new();
    // Where the search in each range continues. All lower ports are taken.
    let mut free_from: BTreeMap<(Option<IpAddr>, Protocol, u16, u16), u16> = BTreeMap::new();
    wanted.sort_by_key(|spec| spec.host_ports().len());
    for spec in wanted {
        let at = |host_port| PublishedPort {
            host_ip: spec.host_ip,
            host_port,
            container_port: spec.container_port,
            protocol: spec.protocol,
        };
        let (first, last) = spec.host_ports().into_inner();
        let from = free_from.entry((spec.host_ip, spec.protocol, first, last)).or_insert(first);
        let Some(port) = (*from..=last).map(at).find(|port| taken.holder(port).is_none()) else {
            let holders: BTreeSet<&str> = (first..=last).filter_map(|port| taken.holder(&at(port))).collect();
            let holders = Vec::from_iter(holders).join(", ");
            let port = if first == last { first.to_string() } else { format!("{first}-{last}") };
            return spec.host_port.map(|_| Err(clash(format!("{port}/{}", spec.protocol), &holders, who)));
        };
        *from = port.host_port;
        taken.add(port, who.to_owned());
        ports.push(port);
    }
    Some(Ok(ports))
}
