//! Published ports: which port of the host leads to which container, and over which link.

mod ingress;

use ipnet::IpNet;
use shoal_common::{
    LinkName, NetworkId, WorkloadId,
    assignment::{NetworkKind, TaskAssignment},
    container::Wanted,
    port::{Protocol, PublishedPort},
    task::{DesiredState, TaskState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use super::{Context, transit::Transit};
use crate::{
    listen::{Listener, ListenerTargets, Listeners, Publisher},
    names,
    nft::{Backend, Balanced, Publication, backend},
    shared::Set,
};

#[derive(Debug, Default)]
pub(super) struct Ports {
    pub(super) host: Vec<Publication>,
    /// Connections whose answers would bypass the host, because the client and the container share another network.
    pub(super) detours: BTreeSet<(IpNet, Protocol, SocketAddr)>,
    /// Published ports of services.
    pub(super) ingress: Vec<Balanced>,
    /// The DNAT rules of each overlay's sandbox, from its end of the uplink to a container. They exist for as long as
    /// the container does, so they are in place before a rule of the host sends connections there.
    pub(super) sandboxes: BTreeMap<NetworkId, Vec<Publication>>,
    /// The host's links over which connections from the host to 127.0.0.1 reach a container.
    pub(super) loopback: BTreeSet<LinkName>,
    pub(super) listeners: Listeners,
    /// Backends whose established connections may go on.
    pub(super) alive: Set<Backend>,
}

pub(super) fn of(cx: &Context<'_>) -> Ports {
    let mut ports = Ports::default();
    let containers = cx.assignment.containers.iter().map(|(id, c)| (*id, &c.ports, c.wanted == Wanted::Running));
    let tasks = cx.assignment.tasks.iter().map(|(id, t)| (*id, &t.ports, t.desired == DesiredState::Running));
    let guests = cx.assignment.guests.iter().map(|(id, guest)| (*id, &guest.ports, true));
    for (id, published, is_wanted) in containers.chain(tasks).chain(guests) {
        for is_v4 in [true, false] {
            for port in published {
                if is_wanted {
                    ports.publish(cx, id, port, is_v4);
                } else {
                    ports.inwards(cx, id, port.container_port, is_v4, port.protocol);
                }
            }
        }
    }
    for (service, ingress) in &cx.assignment.ingress {
        for port in ingress.all_ports() {
            ports.balance(cx, *service, ingress, port);
        }
    }
    ports
}

/// The multiplier that turns a task's ID into a port offset in the sandbox. It is odd, so 65,536 consecutive tasks get
/// different ports. It is large, so tasks with adjacent IDs and adjacent ports do not collide.
const PORT_STRIDE: u16 = 40_503;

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
        let inwards = self.inwards(cx, id, port.container_port, is_v4, entry.transport);
        let behind = match &inwards {
            Some(inwards) => Some(inwards.to),
            None => self.inwards(cx, id, port.container_port, !is_v4, entry.transport).map(|other| other.to),
        };
        let Some(behind) = behind else { return };
        let at = SocketAddr::new(host_ip.unwrap_or(unspecified(is_v4)), entry.port);
        let listener = Listener { transport: entry.transport, at };
        if !cx.assignment.guests.contains_key(&id) {
            self.listeners.insert(listener, ListenerTargets { publisher: Publisher::Container(id), to: vec![behind] });
        }
        // The kernel accepts no answers to `::1` from a link, so connections from `::1` are not translated.
        let is_led = !(cx.host.closed.contains(&listener) || (at.is_ipv6() && at.ip().is_loopback()));
        if let Some(LocalTarget { to, link }) = inwards.filter(|_| is_led) {
            self.host.push(Publication { host_ip, transport: entry.transport, port: entry.port, to });
            self.detours.extend(cx.beside_way_out(id, is_v4).map(|neighbours| (neighbours, entry.transport, to)));
            self.by_loopback(link, is_v4);
        }
    }

    fn inwards(
        &mut self,
        cx: &Context<'_>,
        id: WorkloadId,
        port: u16,
        is_v4: bool,
        transport: Protocol,
    ) -> Option<LocalTarget> {
        // Use only the network of the default route, because the answer must return the way that the request came.
        let way = cx.way_out(cx.local.get(&id)?, is_v4)?;
        let to = SocketAddr::new(way.own, port);
        let inwards = match &way.network.kind {
            NetworkKind::Overlay { vni, .. } => {
                let pair = Transit::of(*vni);
                let transit = if is_v4 { pair.sandbox4.into() } else { pair.sandbox6.into() };
                let to = self.by_sandbox(way.endpoint.network, transit, id, transport, to)?;
                LocalTarget { to, link: names::host_uplink(*vni) }
            }
            NetworkKind::Bridge(options) => LocalTarget { to, link: names::bridge_of(way.endpoint.network, options) },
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

    /// A connection to a container on an overlay is translated twice: from the host to the sandbox, and from there to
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
        let first = to.port().wrapping_add((id.0 as u16).wrapping_mul(PORT_STRIDE)).max(1);
        let mut candidates = (first..=u16::MAX).chain(1..first);
        let port = candidates.find(|port| !inside.iter().filter(here).any(|p| p.port == *port))?;
        inside.push(Publication { host_ip: Some(transit), transport, port, to });
        Some(SocketAddr::new(transit, port))
    }
}

/// Whether a task gets connections to its service's ports.
pub(super) fn serves(task: &TaskAssignment) -> bool {
    task.desired == DesiredState::Running && task.known == TaskState::Running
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
