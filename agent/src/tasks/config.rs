//! Builds the runtime's configuration of a container from its assignment.

use shoal_common::{
    Alias, NetworkId, WorkloadId,
    assignment::{Assignment, ContainerAssignment, NetworkKind, TaskAssignment},
    container::{Kind, Networking, RunSpec},
    label,
    name::Labels,
    owner::Owner,
    service::{ContainerSpec, Dns, HostAddress, Mount, MountSource},
    task::{Endpoint, default_hostname},
};
use shoal_dns::ResolvConf;
use shoal_image::RunConfig;
use shoal_runtime::{ContainerConfig, Options};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    slice,
};

use super::links;
use crate::containers;

/// The hostname, hosts file and resolv.conf, which all containers on one network stack share.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    hostname: String,
    /// The lines of `/etc/hosts`.
    hosts: Vec<String>,
    resolv_conf: String,
}

impl Identity {
    pub(crate) fn of_task(task: &TaskAssignment, host: &HostFiles) -> Self {
        let spec = &task.container;
        let usual = || if spec.tuning.host.network { host.hostname.clone() } else { default_hostname(&task.name) };
        let hostname = spec.hostname.clone().unwrap_or_else(usual);
        Self {
            hosts: hosts(spec, named(&task.endpoints, &host.outgoing_ipv6), &host.gateways, &hostname),
            resolv_conf: match task.endpoints.is_empty() {
                true if spec.tuning.host.network => host.resolv_conf_with(&spec.dns),
                true => String::new(),
                false => resolv_conf(&host.resolv_conf, &spec.dns),
            },
            hostname,
        }
    }

    pub(crate) fn of_container(container: &ContainerAssignment, host: &HostFiles) -> Self {
        let RunSpec { networking, container: spec, name, .. } = &container.spec;
        let hostname = match (networking, &spec.hostname) {
            (_, Some(given)) => given.clone(),
            (Networking::Host, None) => host.hostname.clone(),
            (Networking::Own(_) | Networking::None | Networking::Of(_), None) => name.to_string(),
        };
        Self {
            hosts: standalone_hosts(container, &hostname, &host.outgoing_ipv6),
            resolv_conf: match networking {
                Networking::Own(_) => resolv_conf(&host.resolv_conf, &spec.dns),
                Networking::Host => host.resolv_conf_with(&spec.dns),
                Networking::None | Networking::Of(_) => String::new(),
            },
            hostname,
        }
    }
}

/// Builds the configuration of a service's task.
pub(crate) fn task(id: WorkloadId, task: &TaskAssignment, netns: PathBuf, host: &HostFiles) -> ContainerConfig {
    let Identity { hostname, hosts, resolv_conf } = Identity::of_task(task, host);
    ContainerConfig {
        id: containers::id(id),
        hosts,
        resolv_conf,
        labels: labels(id, task),
        spec: (*task.container).clone(),
        resources: task.resources,
        netns,
        hostname,
        options: Options { host_network: task.container.tuning.host.network, ..options(&task.container, true) },
    }
}

/// Builds the configuration of a standalone container.
pub(crate) fn standalone(
    id: WorkloadId,
    container: &ContainerAssignment,
    netns: PathBuf,
    host: &HostFiles,
    identity: Identity,
) -> ContainerConfig {
    let Identity { hostname, hosts, resolv_conf } = identity;
    let mut spec = container.spec.container.clone();
    for link in &container.links {
        for (name, value) in links::env(&container.spec.name, link, host.images.get(&link.image)) {
            spec.env.entry(name).or_insert(value);
        }
    }
    let mut labels = label::without_reserved(&spec.labels);
    labels.extend([
        (label::CONTAINER_NAME.to_owned(), container.spec.name.to_string()),
        (label::START.to_owned(), container.start.to_string()),
    ]);
    ContainerConfig {
        id: containers::id(id),
        hosts,
        resolv_conf,
        labels,
        resources: container.spec.resources,
        netns,
        hostname,
        options: Options {
            durable: true,
            ipc_of: container.spec.ipc_of.map(containers::id),
            host_network: container.spec.networking == Networking::Host,
            ..options(&spec, container.spec.kind == Kind::Sidecar)
        },
        spec,
    }
}

/// The lines of a standalone container's `/etc/hosts`. They change when its networks do.
pub(crate) fn standalone_hosts(
    container: &ContainerAssignment,
    hostname: &str,
    outgoing_ipv6: &BTreeSet<NetworkId>,
) -> Vec<String> {
    let own =
        hosts(&container.spec.container, named(&container.endpoints, outgoing_ipv6), &container.gateways, hostname);
    own.into_iter().chain(container.links.iter().flat_map(links::hosts)).collect()
}

/// Whether something else of the container's team runs on its networks under this name.
pub(crate) fn is_taken(assignment: &Assignment, container: &ContainerAssignment, hostname: &str) -> bool {
    let is_taken_on = |own: &Endpoint| {
        let rows = || assignment.endpoints.get(&own.network).into_iter().flat_map(|rows| rows.values());
        let team = rows().find(|row| row.endpoint == *own).and_then(|row| Owner::team(row.owner.as_ref()));
        let mut others = rows().filter(|row| row.is_named() && row.endpoint != *own);
        others.any(|row| {
            let service = row.service.and_then(|id| assignment.services.get(&(own.network, id)));
            let of_service =
                service.into_iter().flat_map(|it| it.aliases.iter().map(Alias::as_str).chain([it.name.as_str()]));
            let mut names = row.aliases.iter().chain([&row.task_name]).map(String::as_str).chain(of_service);
            Owner::team(row.owner.as_ref()) == team && names.any(|it| it.eq_ignore_ascii_case(hostname))
        })
    };
    container.endpoints.iter().any(is_taken_on)
}

/// The settings that a container inherits from its host.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostFiles {
    pub(crate) hostname: String,
    pub(crate) resolv_conf: String,
    /// The images of linked containers, as far as this host has them.
    pub(crate) images: BTreeMap<String, RunConfig>,
    /// The addresses that `host-gateway` stands for in a task's extra hosts.
    pub(crate) gateways: Vec<IpAddr>,
    /// The networks whose IPv6 only leads out.
    pub(crate) outgoing_ipv6: BTreeSet<NetworkId>,
}

impl HostFiles {
    /// The resolv.conf of a container on the host's network, which queries the host's DNS servers directly.
    fn resolv_conf_with(&self, dns: &Dns) -> String {
        if *dns == Dns::default() {
            self.resolv_conf.clone()
        } else {
            ResolvConf::parse(&self.resolv_conf).with(dns).to_string()
        }
    }
}

/// The addresses of this host's default bridge.
pub(crate) fn gateways(assignment: &Assignment) -> Vec<IpAddr> {
    let mut networks = assignment.networks.values();
    let default = networks.find(|network| matches!(&network.kind, NetworkKind::Bridge(bridge) if bridge.is_default));
    default.into_iter().flat_map(|network| &network.subnets).map(|subnet| subnet.gateway).collect()
}

pub(crate) fn outgoing_ipv6(assignment: &Assignment) -> BTreeSet<NetworkId> {
    assignment.networks.iter().filter(|(_, network)| network.ipv6_is_outgoing).map(|(id, _)| *id).collect()
}

/// The addresses to which a container's hostname leads. Programs listen there.
fn named(endpoints: &[Endpoint], outgoing_ipv6: &BTreeSet<NetworkId>) -> Vec<IpAddr> {
    let all = endpoints.iter().flat_map(|it| it.addresses().map(move |ip| (it.network, ip)));
    all.filter(|(network, ip)| ip.is_ipv4() || !outgoing_ipv6.contains(network)).map(|(_, ip)| ip).collect()
}

/// `replaced` is true for a container that is never restarted, such as a service's task. Its anonymous volumes then lie among
/// its own files.
fn options(spec: &ContainerSpec, replaced: bool) -> Options {
    let is_own = |m: &&Mount| replaced && matches!(m.source, MountSource::Anonymous(_));
    let mount = |m: &Mount| {
        let mut volume = m.volume.clone();
        if matches!(m.source, MountSource::Anonymous(_)) {
            volume.labels.insert(label::ANONYMOUS.to_owned(), String::new());
        }
        Some(shoal_runtime::Mount {
            source: match &m.source {
                MountSource::Bind(path) => shoal_runtime::MountSource::Bind(path.into()),
                MountSource::Volume(name) | MountSource::Anonymous(name) => {
                    shoal_runtime::MountSource::Volume(name.to_string())
                }
                // Only a standalone container still has an unfilled template here. The runtime refuses it as a volume name.
                MountSource::Template(name) => shoal_runtime::MountSource::Volume(name.clone()),
                MountSource::Tmpfs => shoal_runtime::MountSource::Tmpfs {},
                // Its path is known only once its files are on this host.
                MountSource::Sent(_) => return None,
            },
            target: (&m.target).into(),
            read_only: m.read_only,
            bind: m.bind.clone(),
            volume,
            tmpfs: m.tmpfs.clone(),
        })
    };
    Options {
        tty: spec.terminal.tty,
        stdin: spec.terminal.stdin,
        mounts: spec.mounts.iter().filter(|m| !is_own(m)).filter_map(mount).collect(),
        own_volumes: spec.mounts.iter().filter(is_own).map(|m| (&m.target).into()).collect(),
        cap_add: spec.privileges.cap_add.clone(),
        cap_drop: spec.privileges.cap_drop.clone(),
        privileged: spec.privileges.privileged,
        read_only: spec.privileges.read_only,
        stop_signal: spec.stop_signal.clone(),
        tuning: spec.tuning.clone(),
        ..Options::default()
    }
}

/// These labels tell which task and service a container belongs to.
fn labels(id: WorkloadId, task: &TaskAssignment) -> Labels {
    let mut labels = label::without_reserved(&task.container.labels);
    labels.extend([
        (label::TASK.to_owned(), id.to_string()),
        (label::TASK_NAME.to_owned(), task.name.clone()),
        (label::SERVICE.to_owned(), task.service.to_string()),
        (label::SERVICE_NAME.to_owned(), task.service_name.to_string()),
    ]);
    labels.extend((!task.start.is_first()).then(|| (label::START.to_owned(), task.start.number.to_string())));
    labels.extend(crate::unnamed::disposable_label(task).map(|paths| (label::DISPOSABLE.to_owned(), paths)));
    labels
}

/// These labels tell under which slot the log of a sidecar is kept.
pub(crate) fn sidecar_labels(task: &TaskAssignment) -> Labels {
    [(label::SERVICE.to_owned(), task.service.to_string()), (label::SIDECAR_OF.to_owned(), task.name.clone())].into()
}

/// The lines of `/etc/hosts`: first the extra hosts, then the container itself with each of its addresses. Like Docker,
/// the whole hostname comes before the short one.
fn hosts(spec: &ContainerSpec, own: Vec<IpAddr>, gateways: &[IpAddr], hostname: &str) -> Vec<String> {
    let names = match hostname.split_once('.') {
        Some((short, _)) => format!("{hostname} {short}"),
        None => hostname.to_owned(),
    };
    let extra = spec.extra_hosts.iter().flat_map(|(name, at)| {
        let ips = match at {
            HostAddress::At(ip) => slice::from_ref(ip),
            HostAddress::Gateway => gateways,
        };
        ips.iter().map(move |ip| format!("{ip}\t{name}"))
    });
    extra.chain(own.into_iter().map(|ip| format!("{ip}\t{names}"))).collect()
}

/// A resolv.conf that names our resolver, which forwards to the container's own DNS servers if it has any.
fn resolv_conf(host: &str, dns: &Dns) -> String {
    ResolvConf::parse(host).with(dns).through_resolver().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn the_hostname_of_a_task_is_one_label_that_the_kernel_accepts() {
        let long = "a".repeat(60) + "-bc";
        for (task, hostname) in [
            ("web.1", "web-1".to_owned()),
            ("shop_web.12", "shop_web-12".to_owned()),
            ("web.node-7", "web-node-7".to_owned()),
            (&format!("{long}.7"), "a".repeat(60) + "-7"),
            (&format!("{long}.node-123"), "a".repeat(54) + "-node-123"),
        ] {
            assert_eq!(default_hostname(task), hostname);
            assert!(hostname.len() <= 63 && !hostname.contains('.'));
        }
    }

    #[test]
    fn a_container_has_its_tasks_name_or_the_given_hostname() {
        let mut task = fixture::task(1);
        let config = super::task(WorkloadId(1), &task, "/ns".into(), &HostFiles::default());
        assert_eq!((config.id.as_str(), config.hostname.as_str()), ("task-1", "web-1"));
        assert_eq!(config.hosts, ["10.0.1.11\tweb-1"]);
        assert_eq!(config.labels.get("shoal.service.name").map(String::as_str), Some("web"));

        std::sync::Arc::make_mut(&mut task.container).hostname = Some("db.example.com".to_owned());
        let config = super::task(WorkloadId(1), &task, "/ns".into(), &HostFiles::default());
        assert_eq!(config.hostname, "db.example.com");
        assert_eq!(config.hosts, ["10.0.1.11\tdb.example.com db"]);
    }

    #[test]
    fn host_gateway_is_the_address_of_the_default_bridge() {
        let mut container = fixture::container(1);
        let nas: IpAddr = [192, 0, 2, 9].into();
        container.spec.container.extra_hosts =
            vec![("up".to_owned(), HostAddress::Gateway), ("nas".to_owned(), HostAddress::At(nas))];
        let lines = standalone_hosts(&container, "db", &BTreeSet::new());
        assert_eq!(lines, ["172.17.0.1\tup", "192.0.2.9\tnas", "10.0.1.11\tdb"]);
    }

    #[test]
    fn a_container_uses_our_resolver_and_the_hosts_search_list() {
        let resolv_conf = |host: &str| resolv_conf(host, &Dns::default());
        assert_eq!(resolv_conf("nameserver 10.0.0.2\n"), "nameserver 127.0.0.11\noptions ndots:0\n");
        let host = "domain old.example\nsearch a.example b.example\nnameserver 10.0.0.2\n";
        assert_eq!(resolv_conf(host), "nameserver 127.0.0.11\nsearch a.example b.example\noptions ndots:0\n");
        assert_eq!(resolv_conf("search .\n"), "nameserver 127.0.0.11\noptions ndots:0\n");
    }

    #[test]
    fn a_container_on_no_network_has_no_resolver() {
        let task = shoal_common::assignment::TaskAssignment { endpoints: vec![], ..fixture::task(1) };
        let host = HostFiles { resolv_conf: "search a.example\n".to_owned(), ..HostFiles::default() };
        let config = super::task(WorkloadId(1), &task, "/ns".into(), &host);
        assert_eq!((config.resolv_conf.as_str(), config.hosts.len()), ("", 0));
    }
}
