//! Predicts from the state where the packets of a trace should go.

mod requests;

use shoal_common::{
    NetworkId, NodeId, ServiceId, Vni,
    finding::Code,
    gateway::{self, Exit},
    network::Driver,
    node::Liveness,
    owner::Owner,
    port::{ExposedPort, Protocol, PublishedPort},
    service::IngressPort,
    task::Endpoint,
};
use shoal_state::{Network, Node, Object, Rights, Service, State, Task};
use std::{collections::BTreeSet, net::IpAddr};

use super::{
    destination::Destination,
    end::{End, split_slot},
    policy::{self, PolicyDecision},
    verdict::{Verdict, hop},
};
use crate::{floating, show::network_names};

/// How many backends of one service are probed. Backends on different hosts are preferred.
const MAX_BACKENDS: usize = 16;
/// The port to probe if the user names none. Nothing listens there, so a refusal proves that the packet has arrived.
const CLOSED_PORT: u16 = 1;
/// The port to probe outside the cluster if the user names none. Most firewalls silently drop packets to closed ports.
const OUTSIDE_PORT: u16 = 443;

#[derive(Debug, Clone)]
pub(crate) struct Backend {
    pub(crate) end: End,
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    /// The decision of the shared network, if it enforces its policy.
    pub(crate) decision: Option<PolicyDecision>,
}

/// How an ingress node that has no task of the service forwards a published port.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mesh {
    /// The hosts that the ingress node reaches through the routing mesh. It reaches other hosts at the published port, with NAT.
    pub(crate) peers: BTreeSet<NodeId>,
    pub(crate) is_encrypted: bool,
}

/// The network that both ends are on.
#[derive(Debug, Clone)]
pub(crate) struct SharedNetwork {
    pub(crate) id: NetworkId,
    pub(crate) name: String,
    /// The network's VNI. `None` unless the network is an overlay.
    pub(crate) vni: Option<Vni>,
    pub(crate) is_encrypted: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum RouteKind {
    /// The packet goes to the VIP of the service with this name.
    Vip(SharedNetwork, String),
    Direct(SharedNetwork),
    /// The packet goes to a published port of a service, or of a single container.
    Published {
        ingress: End,
        service: Option<ServiceId>,
    },
    /// The packet goes to a program on a host, or to the source's own loopback. The route has a single backend.
    Host,
    Outside,
}

#[derive(Debug, Clone)]
pub struct Route {
    pub from: End,
    pub(crate) kind: RouteKind,
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    /// Whether the port matters. If it does not, only the path is checked.
    pub(crate) has_port: bool,
    pub(crate) is_udp: bool,
    pub(crate) backends: Vec<Backend>,
    pub(crate) untried: usize,
    /// Whether packets that leave the source's networks pass the host's firewall. On a macvlan they do not.
    pub(crate) leaves_through_host: bool,
    /// Whether the address is on a link of the source's host. Then the destination itself has to answer ARP.
    pub(crate) is_neighbour: bool,
    /// The decision of the network that the packet leaves, if it enforces its policy.
    pub(crate) decision: Option<PolicyDecision>,
    pub(crate) mesh: Mesh,
}

fn protocol(is_udp: bool) -> Protocol {
    if is_udp { Protocol::Udp } else { Protocol::Tcp }
}

/// Returns the address and the published port at which a host reaches a service. See also [`through_host_access`].
pub fn through_own_host(
    state: &State,
    rights: Rights<'_>,
    from: &End,
    name: &str,
    to: &Destination,
) -> Option<(IpAddr, u16)> {
    let service = state.find_service(name).filter(|it| from.id.is_none() && rights.sees(*it))?;
    let mut ports = service.all_ingress().filter(|it| it.protocol == protocol(to.is_udp));
    let port = ports.find(|it| to.port.is_none_or(|port| [it.port, it.target].contains(&port)))?;
    let own = &state.nodes.get(&from.node)?.description;
    let mut addresses = [own.vtep].into_iter().chain(own.addresses.iter().copied());
    Some((addresses.find(|ip| port.for_clients().is_at(*ip)).or(port.host_ip())?, port.port))
}

/// Returns the addresses of a service on a network where the host of the source has an address too: the VIP, or those of its
/// tasks. The host's own resolver does not know the name.
pub fn through_host_access(state: &State, rights: Rights<'_>, from: &End, name: &str) -> Option<Vec<IpAddr>> {
    let (name, slot) = split_slot(name).map_or((name, None), |(service, slot)| (service, Some(slot)));
    let service = state.find_service(name).filter(|it| from.namespace.is_none() && rights.sees(*it))?;
    let network =
        from.networks(state).into_iter().find(|id| service.spec.networks.iter().any(|it| it.network == *id))?;
    let is_meant = |it: &&Task| slot.map_or(state.leads_clients_to(it), |n| it.is_live() && it.slot.to_string() == n);
    let tasks = state.tasks_of_service(service.id).filter(is_meant).flat_map(|it| &it.endpoints);
    let addresses: Vec<IpAddr> = match service.vips.get(&network).filter(|_| slot.is_none()) {
        Some(vip) => vip.v4.into_iter().map(IpAddr::V4).collect(),
        None => tasks.filter(|it| it.network == network).filter_map(|it| it.v4.map(IpAddr::V4)).collect(),
    };
    (!addresses.is_empty()).then_some(addresses)
}

pub(crate) fn no_backend(state: &State, service: &Service) -> String {
    let last = state.tasks_of_service(service.id).filter(|task| !task.status.message.is_empty()).last();
    let why = last.map(|task| format!("; {}: {}", task.name(), task.status.message)).unwrap_or_default();
    format!("no task of {} runs and is healthy{why}", service.spec.name)
}

/// The tasks to which the VIPs and the published ports of a service lead. There is at least one.
fn with_traffic<'a>(state: &'a State, service: &Service) -> Result<Vec<(&'a Task, End)>, Verdict> {
    let tasks = state.tasks_of_service(service.id).filter(|task| state.leads_clients_to(task));
    let ends: Vec<_> = tasks.filter_map(|task| Some((task, End::of_task(state, task)?))).collect();
    if ends.is_empty() { Err(without_backend(service, no_backend(state, service))) } else { Ok(ends) }
}

fn without_backend(service: &Service, message: String) -> Verdict {
    let should = format!("a task of {} takes the connection", service.spec.name);
    Verdict::broken(hop("backend", "", should), Code::NoBackend, message).about(service.spec.name.as_str())
}

/// Lists the tasks and the serving containers of a network that the caller may see, and whose endpoints match.
fn members(state: &State, rights: Rights<'_>, network: NetworkId, is_wanted: impl Fn(&[Endpoint]) -> bool) -> Vec<End> {
    let tasks = state.tasks_of_network(network).filter(|it| is_wanted(&it.endpoints) && rights.sees(*it));
    let containers = state.containers_of_network(network).filter(|it| is_wanted(&it.endpoints) && it.is_serving());
    let containers = containers.filter(|it| rights.sees(Object::Named(it.spec.name.as_str())));
    tasks.filter_map(|it| End::of_task(state, it)).chain(containers.map(|it| End::of_container(state, it))).collect()
}

impl Route {
    /// Predicts the route to `addresses`, which must not be empty. A destination that the caller may not see is treated
    /// as if it were outside the cluster.
    pub fn to(
        state: &State,
        rights: Rights<'_>,
        from: End,
        addresses: &[IpAddr],
        port: Option<u16>,
        is_udp: bool,
    ) -> Result<Self, Verdict> {
        let address = addresses[0];
        let networks: Vec<&Network> = from.networks(state).iter().filter_map(|id| state.networks.get(id)).collect();
        let way_out = gateway::default_route(networks.iter().map(|it| ((), it.spec.exit())));
        let mut route = Self {
            leaves_through_host: from.namespace.is_some() && way_out.is_some_and(|((), exit)| exit == Exit::Host),
            is_neighbour: state
                .nodes
                .get(&from.node)
                .is_some_and(|it| it.description.underlay.iter().any(|link| link.contains(&address))),
            from,
            kind: RouteKind::Outside,
            address,
            port: port.unwrap_or(CLOSED_PORT),
            has_port: port.is_some(),
            is_udp,
            backends: Vec::new(),
            untried: 0,
            decision: None,
            mesh: Mesh::default(),
        };
        let has_address = |it: &&Network| it.subnets().any(|subnet| subnet.net.contains(&address));
        let is_host = |it: &&Node| it.description.vtep == address || it.description.addresses.contains(&address);
        let own = state.nodes.get(&route.from.node).filter(|_| address.is_loopback() && route.from.namespace.is_none());
        if address.is_loopback() && own.is_none() {
            let itself = Backend { end: route.from.clone(), address, port: route.port, decision: None };
            (route.kind, route.backends, route.leaves_through_host) = (RouteKind::Host, vec![itself], false);
        } else if let Some(network) = networks.into_iter().find(has_address) {
            route.within(state, rights, network, addresses)?;
        }
        if matches!(route.kind, RouteKind::Outside) {
            let holder = state.holders(address).min_by_key(|node| node.liveness != Liveness::Ready);
            match own.or(holder).or_else(|| state.nodes.values().find(is_host)) {
                Some(node) => route.at_host(state, rights, node)?,
                None if state.floating.contains_key(&address) => {
                    let why = floating::unheld(state).remove(&address).unwrap_or_default();
                    return Err(Verdict::broken(
                        hop("port", "", format!("a host has {address}")),
                        Code::AddressUnheld,
                        why,
                    ));
                }
                None => route.beyond(state, rights)?,
            }
        }
        let mut hosts = BTreeSet::new();
        // Order the backends so that each host gets a probe before any gets a second one, and other hosts come first.
        route.backends.sort_by_key(|it| it.end.node == route.from.node);
        let (mut first, rest): (Vec<_>, Vec<_>) = route.backends.drain(..).partition(|it| hosts.insert(it.end.node));
        first.extend(rest);
        route.untried = first.len().saturating_sub(MAX_BACKENDS);
        first.truncate(MAX_BACKENDS);
        route.backends = first;
        route.consult_policies(state);
        Ok(route)
    }

    fn consult_policies(&mut self, state: &State) {
        let protocol = protocol(self.is_udp);
        let Some(network) = self.shared_network().map(|it| it.id) else {
            self.decision =
                PolicyDecision::outwards(state, &self.from, self.address, ExposedPort { number: self.port, protocol });
            return;
        };
        let open =
            self.backends.first().and_then(|to| policy::open_port(state, network, &self.from, &to.end, protocol));
        if let Some(open) = open.filter(|_| !self.has_port) {
            (self.port, self.has_port) = (open, true);
        }
        let port = self.has_port.then_some(ExposedPort { number: self.port, protocol });
        for backend in &mut self.backends {
            (backend.port, backend.decision) =
                (self.port, PolicyDecision::within(state, network, &self.from, &backend.end, port));
        }
    }

    fn within(
        &mut self,
        state: &State,
        rights: Rights<'_>,
        network: &Network,
        addresses: &[IpAddr],
    ) -> Result<(), Verdict> {
        let shared_network = SharedNetwork {
            id: network.id,
            name: network.name().to_string(),
            vni: network.vni,
            is_encrypted: state.encrypts(network),
        };
        let is_v4 = self.address.is_ipv4();
        let on_it = |endpoints: &[Endpoint]| {
            endpoints
                .iter()
                .filter(|it| it.network == network.id)
                .flat_map(Endpoint::addresses)
                .find(|ip| ip.is_ipv4() == is_v4)
        };
        let has_vip = |it: &&Service| {
            it.vips
                .get(&network.id)
                .is_some_and(|vip| [vip.v4.map(IpAddr::from), vip.v6.map(IpAddr::from)].contains(&Some(self.address)))
        };
        let (kind, ends) = match state.services_of_network(network.id).find(has_vip).filter(|it| rights.sees(*it)) {
            Some(service) => {
                let ends = with_traffic(state, service)?.into_iter().map(|(_, end)| end).collect();
                (RouteKind::Vip(shared_network, service.spec.name.to_string()), ends)
            }
            None => (
                RouteKind::Direct(shared_network),
                members(state, rights, network.id, |it| on_it(it).is_some_and(|ip| addresses.contains(&ip))),
            ),
        };
        let backend =
            |end: End| Some(Backend { address: on_it(&end.endpoints)?, port: self.port, decision: None, end });
        self.backends = ends.into_iter().filter_map(backend).collect();
        let team = |end: &End| Owner::team(end.owner(state));
        let is_foreign = |it: &&Backend| self.from.id.is_some() && team(&it.end) != team(&self.from);
        if let Some(other) = self.backends.iter().find(is_foreign).filter(|_| network.spec.driver.is_default_bridge()) {
            let (from, to) = (&self.from.name, &other.end.name);
            let message = format!("{from} and {to} belong to different teams, which the default bridge keeps apart");
            let hop = hop("source", &self.from.host, format!("it shares a network with {to}"));
            return Err(Verdict::broken(hop, Code::NoCommonNetwork, message));
        }
        let mut hosts =
            state.hosts_of_network(network.id).filter(|(_, it)| it.addresses().any(|ip| ip == self.address));
        if let Some((node, _)) = hosts.find(|(node, _)| self.from.namespace.is_some() || *node != self.from.node) {
            let (address, host) = (self.address, state.hostname(node));
            let message =
                format!("{address} is the address of host {host} on {}, and takes no connections", network.name());
            return Err(Verdict::broken(
                hop("backend", "", format!("a container has {address}")),
                Code::NoBackend,
                message,
            ));
        }
        let is_held =
            network.pools.iter().any(|pool| pool.is_used(self.address) || pool.subnet().gateway == self.address);
        if !self.backends.is_empty() {
            self.kind = kind;
        } else if !is_held && !matches!(network.spec.driver, Driver::Macvlan(_)) {
            let (address, name) = (self.address, network.name());
            let net =
                network.subnets().find(|it| it.net.contains(&address)).map(|it| it.net.to_string()).unwrap_or_default();
            let message = format!(
                "nothing on {name} has the address {address}: a task that had it has ended, or the subnet {net} hides a machine outside"
            );
            return Err(Verdict::broken(
                hop("backend", "", format!("a container has {address}")),
                Code::NoBackend,
                message,
            ));
        }
        // Any other address of a macvlan is on the LAN. On other networks, it belongs to the gateway or to a guest.
        self.leaves_through_host = false;
        Ok(())
    }

    fn at_host(&mut self, state: &State, rights: Rights<'_>, node: &Node) -> Result<(), Verdict> {
        let ingress = End::of_node(state, node.id);
        let (address, port, protocol) = (self.address, self.port, protocol(self.is_udp));
        let fits = |it: &PublishedPort| (it.host_port, it.protocol) == (port, protocol) && it.is_at(address);
        let target = |ports: &[PublishedPort]| ports.iter().find(|it| fits(it)).map(|it| it.container_port);
        let is_asked = |it: &IngressPort| fits(&it.for_clients());
        let of_service = state.publishing().find(|it| rights.sees(*it) && it.all_ingress().any(is_asked));
        let (service, ends) = if let Some(service) = of_service {
            // Each task is reached at the target that its own version names.
            let with_target = |(task, end): (&Task, End)| {
                let ports = service.former.get(&task.spec_version).map_or(&service.ingress, |former| &former.ingress);
                Some((end, ports.iter().find(|it| is_asked(it))?.target))
            };
            let mut ends: Vec<(End, u16)> = with_traffic(state, service)?.into_iter().filter_map(with_target).collect();
            if ends.is_empty() {
                let message = format!("the tasks of {} that run have a version without port {port}", service.spec.name);
                return Err(without_backend(service, message));
            }
            // A host that has tasks of the service does not forward to other hosts.
            if ends.iter().any(|(end, _)| end.node == node.id) {
                ends.retain(|(end, _)| end.node == node.id);
            }
            let is_in_mesh =
                |id: &NodeId| node.index.and(state.nodes.get(id)).is_some_and(|other| other.index.is_some());
            let networks = ends.iter().flat_map(|(end, _)| &end.endpoints).map(|it| it.network);
            let networks = networks.chain(service.spec.networks.iter().map(|it| it.network));
            self.mesh = Mesh {
                peers: ends.iter().map(|(end, _)| end.node).filter(is_in_mesh).collect(),
                is_encrypted: state.is_encrypted()
                    || networks.filter_map(|id| state.networks.get(&id)).any(|it| state.encrypts(it)),
            };
            (Some(service.id), ends)
        } else {
            let tasks = state.tasks_of_node(node.id).filter(|it| rights.sees(*it));
            let tasks = tasks.filter_map(|it| Some((target(&it.ports)?, End::of_task(state, it)?)));
            let containers =
                state.containers_of_node(node.id).filter(|it| rights.sees(Object::Named(it.spec.name.as_str())));
            let containers = containers.filter_map(|it| Some((target(&it.ports)?, End::of_container(state, it))));
            let Some((target, end)) = tasks.chain(containers).next() else {
                if !self.has_port && !self.is_udp {
                    // Probe the control port, because it is the only one that every host's firewall must allow.
                    self.port = node.description.control_addr.port();
                }
                let host = Backend { end: ingress, address, port: self.port, decision: None };
                (self.kind, self.backends) = (RouteKind::Host, vec![host]);
                return Ok(());
            };
            (None, vec![(end, target)])
        };
        let backend = |(end, port): (End, u16)| {
            let own =
                end.endpoints.iter().flat_map(Endpoint::addresses).min_by_key(|ip| ip.is_ipv4() != address.is_ipv4());
            Backend { address: own.unwrap_or(address), port, decision: None, end }
        };
        (self.kind, self.backends) =
            (RouteKind::Published { ingress, service }, ends.into_iter().map(backend).collect());
        Ok(())
    }

    /// Prepares a route to the outside. It fails if the address belongs to a network that the source is not on.
    fn beyond(&mut self, state: &State, rights: Rights<'_>) -> Result<(), Verdict> {
        if !self.has_port {
            (self.port, self.has_port) = (OUTSIDE_PORT, true);
        }
        let own = || self.from.networks(state).into_iter();
        // A host can reach its own bridges, but its containers cannot reach each other's.
        let is_apart = |it: &Network| {
            it.vni.is_some() || (it.spec.driver.node() == Some(self.from.node) && self.from.namespace.is_some())
        };
        let is_used = |it: &&Network| {
            is_apart(it)
                && it.subnets().all(|subnet| subnet.gateway != self.address)
                && it.pools.iter().any(|pool| pool.is_used(self.address))
        };
        let other = state.networks.values().filter(is_used).find(|it| rights.knows_of(Object::Network(it)));
        let Some(other) = other.filter(|it| own().all(|id| id != it.id)) else { return Ok(()) };
        let own = Some(network_names(state, own()).join(", "))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| "no network".to_owned());
        let access = match (self.from.namespace, other.spec.host_access) {
            (Some(_), _) => "",
            (None, false) => ", which has no host access",
            (None, true) => ", where only hosts with its containers have an address",
        };
        let message = format!("{} is on {own}, and {} on {}{access}", self.from.name, self.address, other.name());
        Err(Verdict::broken(
            hop("source", &self.from.host, format!("it is on {}", other.name())),
            Code::NoCommonNetwork,
            message,
        ))
    }

    pub(crate) fn shared_network(&self) -> Option<&SharedNetwork> {
        match &self.kind {
            RouteKind::Vip(shared_network, _) | RouteKind::Direct(shared_network) => Some(shared_network),
            RouteKind::Published { .. } | RouteKind::Host | RouteKind::Outside => None,
        }
    }

    /// Whether the packets go to anything but a workload of the cluster.
    pub fn leaves_cluster(&self) -> bool {
        matches!(self.kind, RouteKind::Outside | RouteKind::Host)
    }
}
