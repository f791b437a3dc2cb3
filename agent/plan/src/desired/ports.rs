//! Published ports: which port of the host leads to which container, and over which link.

mod ingress;
mod routes;

use ipnet::IpNet;
use shoal_common::{
    LinkName, NetworkId, ServiceId, WorkloadId,
    assignment::{ContainerAssignment, GuestAssignment, IngressAssignment, NetworkKind, TaskAssignment},
    container::Wanted,
    gateway::{self, PortWay},
    mesh::NodeIndex,
    port::{Protocol, PublishedPort},
    task::DesiredState,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use super::{Context, settings::Settings};
use crate::{
    listen::{Listener, ListenerTargets, Listeners, Publisher},
    names,
    nft::{Backend, Balanced, Detours, Publication, backend, targets_here},
    shared::{Set, Shared},
    transit::Transit,
    world::Forwards,
};

pub use ingress::mesh_port;
pub(super) use routes::awaits_route_ports;
pub use routes::route_target;

#[derive(Debug, Clone, Default)]
pub(super) struct Ports {
    pub(super) host: Shared<Vec<Publication>>,
    pub(super) detours: Shared<Detours>,
    /// The ports at the sandboxes' ends of the uplinks that only routes use.
    pub(super) route_entrances: Shared<BTreeSet<SocketAddr>>,
    /// Published ports of services.
    pub(super) ingress: Shared<Vec<Balanced>>,
    /// The ports of services whose connections may lead to other hosts.
    pub(super) forwarded: Shared<BTreeSet<(Protocol, u16)>>,
    /// The address families in which new connections go to other hosts.
    pub(super) forwards: Forwards,
    /// The DNAT rules of each overlay's sandbox, from its end of the uplink to a container. They exist for as long as
    /// the container does, so they are in place before a rule of the host sends connections there.
    pub(super) sandboxes: BTreeMap<NetworkId, Shared<Vec<Publication>>>,
    /// The same rules, by their target: the port at the sandbox's end of the uplink.
    entrances: BTreeMap<(NetworkId, Way, SocketAddr), u16>,
    /// The ports of containers on each overlay that could not answer the host's end of the uplink, and so see their gateway.
    pub(super) routed: BTreeMap<NetworkId, BTreeSet<SocketAddr>>,
    self_managed: BTreeSet<WorkloadId>,
    taken: BTreeSet<(Protocol, SocketAddr)>,
    /// The ports at each address on this host to which the host's own rules lead.
    pub(super) targets: BTreeMap<IpAddr, BTreeSet<(Protocol, u16)>>,
    /// The host's links over which connections from the host to 127.0.0.1 reach a container.
    pub(super) loopback: BTreeSet<LinkName>,
    pub(super) listeners: Shared<Listeners>,
    /// Backends whose established connections may go on.
    pub(super) alive: Set<Backend>,
}

/// What the ports are computed from, besides the networks. A workload without ports is not among it, so its start costs
/// the same on a host with thousands of ports.
#[derive(Debug, PartialEq)]
pub(super) struct Inputs {
    ingress: BTreeMap<ServiceId, Arc<IngressAssignment>>,
    /// Each workload comes with whether it has its namespace here.
    containers: Vec<(WorkloadId, bool, Arc<ContainerAssignment>)>,
    tasks: Vec<(WorkloadId, bool, Arc<TaskAssignment>)>,
    guests: Vec<(WorkloadId, bool, Arc<GuestAssignment>)>,
    closed: BTreeSet<Listener>,
    routed_elsewhere: BTreeSet<WorkloadId>,
    self_managed: BTreeSet<WorkloadId>,
    index: Option<NodeIndex>,
    serves: bool,
}

impl Inputs {
    pub(super) fn of(cx: &Context<'_>) -> Self {
        fn rows<T>(
            cx: &Context<'_>,
            all: &BTreeMap<WorkloadId, Arc<T>>,
            has_ports: impl Fn(&T) -> bool,
        ) -> Vec<(WorkloadId, bool, Arc<T>)> {
            let publishing = all.iter().filter(|(_, row)| has_ports(row));
            publishing.map(|(id, row)| (*id, cx.local.contains_key(id), Arc::clone(row))).collect()
        }
        let ingress = &cx.assignment.ingress;
        let publishing = cx.assignment.guests.values().filter(|it| !it.ports.is_empty());
        let publishing = BTreeSet::from_iter(publishing.map(|it| &it.spec.key.container));
        Self {
            ingress: ingress.clone(),
            containers: rows(cx, &cx.assignment.containers, |it| !it.ports.is_empty()),
            tasks: rows(cx, &cx.assignment.tasks, |it| {
                !it.ports.is_empty() || !it.route_ports.is_empty() || ingress.contains_key(&it.service)
            }),
            guests: rows(cx, &cx.assignment.guests, |it| publishing.contains(&it.spec.key.container)),
            closed: cx.host.closed.clone(),
            routed_elsewhere: cx.host.routed_elsewhere.clone(),
            self_managed: self_managed(cx),
            index: cx.node.mesh.map(|own| own.index),
            serves: cx.mesh.as_ref().is_some_and(|mesh| mesh.serves()),
        }
    }
}

fn self_managed(cx: &Context<'_>) -> BTreeSet<WorkloadId> {
    Settings::of(cx.assignment).into_iter().filter(|(_, it)| it.is_self_managed).map(|(id, _)| id).collect()
}

pub(super) fn of(cx: &Context<'_>) -> Ports {
    let mut ports = Ports { self_managed: self_managed(cx), ..Ports::default() };
    let containers = cx.assignment.containers.iter().map(|(id, c)| (*id, &c.ports, c.wanted == Wanted::Running));
    let tasks = cx.assignment.tasks.iter().map(|(id, t)| (*id, &t.ports, t.desired == DesiredState::Running));
    let guests = cx.assignment.guests.iter().map(|(id, guest)| (*id, &guest.ports, true));
    for (id, published, is_wanted) in containers.chain(tasks).chain(guests) {
        for is_v4 in [true, false] {
            for port in published {
                if is_wanted {
                    ports.publish(cx, id, port, is_v4);
                } else {
                    ports.inwards(cx, id, port.container_port, is_v4, Way::Published(port.protocol));
                }
            }
        }
    }
    for (service, ingress) in &cx.assignment.ingress {
        ports.balance_all(cx, *service, ingress);
    }
    for to in ports.ingress.iter().filter(|port| port.elsewhere).flat_map(|port| &port.to) {
        ports.forwards.v4 |= to.is_ipv4();
        ports.forwards.v6 |= to.is_ipv6();
    }
    for (transport, to) in targets_here(&ports.host, &ports.ingress) {
        ports.targets.entry(to.ip()).or_default().insert((transport, to.port()));
    }
    for (id, task) in &cx.assignment.tasks {
        ports.route(cx, *id, task);
    }
    ports
}

/// The multiplier that turns a task's ID into a port offset in the sandbox. It is odd, so 65,536 consecutive tasks get
/// different ports. It is large, so tasks with adjacent IDs and adjacent ports do not collide.
const PORT_STRIDE: u16 = 40_503;

/// How connections come to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Published(Protocol),
    Route,
}

/// A port of the host.
#[derive(Clone, Copy)]
struct Entry {
    transport: Protocol,
    port: u16,
}

/// Where the host sends connections for a container on this host, and over which link.
struct LocalTarget {
    to: SocketAddr,
    link: LinkName,
}

impl Ports {
    fn publish(&mut self, cx: &Context<'_>, id: WorkloadId, port: &PublishedPort, is_v4: bool) {
        let Some(host_ip) = host_ip(port, is_v4) else { return };
        let entry = Entry { transport: port.protocol, port: port.host_port };
        let inwards = self.inwards(cx, id, port.container_port, is_v4, Way::Published(entry.transport));
        let behind = match &inwards {
            Some(inwards) => Some(inwards.to),
            None => {
                self.inwards(cx, id, port.container_port, !is_v4, Way::Published(entry.transport)).map(|other| other.to)
            }
        };
        let Some(behind) = behind else { return };
        let at = SocketAddr::new(host_ip.unwrap_or(unspecified(is_v4)), entry.port);
        let listener = Listener { transport: entry.transport, at };
        // Other runtimes decide themselves whether a guest may have a port. Docker leaves that to the plugin.
        if !cx.assignment.guests.contains_key(&id) || cx.is_moved(id) {
            self.listeners.insert(listener, ListenerTargets { publisher: Publisher::Container(id), to: vec![behind] });
        }
        // The kernel accepts no answers to `::1` from a link, so connections from `::1` are not translated.
        let is_led = !(cx.host.closed.contains(&listener) || (at.is_ipv6() && at.ip().is_loopback()));
        if let Some(LocalTarget { to, link }) = inwards.filter(|_| is_led) {
            self.host.push(Publication { host_ip, transport: entry.transport, port: entry.port, to });
            self.by_loopback(link, is_v4);
        }
    }

    fn inwards(&mut self, cx: &Context<'_>, id: WorkloadId, port: u16, is_v4: bool, by: Way) -> Option<LocalTarget> {
        let way = gateway::of_ports(cx.ways(cx.local.get(&id)?, is_v4));
        let PortWay { link: way, is_detour } = way.filter(|way| is_v4 || !way.link.network.ipv6_is_outgoing)?;
        // Another link of the same container may have its default route.
        let is_detour = is_detour || !cx.may_route(id) || cx.host.routed_elsewhere.contains(&id);
        let to = SocketAddr::new(way.own, port);
        let inwards = match &way.network.kind {
            NetworkKind::Overlay { vni, .. } => {
                let pair = Transit::of(*vni);
                let transit = if is_v4 { pair.sandbox4.into() } else { pair.sandbox6.into() };
                // A VPN leaves its container no route to the host's end of the uplink.
                if is_detour || self.self_managed.contains(&id) {
                    self.routed.entry(way.endpoint.network).or_default().insert(to);
                }
                let to = self.by_sandbox(way.endpoint.network, transit, id, by, to)?;
                LocalTarget { to, link: names::host_uplink(*vni) }
            }
            NetworkKind::Bridge(options) => LocalTarget { to, link: names::bridge_of(way.endpoint.network, options) },
            NetworkKind::Macvlan { .. } => return None,
        };
        self.alive.insert(backend(inwards.to));
        let everybody = IpNet::new_assert(unspecified(is_v4), 0);
        let unseen = if is_detour { vec![everybody] } else { cx.unseen_subnets(id, is_v4).collect() };
        for subnet in unseen {
            self.detours.entry(subnet).or_default().insert(inwards.to);
        }
        Some(inwards)
    }

    fn by_loopback(&mut self, link: LinkName, is_v4: bool) {
        if is_v4 {
            self.loopback.insert(link);
        }
    }

    /// A connection to a container on an overlay is translated twice: from the host to the sandbox, and from there to
    /// the container. Adds the second translation, and returns the target of the first.
    fn by_sandbox(
        &mut self,
        network: NetworkId,
        transit: IpAddr,
        id: WorkloadId,
        by: Way,
        to: SocketAddr,
    ) -> Option<SocketAddr> {
        if let Some(port) = self.entrances.get(&(network, by, to)) {
            return Some(SocketAddr::new(transit, *port));
        }
        // The port depends only on the container and its port. So connections keep their way when another container is
        // removed. Two containers collide about once in 65,000 times; then the second takes the next port.
        let (transport, offset) = match by {
            Way::Published(transport) => (transport, 0),
            Way::Route => (Protocol::Tcp, 1 << 15),
        };
        let first = to.port().wrapping_add((id.0 as u16).wrapping_mul(PORT_STRIDE)).wrapping_add(offset).max(1);
        let mut candidates = (first..=u16::MAX).chain(1..first);
        let port = candidates.find(|port| self.taken.insert((transport, SocketAddr::new(transit, *port))))?;
        self.entrances.insert((network, by, to), port);
        self.sandboxes.entry(network).or_default().push(Publication { host_ip: Some(transit), transport, port, to });
        Some(SocketAddr::new(transit, port))
    }
}

fn unspecified(is_v4: bool) -> IpAddr {
    if is_v4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// The address of one family at which a port is published. `Some(None)` means all addresses, and `None` means none.
fn host_ip(port: &PublishedPort, is_v4: bool) -> Option<Option<IpAddr>> {
    match port.host_ip {
        None => Some(None),
        Some(ip) if ip.is_ipv4() != is_v4 => None,
        Some(ip) if ip.is_unspecified() => Some(None),
        Some(ip) => Some(Some(ip)),
    }
}
