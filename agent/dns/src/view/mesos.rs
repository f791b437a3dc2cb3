//! The names of Mesos-DNS (github.com/m3scluster/mesos-dns, `docs/docs/naming.md`).
//!
//! A Mesos task is here a task of a service, under the service's name, or a standalone container. All belong to the
//! framework `shoal`. Agents are the hosts of the asker's networks, masters are the managers. Any manager is a `leader`:
//! each passes on what only the leader can do.
//!
//! Three things differ from Mesos-DNS:
//!
//! - A name that exists has an empty answer for other types, not NXDOMAIN. A cache may take NXDOMAIN to hold for all
//!   types (RFC 8020).
//! - The middle of a canonical name, `web-17-s3`, is the task's id, not a hash of it.
//! - There are no SRV records for ports of hosts (`_web._tcp.shoal.slave`, `_slave._tcp`): the resolver does not know
//!   published ports.

use shoal_common::{WorkloadId, service::NamedPort};
use std::net::IpAddr;

use super::records::Records;
use crate::{
    instance::{Instance, ports_of},
    labels::Labels,
    network::Task,
    resolv_conf::RESOLVER_ADDRESS,
    scope::Scope,
    zone::Zone,
};

/// The framework of all tasks.
pub(super) const FRAMEWORK: &str = "shoal";

/// The longest label (RFC 1035 §2.3.4), in bytes.
const LABEL_BYTES: usize = 63;

/// The records of a name: `labels`, followed by `domain`. `None` if there is no such name.
pub(super) fn find(zone: &Zone, scope: &Scope, labels: &[&[u8]], domain: &[&[u8]]) -> Option<Records> {
    let managers = || zone.managers.iter().map(|manager| manager.ip());
    let records = match *labels {
        [] => return Some(Records::of_domain(zone.generation())),
        [b"_tcp" | b"_udp"] | [b"_tcp" | b"_udp", b"shoal"] | [b"shoal", b"slave"] => return Some(Records::default()),
        // `shoal` and `slave` have names below them, so they exist even without an address.
        [b"shoal"] => return Some(Records::of_addresses(managers())),
        [b"slave"] => {
            let hosts = zone.visible(scope).flat_map(|network| network.hosts().iter().copied());
            return Some(Records::of_addresses(hosts));
        }
        [b"leader" | b"master"] => Records::of_addresses(managers()),
        [b"ns1"] => Records::of_addresses([RESOLVER_ADDRESS]),
        [master] => {
            let nth: usize = std::str::from_utf8(master.strip_prefix(b"master")?).ok()?.parse().ok()?;
            Records::of_addresses(managers().nth(nth))
        }
        [b"_leader", b"_tcp" | b"_udp"] | [b"_framework", b"_tcp", b"shoal"] => managers_ports(zone, domain),
        [task, b"shoal"] => {
            let tasks = tasks(zone, scope, task);
            Records::of_addresses(tasks.iter().flat_map(|task| task.endpoint.endpoint.addresses()))
        }
        [task, b"shoal", b"slave"] => {
            Records::of_addresses(tasks(zone, scope, task).iter().map(|task| task.endpoint.vtep))
        }
        [task, protocol, b"shoal"] => {
            let tasks = tasks(zone, scope, task.strip_prefix(b"_")?);
            ports(&tasks, protocol, |_| true, domain)
        }
        [port, task, protocol, b"shoal"] => {
            let (port, tasks) = (port.strip_prefix(b"_")?, tasks(zone, scope, task.strip_prefix(b"_")?));
            ports(&tasks, protocol, |each| each.name.as_str().as_bytes() == port, domain)
        }
        _ => return None,
    };
    (records.has_addresses() || !records.services.is_empty()).then_some(records)
}

/// The label of one task: `web-17-s3` for task 17 on node 3.
pub(super) fn canonical(task: &Task<'_>) -> String {
    let tail = format!("-{}-s{}", task.id.0, task.endpoint.node.0);
    // The id alone makes it unique, so a long name can be cut.
    let name: String = name(task).chars().take(LABEL_BYTES - tail.len()).collect();
    name + &tail
}

/// The name that a task has in Mesos.
pub(super) fn name<'z>(task: &Task<'z>) -> &'z str {
    task.service_and_slot().map_or(&task.endpoint.task_name, |(service, _)| service)
}

/// The tasks of this name on all networks of the asker. A task on two networks has the addresses of both.
fn tasks<'z>(zone: &'z Zone, scope: &'z Scope, label: &[u8]) -> Vec<Task<'z>> {
    let Some(key) = Labels::join([label]).map(|label| label.key()) else { return Vec::new() };
    // Extract the task's ID if the label is a canonical name: 17 in `web-17-s3`.
    let id = std::str::from_utf8(label).ok().and_then(|label| label.rsplit('-').nth(1)?.parse().ok()).map(WorkloadId);
    let named =
        zone.visible(scope).filter_map(|network| network.task(id?).filter(|task| network.shows(task.id, scope.task)));
    let named = named.filter(|task| task.endpoint.is_named() && canonical(task).as_bytes() == label);
    let networks = Zone::best_for(zone.visible(scope), &key, scope.task).into_iter();
    networks.flat_map(|network| network.tasks_behind(&key, scope.task).collect::<Vec<_>>()).chain(named).collect()
}

/// SRV records of the named ports of tasks.
fn ports(tasks: &[Task<'_>], protocol: &[u8], chosen: impl Fn(&NamedPort) -> bool, domain: &[&[u8]]) -> Records {
    let mut records = Records::default();
    for task in tasks {
        let (canonical, endpoint) = (canonical(task), &task.endpoint.endpoint);
        let labels = [canonical.as_bytes(), FRAMEWORK.as_bytes()].into_iter().chain(domain.iter().copied());
        let Some(target) = Labels::join(labels).map(|target| target.to_name()) else { continue };
        let ports = task.service.into_iter().flat_map(|service| ports_of(&service.ports, protocol));
        for port in ports.filter(|port| chosen(port)) {
            let instance = Instance { target: target.clone(), v4: endpoint.v4, v6: endpoint.v6 };
            records.services.push((port.port, instance));
        }
    }
    records
}

/// SRV records of the managers. Their ports can differ, so each has its own target, `master0`.
fn managers_ports(zone: &Zone, domain: &[&[u8]]) -> Records {
    let mut records = Records::default();
    for (nth, manager) in zone.managers.iter().enumerate() {
        let master = format!("master{nth}");
        let Some(target) = Labels::join([master.as_bytes()].into_iter().chain(domain.iter().copied())) else {
            continue;
        };
        let (v4, v6) = match manager.ip() {
            IpAddr::V4(ip) => (Some(ip), None),
            IpAddr::V6(ip) => (None, Some(ip)),
        };
        records.services.push((manager.port(), Instance { target: target.to_name(), v4, v6 }));
    }
    records
}

#[cfg(test)]
mod tests;
