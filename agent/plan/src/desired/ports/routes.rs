//! The ports by which proxies reach the tasks of this host: from this host at [`LOCAL_ADDRESS`], and from others through
//! the routing mesh. No container can use either way.
//!
//! A port leads to its task from before the task's start until its end, so it is there whenever a proxy chooses it. The port
//! of a restart opens only once the task works: a proxy with an old table still takes it for that of a task that serves.
//!
//! So the proxy joins no network, and a request takes the way of a published port's connection, with its encryption.

use ipnet::{IpNet, Ipv4Net};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, IngressAssignment, RouteBackend, TaskAssignment},
    port::Protocol,
    task::TaskState,
};
use std::net::{Ipv4Addr, SocketAddr};

use super::{Context, LocalTarget, Ports, Way};
use crate::{
    mesh::{self, Side},
    nft::{Access, Balanced, Ip, Publication},
    transit::Transit,
};

/// An address of the loopback link that nothing else is known to use.
const LOCAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 73, 68, 1);

/// Where this host's proxy reaches a task. `None` if the task is on another host, and one of the two is not in the mesh.
pub fn route_target(assignment: &Assignment, row: &IngressAssignment, backend: &RouteBackend) -> Option<SocketAddr> {
    let node = assignment.node.as_ref()?;
    if backend.node == node.id {
        return Some((LOCAL_ADDRESS, backend.port).into());
    }
    let side = Side { index: node.mesh?.index, encrypted: row.encrypted };
    Some((side.to(Ip::V4, row.hosts.get(&backend.node)?.mesh?.to.index), backend.port).into())
}

pub(in crate::desired) fn awaits_route_ports(task: &TaskAssignment) -> bool {
    task.is_restart && task.stage() < TaskState::Running && !task.route_ports.is_empty()
}

impl Ports {
    /// Runs after the published ports have been added.
    pub(super) fn route(&mut self, cx: &Context<'_>, id: WorkloadId, task: &TaskAssignment) {
        if awaits_route_ports(task) {
            return;
        }
        let transport = Protocol::Tcp;
        let is_encrypted = cx.assignment.ingress.get(&task.service).is_some_and(|row| row.encrypted);
        for (&target, &port) in &task.route_ports {
            let Some(LocalTarget { to, link }) = self.inwards(cx, id, target, true, Way::Route) else { continue };
            // The task sees its network's gateway, because many frameworks believe only proxies with private addresses. On
            // a bridge, a port that is also published has the same target, and its clients keep their addresses.
            if Transit::pools().iter().any(|pool| pool.contains(&to.ip())) {
                self.route_entrances.insert(to);
            } else if !self.targets.get(&to.ip()).is_some_and(|published| published.contains(&(transport, to.port()))) {
                self.detours.entry(IpNet::V4(Ipv4Net::default())).or_default().insert(to);
            }
            self.host.push(Publication { host_ip: Some(LOCAL_ADDRESS.into()), transport, port, to });
            self.by_loopback(link, true);
            if cx.mesh.as_ref().is_some_and(|mesh| mesh.serves()) {
                let access = Access::Mesh(mesh::block(Ip::V4, is_encrypted));
                self.ingress.push(Balanced { transport, port, to: vec![to], elsewhere: false, access });
            }
        }
    }
}
