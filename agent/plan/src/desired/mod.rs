//! What an assignment means for this host's kernel.

mod bridge;
mod cache;
mod container;
mod host;
mod macvlan;
mod members;
mod mesh;
mod on_host;
mod overlay;
mod policy;
mod ports;
mod same;
mod settings;
mod tunnel;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_common::{
    LinkName, MacAddr, Mtu, NetworkId, NodeId, Subnet, Vtep, WorkloadId,
    assignment::{Assignment, Endpoints, NetworkAssignment, NetworkKind, NodeAssignment},
    gateway::{self, Exit},
    guest::Wiring,
    task::Endpoint,
    tunnel::{PublicKey, TunnelDuty},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

pub use ports::{mesh_port, route_target};
pub use same::is_same_network;

use crate::{
    listen::{Listener, Listeners},
    names,
    nft::Admission,
    nft::{self, Table},
    ns::Ns,
    routing::others::OtherRouting,
    shared::Shared,
    world::{LinkKind, Namespace, Route, World},
};
use cache::Cache;
use members::Members;
use settings::Settings;

/// What the plan must know about the host itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostFacts {
    pub vtep: Vtep,
    /// The local address to which a router translates `vtep`, if this host is behind NAT.
    pub translated: Option<IpAddr>,
    pub underlay_mtu: Mtu,
    /// Whether no other program filters incoming packets. A filter might need conntrack to track those packets.
    pub is_unfiltered: bool,
    pub admission: Admission,
    /// Whether the kernel supports our own timeout for idle connections (CONFIG_NF_CONNTRACK_TIMEOUT).
    pub keeps_idle: bool,
    /// Whether rules may change the headers of a packet.
    pub rewrites: bool,
    /// Whether the kernel has IPv6 at all. It has none after a boot with `ipv6.disable=1`.
    pub has_ipv6: bool,
    pub routing: OtherRouting,
    /// Published ports at which the resolver process cannot listen, usually because another program uses them.
    pub closed: BTreeSet<Listener>,
    /// The keys of other hosts that answer through this host's links of turns.
    pub answering: BTreeSet<PublicKey>,
    /// The guests whose containers have a default route on another link, such as that of their runtime's own network.
    /// Their answers to clients outside might leave there.
    pub routed_elsewhere: BTreeSet<WorkloadId>,
}

/// Computes successive desired worlds, and reuses the parts that have not changed.
#[derive(Debug, Default)]
pub struct Desired {
    key: Option<CacheKey>,
    parts: Parts,
}

/// The inputs that all parts of a world depend on. They rarely change, and a change empties all caches.
#[derive(Debug, PartialEq)]
struct CacheKey {
    node: NodeId,
    data_path_port: u16,
    vtep: Vtep,
    translated: Option<IpAddr>,
    underlay_mtu: Mtu,
    networks: BTreeMap<NetworkId, NetworkAssignment>,
}

/// The cached parts of the last world. Most changes affect only one of them.
#[derive(Debug, Default)]
struct Parts {
    containers: Cache<WorkloadId, (Vec<Endpoint>, bool, Settings), on_host::ContainerParts>,
    ports: Cache<(), ports::Inputs, Shared<ports::Ports>>,
    members: BTreeMap<NetworkId, Members>,
    sandboxes: Cache<NetworkId, overlay::Inputs, Shared<Namespace>>,
    tunnel: Cache<(), tunnel::Inputs, Shared<Namespace>>,
    mesh: Cache<(), mesh::Inputs, Shared<Namespace>>,
    guards: Guards,
    host: Cache<(), nft::HostRules, Shared<Table>>,
}

/// The chains of each namespace's bridge ports.
#[derive(Debug, Default)]
struct Guards(BTreeMap<Ns, Cache<String, nft::Port, Shared<nft::Chain>>>);

/// Computes the desired network state once, without a cache: see [`Desired::world`].
pub fn desired(assignment: &Assignment, host: &HostFacts, tasks: &BTreeSet<WorkloadId>) -> World {
    Desired::default().world(assignment, host, tasks)
}

impl Desired {
    /// The desired network state, in which every task and container of `tasks` has a namespace and is connected to its
    /// networks. An overlay exists on this host while one of `tasks` is on it. A bridge network exists while it is in
    /// the assignment.
    pub fn world(&mut self, assignment: &Assignment, host: &HostFacts, tasks: &BTreeSet<WorkloadId>) -> World {
        let Some(cx) = Context::of(assignment, host, tasks) else {
            return World { namespaces: [(Ns::Host, Namespace::empty_host().into())].into() };
        };
        let ports = self.ports(&cx);
        let world = world(&cx, &ports, &mut self.parts);
        self.parts.guards.0.retain(|ns, _| world.namespaces.contains_key(ns));
        world
    }

    /// The ports at which the host must listen for `tasks`, including those in [`HostFacts::closed`].
    pub fn listeners(
        &mut self,
        assignment: &Assignment,
        host: &HostFacts,
        tasks: &BTreeSet<WorkloadId>,
    ) -> Shared<Listeners> {
        Context::of(assignment, host, tasks).map(|cx| self.ports(&cx).listeners.clone()).unwrap_or_default()
    }

    /// The published ports. It first empties the caches if their common inputs have changed.
    fn ports(&mut self, cx: &Context<'_>) -> Shared<ports::Ports> {
        if !self.key.as_ref().is_some_and(|key| key.is_of(cx)) {
            *self = Self { key: Some(CacheKey::of(cx)), ..Self::default() };
        }
        self.parts.ports.get((), ports::Inputs::of(cx), |_| ports::of(cx).into())
    }
}

impl CacheKey {
    fn of(cx: &Context<'_>) -> Self {
        let NodeAssignment { id: node, data_path_port, .. } = *cx.node;
        let HostFacts { vtep, translated, underlay_mtu, .. } = *cx.host;
        Self { node, data_path_port, vtep, translated, underlay_mtu, networks: cx.assignment.networks.clone() }
    }

    fn is_of(&self, cx: &Context<'_>) -> bool {
        (self.node, self.data_path_port) == (cx.node.id, cx.node.data_path_port)
            && (self.vtep, self.translated, self.underlay_mtu)
                == (cx.host.vtep, cx.host.translated, cx.host.underlay_mtu)
            && self.networks == cx.assignment.networks
    }
}

impl Guards {
    /// The anti-spoofing table for these bridge ports: each container may send only from its own addresses.
    fn table(&mut self, ns: Ns, ports: &[nft::Port]) -> Option<Table> {
        let chains = self.0.entry(ns).or_default();
        chains.evict_unused();
        nft::ports(ports, |port| chains.get(port.link.clone(), port.clone(), |port| nft::port(port).into()))
    }
}

fn world(cx: &Context<'_>, ports: &ports::Ports, parts: &mut Parts) -> World {
    let mut world = World::default();
    parts.sandboxes.evict_unused();
    for (id, network) in &cx.assignment.networks {
        if let NetworkKind::Overlay { vni, .. } = network.kind
            && cx.on(*id).next().is_some()
        {
            let Parts { members, sandboxes, guards, .. } = &mut *parts;
            let (inputs, members) = (overlay::Inputs::of(cx, *id, ports), members.entry(*id).or_default());
            inputs.follow(members, cx.node.id);
            let namespace = |inputs: &_| cx.fitted(overlay::namespace(cx, network, vni, inputs, members, guards));
            world.namespaces.insert(Ns::Sandbox(*id), sandboxes.get(*id, inputs, namespace));
        }
    }
    parts.members.retain(|id, _| world.namespaces.contains_key(&Ns::Sandbox(*id)));
    parts.mesh.evict_unused();
    if let Some(inputs) = cx.mesh.clone() {
        world.namespaces.insert(Ns::Mesh, parts.mesh.get((), inputs, |inputs| cx.fitted(inputs.namespace(cx))));
    }
    parts.tunnel.evict_unused();
    if let Some(inputs) = tunnel::Inputs::of(cx, &parts.members) {
        world.namespaces.insert(Ns::Tunnel, parts.tunnel.get((), inputs, |inputs| cx.fitted(inputs.namespace())));
    }
    if let Some(hosts) = cx.trial() {
        let trial = crate::trial::namespace(cx.host.vtep, cx.local_address(), cx.node.data_path_port, hosts);
        world.namespaces.insert(Ns::Trial, trial.into());
    }
    parts.containers.evict_unused();
    let (mut wired, mut settings) = (BTreeMap::new(), Settings::of(cx.assignment));
    for (id, endpoints) in &cx.local {
        let inputs = (endpoints.to_vec(), cx.may_route(*id), settings.remove(id).unwrap_or_default());
        let container = parts.containers.get(*id, inputs, |(.., own)| container::wired(cx, *id, endpoints, own));
        if !cx.is_moved(*id) {
            world.namespaces.insert(cx.ns(*id), container.namespace.clone());
        }
        wired.insert(*id, container);
    }
    world.namespaces.insert(Ns::Host, cx.fitted(host::namespace(cx, ports, &wired, parts)));
    world
}

/// The link of the host's namespace that belongs to a network.
pub fn link_of(id: NetworkId, network: &NetworkAssignment) -> LinkName {
    match &network.kind {
        NetworkKind::Overlay { vni, .. } => names::host_uplink(*vni),
        NetworkKind::Bridge(options) => names::bridge_of(id, options),
        NetworkKind::Macvlan { parent, .. } => parent.clone(),
    }
}

/// The tasks, containers and guests with a namespace of their own on this host, and their endpoints.
fn local<'a>(assignment: &'a Assignment, wanted: &BTreeSet<WorkloadId>) -> BTreeMap<WorkloadId, &'a [Endpoint]> {
    let tasks = assignment.tasks.iter().map(|(id, task)| (*id, task.endpoints.as_slice()));
    let containers = assignment.containers.iter().filter(|(_, c)| c.spec.networking.is_own());
    let containers = containers.map(|(id, container)| (*id, container.endpoints.as_slice()));
    let guests = assignment.guests.iter().map(|(id, guest)| (*id, std::slice::from_ref(&guest.endpoint)));
    tasks.chain(containers).chain(guests).filter(|(id, _)| wanted.contains(id)).collect()
}

/// Everything that a world is computed from.
struct Context<'a> {
    assignment: &'a Assignment,
    node: &'a NodeAssignment,
    host: &'a HostFacts,
    local: BTreeMap<WorkloadId, &'a [Endpoint]>,
    mesh: Option<mesh::Inputs>,
}

impl<'a> Context<'a> {
    /// Returns `None` if this host has no assignment.
    fn of(assignment: &'a Assignment, host: &'a HostFacts, tasks: &BTreeSet<WorkloadId>) -> Option<Self> {
        let node = assignment.node.as_ref()?;
        let cx = Self { assignment, node, host, local: local(assignment, tasks), mesh: None };
        Some(Self { mesh: mesh::Inputs::of(&cx), ..cx })
    }

    /// The namespace without what this host's kernel lacks.
    fn fitted(&self, mut namespace: Namespace) -> Shared<Namespace> {
        if !self.host.has_ipv6 {
            namespace.strip_ipv6();
        }
        namespace.into()
    }

    /// The address from which this host sends unencrypted VXLAN packets.
    fn local_address(&self) -> IpAddr {
        self.host.translated.unwrap_or(self.host.vtep)
    }

    /// The other hosts of this host's trial, if there are any.
    fn trial(&self) -> Option<&'a BTreeSet<Vtep>> {
        if let TunnelDuty::Trial(hosts) = &self.node.tunnel { Some(hosts).filter(|it| !it.is_empty()) } else { None }
    }

    fn ns(&self, id: WorkloadId) -> Ns {
        if self.assignment.guests.contains_key(&id) { Ns::Guest(id) } else { Ns::Task(id) }
    }

    /// The name of an endpoint's link in the container.
    fn link(&self, id: WorkloadId, endpoint: &Endpoint) -> LinkName {
        let guest = self.assignment.guests.get(&id);
        guest.map_or_else(|| names::eth(endpoint.link), |guest| guest.spec.key.link.clone())
    }

    /// The kind of the link that leads to an endpoint.
    fn to(&self, id: WorkloadId, endpoint: &Endpoint) -> LinkKind {
        match self.is_moved(id) {
            true => LinkKind::Loose { end: names::moved(id) },
            false => LinkKind::Veth { peer: Some((self.ns(id), self.link(id, endpoint))) },
        }
    }

    fn is_moved(&self, id: WorkloadId) -> bool {
        self.assignment.guests.get(&id).is_some_and(|guest| guest.spec.wiring == Wiring::Moved)
    }

    /// Whether a container gets default routes through its networks.
    fn may_route(&self, id: WorkloadId) -> bool {
        !self.assignment.guests.contains_key(&id) || self.assignment.routes_guest(id)
    }

    fn network(&self, id: NetworkId) -> Option<&'a NetworkAssignment> {
        self.assignment.networks.get(&id)
    }

    /// The endpoints of a network on this host.
    fn on(&self, network: NetworkId) -> impl Iterator<Item = (WorkloadId, &'a Endpoint)> {
        let all = self.local.iter().flat_map(|(id, endpoints)| endpoints.iter().map(|e| (*id, e)));
        all.filter(move |(_, e)| e.network == network)
    }

    /// The addresses on a network of this host's containers that reach no link-local address.
    fn kept_from_link_local(&self, network: NetworkId) -> nft::Addresses {
        let Assignment { tasks, containers, .. } = self.assignment;
        let is_kept = |id: &WorkloadId| {
            tasks.get(id).is_some_and(|it| it.blocks_link_local)
                || containers.get(id).is_some_and(|it| it.blocks_link_local)
        };
        self.on(network).filter(|(id, _)| is_kept(id)).flat_map(|(_, endpoint)| endpoint.addresses()).collect()
    }

    /// The endpoints of a network on all hosts.
    fn endpoints(&self, network: NetworkId) -> Endpoints {
        self.assignment.endpoints.get(&network).cloned().unwrap_or_default()
    }

    fn mtu(&self, network: &NetworkAssignment) -> Mtu {
        let underlay = self.host.underlay_mtu;
        let default = match network.kind {
            NetworkKind::Overlay { encrypted, .. } => {
                let least = network.underlay.unwrap_or(underlay).min(underlay);
                least.inside_overlay(self.host.vtep, encrypted)
            }
            NetworkKind::Bridge(_) | NetworkKind::Macvlan { .. } => underlay.min(Mtu::ETHERNET),
        };
        network.mtu.unwrap_or(default)
    }

    /// The endpoints that have an address of one family.
    fn ways(&self, endpoints: &'a [Endpoint], is_v4: bool) -> impl Iterator<Item = (WayOut<'a>, Exit)> {
        endpoints.iter().filter_map(move |endpoint| {
            let network = self.network(endpoint.network)?;
            let subnet = network.subnets.iter().find(|s| s.net.addr().is_ipv4() == is_v4)?;
            let own = address(endpoint, subnet)?.addr();
            let exit = Exit::of(network.internal, matches!(network.kind, NetworkKind::Macvlan { .. }));
            Some((WayOut { endpoint, network, own, gateway: subnet.gateway }, exit))
        })
    }

    /// The endpoint that carries the container's default route for one address family.
    fn way_out(&self, endpoints: &'a [Endpoint], is_v4: bool) -> Option<WayOut<'a>> {
        gateway::default_route(self.ways(endpoints, is_v4)).map(|(way, _)| way)
    }
}

impl Context<'_> {
    /// The subnets of one address family in which a container would answer a client directly, unseen by this host: all of its
    /// own, except that of a bridge with its default route.
    fn unseen_subnets(&self, id: WorkloadId, is_v4: bool) -> impl Iterator<Item = IpNet> {
        let endpoints = self.local.get(&id).copied().unwrap_or_default();
        let way = self.way_out(endpoints, is_v4).filter(|way| matches!(way.network.kind, NetworkKind::Bridge(_)));
        let way = way.map(|way| way.endpoint.network);
        let container = self.assignment.guests.get(&id).map(|guest| &guest.spec.key.container);
        let guests = container
            .into_iter()
            .flat_map(|it| self.assignment.guests.values().filter(move |guest| guest.spec.key.container == *it));
        let all = endpoints.iter().chain(guests.map(|guest| &guest.endpoint));
        let others = all.map(|e| e.network).filter(move |network| Some(*network) != way);
        let subnets = others.filter_map(|network| self.network(network)).flat_map(|network| &network.subnets);
        subnets.map(|subnet| subnet.net).filter(move |net| net.addr().is_ipv4() == is_v4)
    }
}

/// A container's endpoint, with its address and its gateway of one family.
struct WayOut<'a> {
    endpoint: &'a Endpoint,
    network: &'a NetworkAssignment,
    own: IpAddr,
    gateway: IpAddr,
}

/// An endpoint's address in a subnet of its network.
fn address(endpoint: &Endpoint, subnet: &Subnet) -> Option<IpNet> {
    let ip = match subnet.net {
        IpNet::V4(_) => endpoint.v4.map(IpAddr::V4),
        IpNet::V6(_) => endpoint.v6.map(IpAddr::V6),
    };
    ip.and_then(|ip| IpNet::new(ip, subnet.net.prefix_len()).ok())
}

/// A bridge port at which only this endpoint may send.
fn guarded_port(link: &LinkName, endpoint: &Endpoint, network: &NetworkAssignment) -> nft::Port {
    nft::Port {
        link: link.to_string(),
        mac: endpoint.mac,
        v4: endpoint.v4,
        v6: endpoint.v6,
        alone: false,
        team: None,
        bridge: gateway_mac(network),
        published: BTreeSet::new(),
    }
}

fn has_v6(network: &NetworkAssignment) -> bool {
    network.subnets.iter().any(|s| s.net.addr().is_ipv6())
}

/// The MAC address of a network's bridge. It comes from the first gateway.
fn gateway_mac(network: &NetworkAssignment) -> Option<MacAddr> {
    network.subnets.first().map(|s| match s.gateway {
        IpAddr::V4(ip) => MacAddr::of_v4(ip),
        IpAddr::V6(ip) => MacAddr::of_v6(ip),
    })
}

fn gateways(network: &NetworkAssignment) -> impl Iterator<Item = IpNet> {
    network.subnets.iter().filter_map(|s| IpNet::new(s.gateway, s.net.prefix_len()).ok())
}

fn sysctls<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Shared<BTreeMap<String, String>> {
    let all: BTreeMap<_, _> = settings.into_iter().map(|(path, value)| (path.to_owned(), value.to_owned())).collect();
    all.into()
}

fn default_route(via: IpAddr, link: LinkName) -> Route {
    let to = match via {
        IpAddr::V4(_) => IpNet::V4(Ipv4Net::default()),
        IpAddr::V6(_) => IpNet::V6(Ipv6Net::default()),
    };
    Route { to, via: Some(via), link }
}
