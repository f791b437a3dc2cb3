//! Kubernetes' DNS schema, version 1.1.0 (github.com/kubernetes/dns, `docs/specification.md`; § are its sections).
//!
//! | In the schema | Here |
//! |---|---|
//! | namespace | a network of the container that asks; `default` is all of them |
//! | service with a cluster IP | service with virtual IPs |
//! | headless service | service with `--endpoint-mode dnsrr`, or a standalone container |
//! | ready endpoint | task that serves |
//! | pod | task or standalone container |
//!
//! Like CoreDNS, this also answers two names that the schema lacks: `10-0-1-11.blue.pod.DOMAIN`, if that address is in use
//! on the network, and `10-0-1-11.web.blue.svc.DOMAIN`. Shoal has no services of type `ExternalName` (§2.5).

use hickory_proto::rr::{Name, RecordType};
use shoal_common::{
    WorkloadId,
    service::{EndpointMode, NamedPort},
    views::Domain,
};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::records::Records;
use crate::{
    instance::{Instance, ports_of},
    labels::Labels,
    network::{Network, Offer, Task},
    scope::Scope,
    zone::Zone,
};

/// The version of the schema (§2.2).
const VERSION: &str = "1.1.0";

/// The records of a name: `labels`, followed by `domain`. `None` if there is no such name.
pub(super) fn find(
    zone: &Zone,
    scope: &Scope,
    labels: &[&[u8]],
    domain: &[&[u8]],
    wanted: RecordType,
) -> Option<Records> {
    match *labels {
        [] => Some(Records::of_domain(zone.generation())),
        [b"dns-version"] => Some(Records { text: Some(VERSION), ..Records::default() }),
        [b"svc" | b"pod"] => Some(Records::default()),
        [namespace, b"svc" | b"pod"] => networks(zone, scope, namespace).next().map(|_| Records::default()),
        [address, namespace, b"pod"] => {
            let ip = address_of(address)?;
            let found = networks(zone, scope, namespace)
                .any(|network| network.task_at(ip).is_some_and(|task| network.shows(task.id, scope.task)));
            found.then(|| Records::of_addresses([ip]))
        }
        [ref below @ .., namespace, b"svc"] => {
            let parent = [&[namespace, b"svc"], domain].concat();
            let found = |network| find_service(network, below, &parent, scope.task);
            // As for cluster names, use the first network that has the address family, or else the first that has the
            // name.
            let mut first = None;
            let service = Labels::join([*below.last()?])?.key();
            for records in
                Zone::best_for(networks(zone, scope, namespace), &service, scope.task).into_iter().filter_map(found)
            {
                if records.has_family(wanted) {
                    return Some(records);
                }
                first = first.or(Some(records));
            }
            first
        }
        _ => None,
    }
}

/// The reverse (PTR) name for the address of a service or of a serving task (§2.3.3, §2.4.3).
pub(super) fn pointer(zone: &Zone, scope: &Scope, domain: &Domain, ip: IpAddr) -> Option<Name> {
    let (network, own) = zone.visible(scope).find_map(|network| Some((network, network.pointer(ip, scope.task)?)))?;
    let parent: Vec<&[u8]> =
        [&*network.name, b"svc"].into_iter().chain(domain.as_str().split('.').map(str::as_bytes)).collect();
    match network.task_at(ip) {
        Some(task) if !task.endpoint.is_named() => None,
        Some(task) if task.endpoint.service.is_some() => target(&task, &parent),
        // The cluster name of a VIP or a standalone container is a single label and the network's name.
        Some(_) | None => Some(Labels::join([Labels::of(own).label(0)].into_iter().chain(parent))?.to_name()),
    }
}

fn networks<'z>(zone: &'z Zone, scope: &'z Scope, namespace: &'z [u8]) -> impl Iterator<Item = &'z Network> + Clone {
    zone.visible(scope).filter(move |network| namespace == b"default" || *network.name == *namespace)
}

/// The records of `below.NAMESPACE.svc.Z`. `parent` is the part from the namespace on.
fn find_service(network: &Network, below: &[&[u8]], parent: &[&[u8]], asks: Option<WorkloadId>) -> Option<Records> {
    let service = *below.last()?;
    let entry = network.entry(&Labels::join([service])?.key(), asks)?;
    let records = match *below {
        [_] => Records { v4: entry.v4, v6: entry.v6, ..Records::default() },
        [protocol @ (b"_tcp" | b"_udp"), _] => {
            let services = services(&entry.offers, service, parent, protocol, |_| true);
            return (!services.is_empty()).then(Records::default);
        }
        [host, _] => {
            let addresses =
                tasks(network, host, service, asks).into_values().flat_map(|t| t.endpoint.endpoint.addresses());
            Records::of_addresses(addresses)
        }
        [port, protocol, _] => {
            let port = port.strip_prefix(b"_")?;
            let services = services(&entry.offers, service, parent, protocol, |p| p.name.as_str().as_bytes() == port);
            return (!services.is_empty()).then(|| Records { services, ..Records::default() });
        }
        _ => return None,
    };
    // A headless service does not exist while no task serves (§2.4.1).
    records.has_addresses().then_some(records)
}

/// The named ports of a service, and who serves them: the service itself, or each of its tasks if it is headless.
fn services(
    offers: &[Offer<'_>],
    name: &[u8],
    parent: &[&[u8]],
    protocol: &[u8],
    chosen: impl Fn(&NamedPort) -> bool,
) -> Vec<(u16, Instance)> {
    let mut found = Vec::new();
    for offer in offers {
        let Some(service) = offer.service() else { continue };
        let instances: Vec<Instance> = match service.mode {
            EndpointMode::Vip => {
                let target = Labels::join([name].into_iter().chain(parent.iter().copied()));
                let instance = |t: Labels| Instance { target: t.to_name(), v4: service.vip4, v6: service.vip6 };
                target.map(instance).into_iter().collect()
            }
            EndpointMode::DnsRr => {
                let instance = |task: Task<'_>| {
                    let (v4, v6) = (task.endpoint.endpoint.v4, task.endpoint.endpoint.v6);
                    Some(Instance { target: target(&task, parent)?, v4, v6 })
                };
                offer.tasks().filter_map(instance).collect()
            }
        };
        for port in ports_of(&service.ports, protocol).filter(|port| chosen(port)) {
            found.extend(instances.iter().map(|instance| (port.port, instance.clone())));
        }
    }
    found
}

/// `HOST.SERVICE.NAMESPACE.svc.Z`, the name of one task.
fn target(task: &Task<'_>, parent: &[&[u8]]) -> Option<Name> {
    let (service, _) = task.service_and_slot()?;
    let host = host(task)?;
    let labels = [host.as_bytes(), service.as_bytes()].into_iter().chain(parent.iter().copied());
    Some(Labels::join(labels)?.to_name())
}

/// A task's label below its service (§2.1): the host name that the user gave, or else its default host name, `web-1`.
/// `node-3` for a global service.
fn host(task: &Task<'_>) -> Option<String> {
    let is_label = |name: &&String| Labels::parse(name).is_some_and(|name| name.count() == 1);
    if let Some(given) = task.endpoint.aliases.iter().find(is_label) {
        return Some(given.clone());
    }
    let (service, slot) = task.service_and_slot()?;
    let made = if slot.parse::<u64>().is_ok() { format!("{service}-{slot}") } else { slot.to_owned() };
    if Labels::parse(&made).is_some() {
        return Some(made);
    }
    // The name is too long for a label, so use the address.
    let ip = task.endpoint.endpoint.addresses().next()?;
    Some(ip.to_string().replace(['.', ':'], "-"))
}

/// The tasks of a service that have this host label. Includes serving tasks, and the task that sent the query.
fn tasks<'z>(
    network: &'z Network,
    host: &[u8],
    service: &[u8],
    asks: Option<WorkloadId>,
) -> BTreeMap<WorkloadId, Task<'z>> {
    let slot = host.strip_prefix(service).and_then(|rest| rest.strip_prefix(b"-"));
    let names = [Labels::join([host]), Labels::join([service, host]), slot.and_then(|s| Labels::join([service, s]))];
    let named = names.into_iter().flatten().flat_map(|name| network.tasks_called(&name.key()).collect::<Vec<_>>());
    let found = named.chain(address_of(host).and_then(|ip| network.task_at(ip)));
    let belongs = |task: &Task<'_>| {
        task.service_and_slot().is_some_and(|(name, _)| name.as_bytes() == service)
            && (task.endpoint.has_own_names() || asks == Some(task.id))
    };
    found.filter(belongs).map(|task| (task.id, task)).collect()
}

/// `10-0-1-11` or `fd00-1--11`.
fn address_of(label: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(label).ok()?;
    let v4 = text.replace('-', ".").parse().map(|ip: Ipv4Addr| ip.into());
    v4.or_else(|_| text.replace('-', ":").parse().map(|ip: Ipv6Addr| ip.into())).ok()
}

#[cfg(test)]
mod tests;
