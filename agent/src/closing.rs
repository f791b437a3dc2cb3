//! `shoal closing-ports DATA_DIR [PORT/PROTOCOL…]`: lists the ports that release 0.4 publishes on this host, and that the host's input rules will
//! close under this one. The installer runs it before it changes anything.

use shoal_common::{
    assignment::Assignment,
    chain,
    port::{ExposedPort, PortSpec, PublishedPort},
    task::Endpoint,
};
use shoal_plan::{
    firewall::{Port, closed_ports, judges_clients},
    nft::Ip,
};
use std::{collections::BTreeSet, net::IpAddr, path::Path, slice};

use crate::{store::AssignmentStore, yielded};

pub const VERB: &str = "closing-ports";

/// One line for each range of ports. `idle` are the ports in host mode of services without tasks, which no host knows. It needs
/// root, and a tokio runtime.
pub fn lines(data_dir: &Path, idle: &[ExposedPort]) -> Result<Vec<String>, String> {
    let shoal_kernel::Survey { tables, inlets } = shoal_kernel::survey().map_err(|error| chain(&error))?;
    if !judges_clients(&tables) {
        return Ok(Vec::new());
    }
    let assignment = AssignmentStore::new(data_dir).peek().map_err(|error| chain(&error))?;
    let assignment = assignment.ok_or("this host has stored no assignment")?;
    let is_here = |ip: IpAddr| {
        inlets.values().flatten().any(|net| net.addr() == ip)
            || assignment.node.iter().any(|it| it.floating.contains_key(&ip))
    };
    let own = ports(&assignment).into_iter().filter(|(_, _, at, _)| at.is_none_or(is_here));
    let all = own.chain(idle.iter().map(|it| (Ip::V4, it.protocol, None, it.number)));
    Ok(closed_ports(&tables, all, &inlets, true).iter().map(ToString::to_string).collect())
}

/// The ports that the kernel translates, or will when a stopped container starts. A program of the host serves the others: those of
/// routes, and IPv6 for a container without it.
fn ports(assignment: &Assignment) -> BTreeSet<Port> {
    let mut all = BTreeSet::new();
    let mut add = |port: &PublishedPort, [has_v4, has_v6]: [bool; 2]| {
        let own = yielded::listeners(port).filter_map(|it| it.port_for_others());
        all.extend(own.filter(|(ip, ..)| if *ip == Ip::V4 { has_v4 } else { has_v6 }));
    };
    for row in assignment.ingress.values() {
        let has_v6 = row.hosts.values().filter_map(|it| it.mesh).any(|it| it.has_v6);
        row.all_ports().into_iter().for_each(|port| add(&port.for_clients(), [true, has_v6]));
    }
    let families = |endpoints: &[Endpoint]| {
        let ways = endpoints
            .iter()
            .filter_map(|it| Some((it, assignment.networks.get(&it.network).filter(|it| !it.internal)?)));
        [ways.clone().next().is_some(), ways.clone().any(|(it, network)| it.v6.is_some() && !network.ipv6_is_outgoing)]
    };
    let tasks = assignment.tasks.values().map(|it| (&it.ports, families(&it.endpoints)));
    let containers = assignment.containers.values().map(|it| (&it.ports, families(&it.endpoints)));
    let guests = assignment.guests.values().map(|it| (&it.ports, families(slice::from_ref(&it.endpoint))));
    for (ports, families) in tasks.chain(containers).chain(guests) {
        ports.iter().for_each(|port| add(port, families));
    }
    for container in assignment.containers.values() {
        for &PortSpec { host_ip, host_port, container_port, protocol, .. } in &container.spec.ports {
            let Some(host_port) = host_port else { continue };
            add(&PublishedPort { host_ip, host_port, container_port, protocol }, families(&container.endpoints));
        }
    }
    all
}
