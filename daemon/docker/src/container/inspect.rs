//! The output of `inspect` for a container.

mod endpoints;
mod respell;

use serde::Serialize;
use shoal_common::{container::Phase, network::BridgeOptions, service::Propagation};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{client_config::ClientConfig, health, network_mode};
use crate::{
    Empty, Labels,
    merged::Merged,
    mount::Mount,
    phase, set_of,
    text::{NEVER, nanos, some_id, time},
    tuning::HostTuning,
    unset,
};
use endpoints::networks;

pub use endpoints::{EndpointAddresses, EndpointSettings};

/// Every field is always present. If the host is down, the fields that only it knows are empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    pub id: String,
    pub name: String,
    pub created: String,
    pub path: String,
    pub args: Vec<String>,
    pub node: NodeRef,
    pub image: String,
    pub restart_count: u32,
    pub state: State,
    pub config: Config,
    pub host_config: HostConfig,
    pub mounts: Vec<MountPoint>,
    pub network_settings: NetworkSettings,
    // Shoal's own fields.
    pub sidecars: Vec<SidecarRef>,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<unset::Container>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRef {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SidecarRef {
    pub id: String,
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct State {
    pub status: String,
    pub running: bool,
    pub paused: bool,
    pub restarting: bool,
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    pub pid: i32,
    pub exit_code: i32,
    pub error: String,
    pub started_at: String,
    pub finished_at: String,
    /// `None` only in Docker's API, for a container without a health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    // Shoal's own fields.
    pub since: String,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<unset::State>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Health {
    pub status: String,
    /// The output that made the container unhealthy. Docker keeps the last five, but managers receive only changes.
    pub log: Vec<HealthResult>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthResult {
    pub output: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    pub hostname: String,
    pub user: String,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub env: Vec<String>,
    pub cmd: Vec<String>,
    pub entrypoint: Vec<String>,
    pub image: String,
    pub exposed_ports: BTreeMap<String, Empty>,
    pub volumes: BTreeMap<String, Empty>,
    pub working_dir: String,
    pub labels: Labels,
    /// `None` only in Docker's API, for a container without a health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    pub stop_signal: String,
    pub stop_timeout: u64,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<unset::Config>,
}

/// Durations are nanoseconds. 0 means the image's own value.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthConfig {
    pub test: Vec<String>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub start_interval: u64,
    pub retries: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostConfig {
    pub network_mode: String,
    pub restart_policy: RestartPolicy,
    pub port_bindings: PortMap,
    pub auto_remove: bool,
    pub binds: Vec<String>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    pub extra_hosts: Vec<String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub privileged: bool,
    pub readonly_rootfs: bool,
    pub nano_cpus: u64,
    pub memory: u64,
    pub pids_limit: u64,
    pub links: Vec<String>,
    /// This field and the next seven are empty unless a client of the API has sent them.
    pub mounts: Vec<Mount>,
    pub tmpfs: BTreeMap<String, String>,
    pub volumes_from: Vec<String>,
    pub publish_all_ports: bool,
    pub console_size: [u32; 2],
    pub cgroupns_mode: String,
    pub isolation: String,
    pub runtime: String,
    #[serde(flatten)]
    pub tuning: HostTuning,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<unset::HostConfig>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestartPolicy {
    pub name: String,
    pub maximum_retry_count: u32,
}

/// The key is a port of the container, such as `80/tcp`.
pub type PortMap = BTreeMap<String, Vec<PortBinding>>;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortBinding {
    pub host_ip: String,
    pub host_port: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MountPoint {
    pub r#type: String,
    /// Only a volume has a name.
    pub name: String,
    pub source: String,
    pub destination: String,
    /// `local` for a volume.
    pub driver: &'static str,
    /// `ro`, or empty.
    pub mode: &'static str,
    /// Only a bind mount has a propagation.
    pub propagation: String,
    #[serde(rename = "RW")]
    pub rw: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSettings {
    pub sandbox_key: String,
    /// A port without bindings is exposed, and not published.
    #[serde(serialize_with = "null_if_unpublished")]
    pub ports: PortMap,
    /// This field and the next six describe the endpoint on the default bridge.
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    pub gateway: String,
    pub mac_address: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
    #[serde(rename = "IPPrefixLen")]
    pub ip_prefix_len: u8,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub global_ipv6_prefix_len: u8,
    #[serde(rename = "IPv6Gateway")]
    pub ipv6_gateway: String,
    pub networks: BTreeMap<String, EndpointSettings>,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<unset::NetworkSettings>,
}

/// `described` has the details that only the container's host knows. `running` describes its current process.
pub fn inspected(
    c: &pb::Container,
    described: Option<&pb::Description>,
    running: Option<&pb::ContainerStats>,
) -> Container {
    let spec = c.spec.clone().unwrap_or_default();
    let status = c.status.clone().unwrap_or_default();
    let container = spec.container.clone().unwrap_or_default();
    let merged = Merged::of(&container, described.and_then(|d| d.image.as_ref()));
    let mut words = merged.command().filter(|_| merged.is_whole).cloned();
    let (path, args) = (words.next().unwrap_or_default(), words.collect());
    let networks = networks(c, &spec);
    let default = networks.get(BridgeOptions::DEFAULT_NAME).cloned().unwrap_or_default();
    let mount = |m: &pb::Mount| MountPoint {
        r#type: m.r#type.clone(),
        name: if m.r#type == "volume" { m.source.clone() } else { String::new() },
        source: described.and_then(|d| d.volume_paths.get(&m.source)).unwrap_or(&m.source).clone(),
        propagation: match (m.r#type.as_str(), m.propagation.as_str()) {
            ("bind", "") => Propagation::default().to_string(),
            (_, given) => given.to_owned(),
        },
        destination: m.target.clone(),
        driver: if m.r#type == "volume" { "local" } else { "" },
        mode: if m.read_only { "ro" } else { "" },
        rw: !m.read_only,
    };
    let published = port_map(&c.ports, |p| p.host_port.to_string());
    let mut exposed_ports = set_of(&[merged.exposed_ports, spec.exposed.clone()].concat());
    exposed_ports.extend(spec.ports.iter().chain(&c.ports).map(|p| (port_name(p), Empty {})));
    // As in Docker, only a container that runs on networks of its own has ports.
    let open = exposed_ports.keys().filter(|_| phase(&status) == Some(Phase::Running) && spec.stack == "own");
    let ports = open
        .chain(published.keys())
        .map(|port| (port.clone(), published.get(port).cloned().unwrap_or_default()))
        .collect();
    let image_volumes = described.and_then(|d| d.image.as_ref()).map(|image| set_of(&image.volumes));
    let mut shown = Container {
        id: some_id("task", c.id),
        name: format!("/{}", spec.name),
        created: time(c.created_ms),
        path,
        args,
        node: NodeRef { id: some_id("node", c.node), name: c.node_name.clone() },
        image: container.image.clone(),
        restart_count: status.restarts,
        state: state(&status, described, running),
        host_config: host_config(c, &spec, &container),
        mounts: container.mounts.iter().map(mount).collect(),
        config: Config {
            hostname: container.hostname.clone().unwrap_or_else(|| hostname(c, &spec.name)),
            user: merged.user,
            tty: container.tty,
            open_stdin: container.stdin,
            env: merged.env,
            cmd: merged.cmd,
            entrypoint: merged.entrypoint,
            image: container.image.clone(),
            exposed_ports,
            volumes: image_volumes.unwrap_or_default(),
            working_dir: merged.workdir,
            labels: merged.labels,
            healthcheck: Some((&merged.health).into()),
            stop_signal: merged.stop_signal,
            stop_timeout: container.stop_grace_ms() / 1000,
            ..Config::default()
        },
        network_settings: NetworkSettings {
            sandbox_key: running.map(|now| now.netns.clone()).unwrap_or_default(),
            ports,
            ip_address: default.ip_address,
            gateway: default.gateway,
            mac_address: default.mac_address,
            global_ipv6_address: default.global_ipv6_address,
            ip_prefix_len: default.ip_prefix_len,
            global_ipv6_prefix_len: default.global_ipv6_prefix_len,
            ipv6_gateway: default.ipv6_gateway,
            networks,
            unset: None,
        },
        unset: None,
        sidecars: c.sidecars.iter().map(|s| SidecarRef { id: some_id("task", s.id), name: s.name.clone() }).collect(),
    };
    ClientConfig::of(&container).show(&container, &mut shown);
    if !spec.ipc_of.is_empty() {
        shown.host_config.tuning.ipc_mode = format!("container:{}", spec.ipc_of);
    }
    shown
}

/// The host name of a container that was given none. The name of a task's container is that of its slot, and its id.
fn hostname(c: &pb::Container, name: &str) -> String {
    match name.rsplit_once('.').filter(|_| c.service != 0) {
        Some((slot, _)) => shoal_common::task::default_hostname(slot),
        None => name.to_owned(),
    }
}

fn state(status: &pb::RunStatus, described: Option<&pb::Description>, running: Option<&pb::ContainerStats>) -> State {
    let (started_ms, finished_ms) = match phase(status) {
        // After a restart, the end of the previous run is no longer known.
        Some(Phase::Running) => (status.since_ms, 0),
        Some(Phase::Created) => (0, 0),
        Some(Phase::Restarting | Phase::Exited | Phase::Removed) | None => {
            (described.map_or(0, |described| described.started_at_ms), status.since_ms)
        }
    };
    let [started_at, finished_at] =
        [started_ms, finished_ms].map(|ms| if ms == 0 { NEVER.to_owned() } else { time(ms) });
    let runs = phase(status) == Some(Phase::Running);
    let paused = described.is_some_and(|described| described.paused);
    // While a container runs, the message is about its health check.
    let (error, output) = if runs { ("", &*status.message) } else { (&*status.message, "") };
    let log = (!output.is_empty()).then(|| HealthResult { output: output.to_owned() });
    State {
        status: if paused { "paused".to_owned() } else { status.phase.clone() },
        running: runs,
        paused,
        restarting: phase(status) == Some(Phase::Restarting),
        oom_killed: described.is_some_and(|described| described.oom_killed),
        pid: running.map_or(0, |now| now.pid),
        exit_code: status.exit_code.unwrap_or(0),
        error: error.to_owned(),
        started_at,
        finished_at,
        health: Some(Health { status: health(status).to_owned(), log: log.into_iter().collect() }),
        since: time(status.since_ms),
        unset: None,
    }
}

fn host_config(c: &pb::Container, spec: &pb::RunSpec, container: &pb::ContainerSpec) -> HostConfig {
    let (restart, most) = spec.restart.split_once(':').unwrap_or((&spec.restart, "0"));
    let limits = spec.resources.unwrap_or_default().limits.unwrap_or_default();
    let bind = |m: &pb::Mount| format!("{}:{}{}", m.source, m.target, if m.read_only { ":ro" } else { "" });
    HostConfig {
        network_mode: network_mode(c, spec),
        restart_policy: RestartPolicy { name: restart.to_owned(), maximum_retry_count: most.parse().unwrap_or(0) },
        port_bindings: port_map(&spec.ports, |p| match (p.host_port, p.host_port_last) {
            (0, _) => String::new(),
            (port, 0) => port.to_string(),
            (first, last) => format!("{first}-{last}"),
        }),
        auto_remove: spec.auto_remove,
        binds: container.mounts.iter().filter(|m| m.r#type == "bind").map(bind).collect(),
        dns: container.dns_servers.clone(),
        dns_search: container.dns_search.clone(),
        dns_options: container.dns_options.clone(),
        extra_hosts: container.extra_hosts.iter().map(|h| format!("{}:{}", h.name, h.address)).collect(),
        cap_add: container.cap_add.clone(),
        cap_drop: container.cap_drop.clone(),
        privileged: container.privileged,
        readonly_rootfs: container.read_only,
        nano_cpus: limits.nano_cpus,
        memory: limits.memory_bytes,
        links: spec.links.iter().map(|l| format!("/{}:/{}/{}", l.container, spec.name, l.alias)).collect(),
        pids_limit: spec.resources.unwrap_or_default().pids_limit,
        tuning: container.into(),
        ..HostConfig::default()
    }
}

fn port_map(ports: &[pb::PortSpec], host_port: impl Fn(&pb::PortSpec) -> String) -> PortMap {
    let mut all = PortMap::new();
    for p in ports {
        let bound = PortBinding { host_ip: p.host_ip.clone(), host_port: host_port(p) };
        all.entry(port_name(p)).or_default().push(bound);
    }
    all
}

fn null_if_unpublished<S: serde::Serializer>(ports: &PortMap, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(ports.iter().map(|(port, bindings)| (port, Some(bindings).filter(|all| !all.is_empty()))))
}

fn port_name(p: &pb::PortSpec) -> String {
    format!("{}/{}", p.container_port, p.protocol)
}

impl From<&pb::HealthCheck> for HealthConfig {
    fn from(check: &pb::HealthCheck) -> Self {
        Self {
            test: check.test.clone(),
            interval: nanos(check.interval_ms),
            timeout: nanos(check.timeout_ms),
            start_period: nanos(check.start_period_ms),
            start_interval: nanos(check.start_interval_ms),
            retries: check.retries,
        }
    }
}

#[cfg(test)]
mod tests;
