//! The HTTP interface of Mesos-DNS (`docs/docs/http.md` there), as a function. The daemon has the server.

use serde_json::{Value, json};
use shoal_common::{VERSION, service::Protocol, views::Domain};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    mesos::{FRAMEWORK, canonical, find, name},
    records::Records,
};
use crate::{labels::Labels, network::Task, reply::TTL_SECONDS, scope::Scope, zone::Zone};

/// The response to a GET request.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// The HTTP status code.
    pub status: u16,
    pub json: Value,
}

/// A record as Mesos-DNS prints it. `host` of an SRV record is `name.:port`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Printed {
    name: String,
    host: String,
    kind: &'static str,
}

/// Answers a request for `path`, such as `/v1/hosts/web.shoal.mesos`. `scope` is what the client may see.
pub fn mesos_page(path: &str, scope: &Scope, zone: &Zone) -> Page {
    let Some(domain) = &zone.views.mesos else { return missing(path) };
    let path = path.split('?').next().unwrap_or_default().trim_end_matches('/');
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let json = match *parts {
        // `Service` names the interface: a client can use it to find out what answers.
        // Mesos-DNS has the address of its repository in `URL`.
        ["v1", "version"] => json!({ "Service": "Mesos-DNS", "Version": VERSION, "URL": "" }),
        ["v1", "config"] => json!({
            "Domain": domain.as_str(), "TTL": TTL_SECONDS, "RefreshSeconds": TTL_SECONDS, "Port": 53,
            "SOAMname": format!("ns1.{domain}"), "DnsOn": true, "HttpOn": true, "EnumerationOn": true,
        }),
        ["v1", "hosts", host] => hosts(host, scope, zone, domain),
        ["v1", "hosts", _, "ports"] => return Page { status: 501, json: json!("not implemented") },
        ["v1", "services", service] => services(service, scope, zone, domain),
        ["v1", "enumerate"] => enumerate(scope, zone, domain),
        ["v1", "axfr"] => transfer(scope, zone, domain),
        _ => return missing(path),
    };
    Page { status: 200, json }
}

fn missing(path: &str) -> Page {
    Page { status: 404, json: json!(format!("there is no page {path}")) }
}

/// The records of a name, if it is in the domain.
fn look_up(name: &str, scope: &Scope, zone: &Zone, domain: &Domain) -> Option<Records> {
    let name = Labels::parse(name)?;
    let labels: Vec<&[u8]> = (0..name.count()).map(|n| name.label(n)).collect();
    let (labels, domain) = labels.split_at(name.left_of(domain.as_str())?);
    find(zone, scope, labels, domain)
}

/// Names are printed in lower case and with a dot at the end.
fn absolute(name: &str) -> String {
    format!("{}.", name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase())
}

fn addresses(records: &Records) -> impl Iterator<Item = IpAddr> {
    let v6 = records.v6.iter().copied().map(IpAddr::V6);
    records.v4.iter().copied().map(IpAddr::V4).chain(v6)
}

fn hosts(host: &str, scope: &Scope, zone: &Zone, domain: &Domain) -> Value {
    let records = look_up(host, scope, zone, domain).unwrap_or_default();
    let found: Vec<Value> = addresses(&records).map(|ip| json!({ "host": absolute(host), "ip": ip })).collect();
    // Clients expect one object of empty strings if nothing was found.
    if found.is_empty() { json!([{ "host": "", "ip": "" }]) } else { found.into() }
}

fn services(service: &str, scope: &Scope, zone: &Zone, domain: &Domain) -> Value {
    let records = look_up(service, scope, zone, domain).unwrap_or_default();
    let mut found = Vec::new();
    for (port, instance) in &records.services {
        let addresses = instance.v4.map(IpAddr::V4).into_iter().chain(instance.v6.map(IpAddr::V6));
        found.extend(addresses.map(
            |ip| json!({ "service": service, "host": instance.target.to_string(), "ip": ip, "port": port.to_string() }),
        ));
    }
    if found.is_empty() { json!([{ "service": "", "host": "", "ip": "", "port": "" }]) } else { found.into() }
}

/// The records of one task.
fn records_of(task: &Task<'_>, domain: &Domain) -> Vec<Printed> {
    let (name, canonical) = (name(task), canonical(task));
    let mut records = Vec::new();
    for label in [name, &canonical] {
        let own = task.endpoint.endpoint.addresses().map(|ip| (ip, ""));
        for (ip, below) in own.chain([(task.endpoint.vtep, ".slave")]) {
            let name = format!("{label}.{FRAMEWORK}{below}.{domain}.");
            records.push(Printed { name, host: ip.to_string(), kind: kind(ip) });
        }
    }
    for port in task.service.iter().flat_map(|service| &service.ports) {
        let protocol = match port.protocol {
            Protocol::Tcp => "_tcp",
            Protocol::Udp => "_udp",
            Protocol::Sctp => continue,
        };
        let host = format!("{canonical}.{FRAMEWORK}.{domain}.:{}", port.port);
        for name in [format!("_{name}"), format!("_{}._{name}", port.name)] {
            let name = format!("{name}.{protocol}.{FRAMEWORK}.{domain}.");
            records.push(Printed { name, host: host.clone(), kind: "SRV" });
        }
    }
    records
}

fn kind(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "A" } else { "AAAA" }
}

fn enumerate(scope: &Scope, zone: &Zone, domain: &Domain) -> Value {
    // A task on several networks is one task.
    let mut tasks = BTreeMap::new();
    for task in zone.visible(scope).flat_map(|network| network.all_tasks(scope.task)) {
        let (_, records) = tasks.entry(task.id).or_insert_with(|| (name(&task), BTreeSet::new()));
        records.extend(records_of(&task, domain));
    }
    let record = |r: &Printed| json!({ "name": r.name, "host": r.host, "rtype": r.kind });
    let tasks = tasks.iter().map(|(id, (name, records))| {
        json!({ "name": name, "id": id.to_string(), "records": records.iter().map(record).collect::<Vec<_>>() })
    });
    json!({ "frameworks": [{ "name": FRAMEWORK, "tasks": tasks.collect::<Vec<_>>() }] })
}

/// All records, by type and name.
fn transfer(scope: &Scope, zone: &Zone, domain: &Domain) -> Value {
    let tasks = zone.visible(scope).flat_map(|network| network.all_tasks(scope.task));
    let mut records: BTreeSet<Printed> = tasks.flat_map(|task| records_of(&task, domain)).collect();
    let masters = (0..zone.managers.len()).map(|nth| format!("master{nth}"));
    let others = ["leader", "master", "slave", "ns1", "shoal", "_leader._tcp", "_leader._udp", "_framework._tcp.shoal"];
    for name in others.map(String::from).into_iter().chain(masters) {
        let name = format!("{name}.{domain}.");
        let found = look_up(&name, scope, zone, domain).unwrap_or_default();
        records.extend(addresses(&found).map(|ip| Printed {
            name: name.clone(),
            host: ip.to_string(),
            kind: kind(ip),
        }));
        records.extend(found.services.iter().map(|(port, instance)| {
            let host = format!("{}:{port}", instance.target);
            Printed { name: name.clone(), host, kind: "SRV" }
        }));
    }
    let of = |kind: &str| {
        let mut names: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for record in records.iter().filter(|record| record.kind == kind) {
            names.entry(&record.name).or_default().push(&record.host);
        }
        names
    };
    json!({
        "TTL": TTL_SECONDS, "Serial": zone.generation().0 as u32, "RefreshSeconds": TTL_SECONDS,
        "Mname": format!("ns1.{domain}"), "Rname": format!("root.ns1.{domain}"), "Domain": domain.as_str(),
        "Records": { "As": of("A"), "AAAAs": of("AAAA"), "SRVs": of("SRV") },
    })
}

#[cfg(test)]
mod tests;
