//! The ports that a service publishes on every host. They lead to the serving tasks on this host. If there are none,
//! they lead to the other hosts, weighted by their number of tasks.

use shoal_common::{
    ServiceId, WorkloadId,
    assignment::{IngressAssignment, IngressHost, IngressIndex, TaskAssignment},
    port::{BoundTo, IngressPort, Protocol},
    task::DesiredState,
};
use std::net::{IpAddr, SocketAddr};

use super::{Context, LocalTarget, Ports, Way, unspecified};
use crate::{
    listen::{Listener, ListenerTargets, Publisher},
    mesh::{self, Side},
    nft::{Access, Balanced, Ip, backend},
};

/// A service that publishes ports.
struct Service<'a> {
    id: ServiceId,
    index: IngressIndex<'a>,
    /// Its tasks on this host.
    tasks: Vec<(WorkloadId, &'a TaskAssignment)>,
}

impl Ports {
    pub(super) fn balance_all(&mut self, cx: &Context<'_>, id: ServiceId, ingress: &IngressAssignment) {
        let tasks = cx.assignment.tasks.iter().filter(|(_, task)| task.service == id);
        let service = Service { id, index: ingress.index(), tasks: tasks.map(|(id, task)| (*id, &**task)).collect() };
        // Keep forwarding while other hosts are listed, even if they get no new connections: earlier ones may still go
        // there.
        let has_others = ingress.hosts.keys().any(|on| *on != cx.node.id);
        for port in ingress.all_ports() {
            self.balance(cx, &service, port);
            if has_others && BoundTo::of(port.host_ip()) != BoundTo::Loopback {
                self.forwarded.insert((port.protocol, port.port));
            }
        }
    }

    fn balance(&mut self, cx: &Context<'_>, service: &Service<'_>, port: &IngressPort) {
        let ingress = service.index.row;
        let here = Ip::BOTH.map(|ip| self.here(cx, service, port, ip));
        let there = Ip::BOTH.map(|ip| self.there(cx, &service.index, port, ip));
        // Use other hosts only if no task here serves in either family. Otherwise two hosts whose tasks lack the same
        // family would send its connections to each other for ever.
        let elsewhere = here.iter().all(Vec::is_empty);
        let to = if elsewhere { there } else { here.each_ref().map(|all| all.iter().map(|it| it.to).collect()) };
        let transport = port.protocol;
        for (ip, own, other, here) in [(Ip::V4, &to[0], &to[1], &here[0]), (Ip::V6, &to[1], &to[0], &here[1])] {
            let is_v4 = ip == Ip::V4;
            let balanced = |port, access| Balanced { transport, port, to: own.clone(), elsewhere, access };
            // A host of an IPv4 cluster forwards IPv6 only if that preserves the client's address. Otherwise it uses
            // the proxy.
            let is_masqueraded = elsewhere && own.iter().any(|to| !mesh::contains(to.ip()));
            let is_proxied = is_masqueraded && !is_v4 && cx.host.vtep.is_ipv4() && transport != Protocol::Sctp;
            let is_translated = !own.is_empty() && !is_proxied;
            // An ingress node may not know yet that the last task here has stopped serving. The connection then crosses
            // the mesh a second time.
            if is_translated && cx.mesh.as_ref().is_some_and(|mesh| mesh.serves()) {
                self.ingress.push(balanced(mesh_port(port), Access::Mesh(mesh::block(ip, ingress.encrypted))));
            }

            let at = port.host_ip().unwrap_or(unspecified(is_v4));
            let behind = if own.is_empty() { other } else { own };
            if Ip::of(at) != ip || behind.is_empty() {
                continue;
            }
            // The listener proxies what the kernel cannot translate. On a host that lacks the address, it is closed.
            let listener = Listener { transport, at: SocketAddr::new(at, port.port) };
            self.listeners
                .insert(listener, ListenerTargets { publisher: Publisher::Service(service.id), to: behind.clone() });
            let needs_listener = at.is_loopback() && (elsewhere || !is_v4);
            if is_translated && !needs_listener && !cx.host.closed.contains(&listener) {
                let access = match BoundTo::of(port.host_ip()) {
                    BoundTo::Everything | BoundTo::Family => Access::Open,
                    BoundTo::Loopback | BoundTo::Address => Access::At(at),
                };
                self.ingress.push(balanced(port.port, access));
                here.iter().for_each(|inwards| self.by_loopback(inwards.link.clone(), is_v4));
            }
        }
    }

    /// The tasks of this host that serve the port. Each is reached at the target that its own version names.
    fn here(&mut self, cx: &Context<'_>, service: &Service<'_>, port: &IngressPort, ip: Ip) -> Vec<LocalTarget> {
        // The managers also count unhealthy tasks, if the service may use them and has no healthy one.
        let is_last_resort =
            service.index.serving(port, cx.node.id) > 0 && !service.tasks.iter().any(|(_, task)| task.gets_traffic());
        service
            .tasks
            .iter()
            .filter_map(|(id, task)| {
                let target = service.index.target(port, task.spec_version)?;
                self.inwards(cx, *id, target, ip == Ip::V4, Way::Published(port.protocol))
                    .filter(|_| task.gets_traffic() || (is_last_resort && task.desired == DesiredState::Running))
            })
            .collect()
    }

    /// The other hosts, once for each task that serves there.
    fn there(&mut self, cx: &Context<'_>, index: &IngressIndex<'_>, port: &IngressPort, ip: Ip) -> Vec<SocketAddr> {
        let (ingress, mut all) = (index.row, Vec::new());
        for (node, host) in ingress.hosts.iter().filter(|(node, _)| **node != cx.node.id) {
            let published = published_at(host, port, ip);
            // Let connections to the host's published port finish. They began without the routing mesh.
            self.alive.extend(published.map(backend));
            let to = match cx.node.mesh.zip(host.mesh) {
                Some((own, other)) => {
                    let side = |encrypted| Side { index: own.index, encrypted };
                    let through_mesh =
                        |encrypted| SocketAddr::new(side(encrypted).to(ip, other.to.index), mesh_port(port));
                    self.alive.extend([false, true].map(|encrypted| backend(through_mesh(encrypted))));
                    (if ip == Ip::V4 { other.has_v4 } else { other.has_v6 }).then(|| through_mesh(ingress.encrypted))
                }
                // That way is in clear.
                None => published.filter(|_| !cx.node.tunnel.encrypts()),
            };
            all.extend(to.into_iter().flat_map(|to| std::iter::repeat_n(to, index.serving(port, *node) as usize)));
        }
        all
    }
}

/// The port that is used inside the routing mesh. Several services may have one port, each at another address.
pub fn mesh_port(port: &IngressPort) -> u16 {
    port.binding.map_or(port.port, |binding| binding.mesh_port)
}

/// The published address and port of another host. It is used instead of the mesh if either host has no node index.
fn published_at(host: &IngressHost, port: &IngressPort, ip: Ip) -> Option<SocketAddr> {
    let address = if ip == Ip::V4 { host.v4.map(IpAddr::V4) } else { host.v6.map(IpAddr::V6) };
    let is_open = |at: &IpAddr| port.host_ip().is_none_or(|own| own == unspecified(at.is_ipv4()));
    address.filter(is_open).map(|address| SocketAddr::new(address, port.port))
}
