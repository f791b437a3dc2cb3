//! Published ports: which port of the host leads to which container, and over which link.

use ipnet::IpNet;
use shoal_common::{
    LinkName, NetworkId, ServiceId, WorkloadId,
    assignment::{IngressAssignment, NetworkKind, TaskAssignment},
    container::Wanted,
    port::{Binding, IngressPort, Protocol, PublishedPort},
    task::{DesiredState, TaskState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use super::{Cut, transit::Transit};
use crate::{
    listen::{Behind, Holder, Listener, Listeners},
    names,
    nft::{Access, Addresses, Balanced, Publication, backend},
    shared::Set,
    world::Backend,
};

#[derive(Debug, Default)]
pub(super) struct Ports {
    pub(super) host: Vec<Publication>,
    /// Connections whose answers would bypass the host, because the client and the container share another network.
    pub(super) detours: BTreeSet<(IpNet, Protocol, SocketAddr)>,
    /// Published ports of services.
    pub(super) ingress: Vec<Balanced>,
    /// See [`crate::nft::Host::relay_ports`].
    pub(super) relay_ports: BTreeMap<(Protocol, u16), Addresses>,
    /// For containers on overlays: the translation from the sandbox's end of the uplink to the container. It exists for
    /// as long as the container, whether its ports are published or not. So it exists before anything leads to it, and
    /// after.
    pub(super) sandboxes: BTreeMap<NetworkId, Vec<Publication>>,
    /// The host's links over which connections from the host to 127.0.0.1 reach a container.
    pub(super) loopback: BTreeSet<LinkName>,
    pub(super) listeners: Listeners,
    /// Backends whose established connections may go on.
    pub(super) alive: Set<Backend>,
}

pub(super) fn of(cut: &Cut<'_>) -> Ports {
    let mut ports = Ports::default();
    let containers = cut.assignment.containers.iter().map(|(id, c)| (*id, &c.ports, c.wanted == Wanted::Running));
    let tasks = cut.assignment.tasks.iter().map(|(id, t)| (*id, &t.ports, t.desired == DesiredState::Running));
    let guests = cut.assignment.guests.iter().map(|(id, guest)| (*id, &guest.ports, true));
    for (id, published, is_wanted) in containers.chain(tasks).chain(guests) {
        for is_v4 in [true, false] {
            for port in published {
                if is_wanted {
                    ports.publish(cut, id, port, is_v4);
                } else {
                    ports.inwards(cut, id, port.container_port, is_v4, port.protocol);
                }
            }
        }
    }
    for (service, ingress) in &cut.assignment.ingress {
        for port in &ingress.ports {
            match port.binding {
                None => ports.open(cut, *service, ingress, port),
                Some(binding) => ports.bound(cut, *service, ingress, port, binding),
            }
        }
    }
    ports
}

/// Odd, so that 65,536 tasks in a row get different ports. Far from 1, so that tasks with neighbouring numbers and
/// neighbouring ports do too.
const HOP_STRIDE: u16 = 40_503;

/// A port of the host.
#[derive(Clone, Copy)]
struct Entry {
    transport: Protocol,
    port: u16,
}

/// Where the host sends connections for a container on this host, and over which link.
struct Inwards {
    to: SocketAddr,
    link: LinkName,
}

impl Ports {
    fn publish(&mut self, cut: &Cut<'_>, id: WorkloadId, port: &PublishedPort, is_v4: bool) {
        let Some(host_ip) = host_ip(port, is_v4) else { return };
        let entry = Entry { transport: port.protocol, port: port.host_port };
        let inwards = self.inwards(cut, id, port.container_port, is_v4, entry.transport);
        let behind = match &inwards {
            Some(inwards) => Some(inwards.to),
            None => self.inwards(cut, id, port.container_port, !is_v4, entry.transport).map(|other| other.to),
        };
        let Some(behind) = behind else { return };
        let at = SocketAddr::new(host_ip.unwrap_or(unspecified(is_v4)), entry.port);
        let listener = Listener { transport: entry.transport, at };
        if !cut.assignment.guests.contains_key(&id) {
            self.listeners.insert(listener, Behind { holder: Holder::Container(id), to: vec![behind] });
        }
        // The kernel accepts no answers to `::1` from a link, so connections from `::1` are not translated.
        let is_led = !(cut.host.closed.contains(&listener) || (at.is_ipv6() && at.ip().is_loopback()));
        if let Some(Inwards { to, link }) = inwards.filter(|_| is_led) {
            self.host.push(Publication { host_ip, transport: entry.transport, port: entry.port, to });
            self.detours.extend(cut.beside_way_out(id, is_v4).map(|neighbours| (neighbours, entry.transport, to)));
            self.by_loopback(link, is_v4);
        }
    }

    fn inwards(
        &mut self,
        cut: &Cut<'_>,
        id: WorkloadId,
        port: u16,
        is_v4: bool,
        transport: Protocol,
    ) -> Option<Inwards> {
        // Only over the network of the default route: the answer must return the way that the request came.
        let way = cut.way_out(cut.local.get(&id)?, is_v4)?;
        let to = SocketAddr::new(way.own, port);
        let inwards = match &way.network.kind {
            NetworkKind::Overlay { vni, .. } => {
                let pair = Transit::of(*vni);
                let transit = if is_v4 { pair.sandbox4.into() } else { pair.sandbox6.into() };
                let to = self.by_sandbox(way.endpoint.network, transit, id, transport, to)?;
                Inwards { to, link: names::host_uplink(*vni) }
            }
            NetworkKind::Bridge(options) => Inwards { to, link: names::bridge_of(way.endpoint.network, options) },
            // Containers on macvlan networks are reached directly, like the host's neighbours.
            NetworkKind::Macvlan { .. } => return None,
        };
        self.alive.insert(backend(inwards.to));
        Some(inwards)
    }

    fn by_loopback(&mut self, link: LinkName, is_v4: bool) {
        if is_v4 {
            self.loopback.insert(link);
        }
    }

    /// Connections are translated twice: by the host, which leads to the sandbox, and by the sandbox, which leads to
    /// the container. Adds the second translation, and returns the target of the first.
    fn by_sandbox(
        &mut self,
        network: NetworkId,
        transit: IpAddr,
        id: WorkloadId,
        transport: Protocol,
        to: SocketAddr,
    ) -> Option<SocketAddr> {
        let inside = self.sandboxes.entry(network).or_default();
        let here = |p: &&Publication| p.host_ip == Some(transit) && p.transport == transport;
        if let Some(same) = inside.iter().filter(here).find(|p| p.to == to) {
            return Some(SocketAddr::new(transit, same.port));
        }
        // The port depends only on the container and its port. So connections keep their way when another container is
        // removed. Two containers collide about once in 65,000 times; then the second takes the next port.
        let first = to.port().wrapping_add((id.0 as u16).wrapping_mul(HOP_STRIDE)).max(1);
        let mut candidates = (first..=u16::MAX).chain(1..first);
        let port = candidates.find(|port| !inside.iter().filter(here).any(|p| p.port == *port))?;
        inside.push(Publication { host_ip: Some(transit), transport, port, to });
        Some(SocketAddr::new(transit, port))
    }

    /// Leads to the tasks that serve on this host, which see the client's own address. Without any, leads to the other
    /// hosts, in proportion to their tasks. If no task here has the connection's address family, the listener relays
    /// it.
    fn open(&mut self, cut: &Cut<'_>, service: ServiceId, ingress: &IngressAssignment, port: &IngressPort) {
        let entry = Entry { transport: port.protocol, port: port.port };
        let here = [true, false].map(|is_v4| self.here(cut, service, port, is_v4));
        // Only if no task here has either family. Otherwise two hosts whose tasks lack the same family would send
        // its connections to each other for ever.
        let elsewhere = here.iter().all(Vec::is_empty);
        let [v4, v6] = [(true, &here[0]), (false, &here[1])].map(|(is_v4, here)| {
            let there = self.there(cut, ingress, port.port, is_v4);
            let to = if elsewhere { there } else { targets(here) };
            (Balanced { transport: entry.transport, port: entry.port, to, elsewhere, access: Access::Open }, here)
        });
        for (is_v4, own, other) in [(true, &v4, &v6), (false, &v6, &v4)] {
            let to = if own.0.to.is_empty() { &other.0.to } else { &own.0.to };
            if to.is_empty() {
                continue;
            }
            let at = SocketAddr::new(unspecified(is_v4), entry.port);
            let listener = Listener { transport: entry.transport, at };
            self.listeners.insert(listener, Behind { holder: Holder::Service(service), to: to.clone() });
            // A host of an IPv4 cluster does not begin to forward IPv6 for this. The listener relays such connections,
            // if it can.
            let is_relayed = elsewhere && !is_v4 && cut.host.vtep.is_ipv4() && entry.transport != Protocol::Sctp;
            if !is_relayed && !own.0.to.is_empty() && !cut.host.closed.contains(&listener) {
                self.ingress.push(own.0.clone());
                own.1.iter().for_each(|inwards| self.by_loopback(inwards.link.clone(), is_v4));
            }
        }
    }

    /// The same for a port at one address. Other hosts are reached at their relay port, in the family of the cluster.
    fn bound(
        &mut self,
        cut: &Cut<'_>,
        service: ServiceId,
        ingress: &IngressAssignment,
        port: &IngressPort,
        Binding { host_ip, relay_port }: Binding,
    ) {
        let (transport, is_v4, relays_v4) = (port.protocol, host_ip.is_ipv4(), cut.host.vtep.is_ipv4());
        let relayed = targets(&self.here(cut, service, port, relays_v4));
        let from: Addresses = ingress.own.iter().copied().filter(|ip| ip.is_ipv4() == relays_v4).collect();
        if !from.is_empty() {
            self.relay_ports.insert((transport, relay_port), from.clone());
            let relay =
                Balanced { transport, port: relay_port, to: relayed, elsewhere: false, access: Access::From(from) };
            self.ingress.extend((!relay.to.is_empty()).then_some(relay));
        }
        let there = self.there(cut, ingress, relay_port, relays_v4);

        let [own, other] = [is_v4, !is_v4].map(|is_v4| self.here(cut, service, port, is_v4));
        let elsewhere = own.is_empty() && other.is_empty();
        let Some(to) = [targets(&own), targets(&other), there].into_iter().find(|to| !to.is_empty()) else { return };
        let listener = Listener { transport, at: SocketAddr::new(host_ip, port.port) };
        self.listeners.insert(listener, Behind { holder: Holder::Service(service), to: to.clone() });
        // The listener relays what the kernel cannot translate. On a host that lacks the address, it is closed.
        let needs_listener =
            to.iter().any(|to| to.is_ipv4() != is_v4) || (host_ip.is_loopback() && (elsewhere || !is_v4));
        if !needs_listener && !cut.host.closed.contains(&listener) {
            self.ingress.push(Balanced { transport, port: port.port, to, elsewhere, access: Access::At(host_ip) });
            own.into_iter().for_each(|inwards| self.by_loopback(inwards.link, is_v4));
        }
    }

    /// The tasks of this host that serve the port.
    fn here(&mut self, cut: &Cut<'_>, service: ServiceId, port: &IngressPort, is_v4: bool) -> Vec<Inwards> {
        let own = cut.assignment.tasks.iter().filter(|(_, task)| task.service == service);
        own.filter_map(|(id, task)| self.inwards(cut, *id, port.target, is_v4, port.protocol).filter(|_| serves(task)))
            .collect()
    }

    /// This port of the other hosts, once for each task that serves there.
    fn there(&mut self, cut: &Cut<'_>, ingress: &IngressAssignment, port: u16, is_v4: bool) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for (_, host) in ingress.hosts.iter().filter(|(node, _)| **node != cut.node.id) {
            let Some(ip) = (if is_v4 { host.v4.map(IpAddr::V4) } else { host.v6.map(IpAddr::V6) }) else { continue };
            self.alive.insert(backend(SocketAddr::new(ip, port)));
            all.extend(std::iter::repeat_n(SocketAddr::new(ip, port), host.tasks as usize));
        }
        all
    }
}

fn targets(tasks: &[Inwards]) -> Vec<SocketAddr> {
    tasks.iter().map(|inwards| inwards.to).collect()
}

/// Whether a task gets connections to its service's ports.
pub(super) fn serves(task: &TaskAssignment) -> bool {
    task.desired == DesiredState::Running && task.known == TaskState::Running
}

fn unspecified(is_v4: bool) -> IpAddr {
    if is_v4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// The address of one family at which a port is published. `Some(None)`: at all of them. `None`: at none.
fn host_ip(port: &PublishedPort, is_v4: bool) -> Option<Option<IpAddr>> {
    match port.host_ip {
        None => Some(None),
        Some(ip) if ip.is_ipv4() != is_v4 => None,
        Some(ip) if ip.is_unspecified() => Some(None),
        Some(ip) => Some(Some(ip)),
    }
}
