//! `shoal closing-ports DATA_DIR`: lists the ports that release 0.4 publishes on this host, and that the host's input rules will
//! close under this one. The installer runs it before it changes anything.

use shoal_common::{
    assignment::Assignment,
    chain,
    port::{PortSpec, PublishedPort},
};
use shoal_plan::firewall::{Port, closed_ports, judges_clients};
use std::{collections::BTreeSet, path::Path};

use crate::{store::AssignmentStore, yielded};

pub const VERB: &str = "closing-ports";

/// One line for each range of ports. It needs root, and a tokio runtime.
pub fn lines(data_dir: &Path) -> Result<Vec<String>, String> {
    let shoal_kernel::Survey { tables, inlets } = shoal_kernel::survey().map_err(|error| chain(&error))?;
    if !judges_clients(&tables) {
        return Ok(Vec::new());
    }
    let assignment = AssignmentStore::new(data_dir).peek().map_err(|error| chain(&error))?;
    let ports = ports(&assignment.ok_or("this host has stored no assignment")?);
    Ok(closed_ports(&tables, ports, &inlets, true).iter().map(ToString::to_string).collect())
}

/// The ports that are translated in the kernel, or will be when a stopped container starts. The proxy is a program of the host.
fn ports(assignment: &Assignment) -> BTreeSet<Port> {
    let published = yielded::published(assignment).into_iter();
    let published = published.filter_map(|(holder, listener)| (holder != yielded::Holder::Proxy).then_some(listener));
    let fixed = |&PortSpec { host_ip, host_port, container_port, protocol, .. }: &PortSpec| {
        Some(PublishedPort { host_ip, host_port: host_port?, container_port, protocol })
    };
    let of_containers = assignment.containers.values().flat_map(|it| &it.spec.ports).filter_map(fixed);
    published
        .chain(of_containers.flat_map(|port| yielded::listeners(&port)))
        .filter_map(|it| it.port_for_others())
        .collect()
}
