//! The spec of a service.

use serde::Serialize;
use shoal_common::service::UpdatePolicy;
use shoal_proto::pb::{self, service_spec};
use std::{collections::BTreeMap, time::Duration};

use crate::{Labels, Platform, container::HealthConfig, is_default, mount::Mount, text::nanos, tuning::ServiceTuning};

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceSpec {
    pub name: String,
    pub labels: Labels,
    pub task_template: TaskSpec,
    pub mode: Mode,
    pub update_config: UpdateConfig,
    pub rollback_config: UpdateConfig,
    pub endpoint_spec: EndpointSpec,
    // Shoal's own fields.
    pub allow_from: Vec<String>,
    pub allow_to: Vec<String>,
    pub resolve_early: bool,
    pub routes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<Snapshots>,
}

/// The times are in nanoseconds.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Snapshots {
    pub every: Option<u64>,
    pub keep: Option<u64>,
    pub before: String,
    pub recover_after: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Mode {
    Replicated { replicas: u32 },
    Global {},
    ReplicatedJob { max_concurrent: u32, total_completions: u32 },
    GlobalJob {},
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskSpec {
    pub container_spec: ContainerSpec,
    pub resources: Resources,
    pub restart_policy: RestartPolicy,
    pub placement: Placement,
    pub networks: Vec<NetworkAttachment>,
    // Only the API fills in these fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_update: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<LogDriver>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogDriver {
    pub name: String,
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkAttachment {
    pub target: String,
    pub aliases: Vec<String>,
    #[serde(rename = "IPv4Address", skip_serializing_if = "String::is_empty")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address", skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
}

/// A missing field means the image's own value.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerSpec {
    pub image: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub labels: Labels,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(rename = "TTY", skip_serializing_if = "is_default")]
    pub tty: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    pub stop_grace_period: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: String,
    #[serde(skip_serializing_if = "is_default")]
    pub capability_add: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub capability_drop: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
    #[serde(rename = "DNSConfig", skip_serializing_if = "is_default")]
    pub dns_config: DnsConfig,
    #[serde(skip_serializing_if = "is_default")]
    pub mounts: Vec<Mount>,
    pub secrets: Vec<FileReference>,
    pub configs: Vec<FileReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    #[serde(flatten)]
    pub tuning: ServiceTuning,
    // Only the API fills in these fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolation: Option<&'static str>,
    #[serde(skip_serializing_if = "is_default")]
    pub open_stdin: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub privileges: Privileges,
    // Shoal's own fields.
    pub service_ports: Vec<ServicePort>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Privileges {
    #[serde(skip_serializing_if = "is_default")]
    pub no_new_privileges: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<SecurityMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_armor: Option<SecurityMode>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecurityMode {
    pub mode: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DnsConfig {
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// A secret or a config in a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileReference {
    #[serde(skip_serializing_if = "is_default")]
    pub secret_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub config_name: String,
    pub file: FileTarget,
    // Only the API fills in these fields.
    #[serde(rename = "SecretID", skip_serializing_if = "is_default")]
    pub secret_id: String,
    #[serde(rename = "ConfigID", skip_serializing_if = "is_default")]
    pub config_id: String,
    // Shoal's own fields.
    pub version: u64,
    pub on_change: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileTarget {
    pub name: String,
    #[serde(rename = "UID")]
    pub uid: String,
    #[serde(rename = "GID")]
    pub gid: String,
    pub mode: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServicePort {
    pub name: String,
    pub port: u32,
    pub protocol: String,
}

/// 0 means no limit and no reservation.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Resources {
    pub limits: Limits,
    pub reservations: Reservations,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Limits {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    pub memory_bytes: u64,
    /// 0 is the default limit, and -1 is no limit.
    pub pids: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Reservations {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    pub memory_bytes: u64,
    /// Set only in Docker's API, not in `shoal inspect`.
    #[serde(skip_serializing_if = "is_default")]
    pub generic_resources: Vec<GenericResource>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum GenericResource {
    DiscreteResourceSpec { kind: String, value: u32 },
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestartPolicy {
    pub condition: String,
    pub delay: u64,
    pub max_attempts: u32,
    pub window: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Placement {
    pub constraints: Vec<String>,
    pub preferences: Vec<Preference>,
    pub max_replicas: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub platforms: Vec<Platform>,
    // Shoal's own fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<&'static str>,
    /// `never`, or a time such as `90s`.
    #[serde(skip_serializing_if = "is_default")]
    pub replace_after: String,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Preference {
    Spread { spread_descriptor: String },
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateConfig {
    pub parallelism: u32,
    pub delay: u64,
    pub failure_action: String,
    pub monitor: u64,
    pub max_failure_ratio: f64,
    pub order: String,
    // Shoal's own fields.
    pub timeout: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointSpec {
    pub mode: String,
    pub ports: Vec<PortConfig>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortConfig {
    pub protocol: String,
    pub target_port: u32,
    /// 0 means any free port.
    pub published_port: u32,
    pub publish_mode: String,
    /// Set only in Docker's API, not in `shoal inspect`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    // Shoal's own fields.
    #[serde(skip_serializing_if = "is_default")]
    pub host_ip: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay_port: Option<u32>,
}

impl From<pb::ServiceSpec> for ServiceSpec {
    fn from(spec: pb::ServiceSpec) -> Self {
        let replicas = match spec.mode {
            Some(service_spec::Mode::Global(_)) => None,
            Some(service_spec::Mode::Replicas(replicas)) => Some(replicas),
            None => Some(0),
        };
        let endpoint_spec = EndpointSpec::from(&spec);
        let restart = spec.restart.unwrap_or_default();
        let network = |n: pb::NetworkAttachment| NetworkAttachment {
            target: n.network,
            aliases: n.aliases,
            ipv4_address: n.ip,
            ipv6_address: n.ip6,
        };
        Self {
            name: spec.name,
            labels: spec.labels,
            task_template: TaskSpec {
                container_spec: spec.container.unwrap_or_default().into(),
                resources: spec.resources.unwrap_or_default().into(),
                restart_policy: RestartPolicy {
                    condition: restart.condition,
                    delay: nanos(restart.delay_ms.unwrap_or(0)),
                    max_attempts: restart.max_attempts,
                    window: nanos(restart.window_ms),
                },
                placement: spec.placement.unwrap_or_default().into(),
                networks: spec.networks.into_iter().map(network).collect(),
                ..TaskSpec::default()
            },
            mode: match (replicas, spec.job) {
                (None, None) => Mode::Global {},
                (None, Some(_)) => Mode::GlobalJob {},
                (Some(replicas), None) => Mode::Replicated { replicas },
                (Some(total_completions), Some(job)) => {
                    Mode::ReplicatedJob { max_concurrent: job.max_concurrent, total_completions }
                }
            },
            update_config: update_config(spec.update),
            rollback_config: update_config(spec.rollback),
            endpoint_spec,
            allow_from: spec.allow_from,
            allow_to: spec.allow_to,
            resolve_early: spec.resolve_early,
            routes: spec.routes,
            snapshots: spec.snapshots.map(|it| Snapshots {
                every: it.every_ms.map(nanos),
                keep: it.keep_ms.map(nanos),
                before: it.before,
                recover_after: nanos(it.recover_after_ms),
            }),
        }
    }
}

impl From<&pb::ServiceSpec> for EndpointSpec {
    fn from(spec: &pb::ServiceSpec) -> Self {
        Self { mode: spec.endpoint_mode.clone(), ports: spec.publish.iter().cloned().map(Into::into).collect() }
    }
}

fn update_config(wire: Option<pb::UpdatePolicy>) -> UpdateConfig {
    // The managers have checked the policy, so the conversion does not fail.
    let policy = wire.and_then(|policy| UpdatePolicy::try_from(policy).ok()).unwrap_or_default();
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    UpdateConfig {
        parallelism: policy.parallelism,
        delay: nanos(policy.delay),
        failure_action: policy.failure_action.to_string(),
        monitor: nanos(policy.monitor),
        max_failure_ratio: policy.max_failure_ratio.into(),
        order: policy.order.to_string(),
        timeout: nanos(policy.timeout),
    }
}

impl From<pb::Publish> for PortConfig {
    fn from(p: pb::Publish) -> Self {
        let relay_port = (!p.host_ip.is_empty()).then_some(p.relay_port);
        Self {
            protocol: p.protocol,
            target_port: p.target,
            published_port: p.published,
            publish_mode: p.mode,
            name: None,
            host_ip: p.host_ip,
            relay_port,
        }
    }
}

impl From<pb::ContainerSpec> for ContainerSpec {
    fn from(c: pb::ContainerSpec) -> Self {
        let tuning = (&c).into();
        let (secrets, configs): (Vec<_>, Vec<_>) =
            c.files.into_iter().map(FileReference::from).partition(|file| file.config_name.is_empty());
        Self {
            image: c.image,
            command: c.has_entrypoint.then_some(c.entrypoint),
            args: c.args,
            env: c.env.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            labels: c.labels,
            hostname: c.hostname,
            dir: c.workdir,
            user: c.user,
            tty: c.tty,
            read_only: c.read_only,
            stop_grace_period: nanos(c.stop_grace_ms.unwrap_or(0)),
            stop_signal: c.stop_signal,
            capability_add: c.cap_add,
            capability_drop: c.cap_drop,
            hosts: c.extra_hosts.iter().map(|host| format!("{} {}", host.address, host.name)).collect(),
            dns_config: DnsConfig { nameservers: c.dns_servers, search: c.dns_search, options: c.dns_options },
            mounts: c.mounts.into_iter().map(Into::into).collect(),
            secrets,
            configs,
            healthcheck: c.health.as_ref().map(Into::into),
            tuning,
            service_ports: c
                .ports
                .into_iter()
                .map(|p| ServicePort { name: p.name, port: p.port, protocol: p.protocol })
                .collect(),
            ..Self::default()
        }
    }
}

impl From<pb::FileMount> for FileReference {
    fn from(f: pb::FileMount) -> Self {
        let (secret_name, config_name) =
            if f.kind == "secret" { (f.name, String::new()) } else { (String::new(), f.name) };
        let file =
            FileTarget { name: f.target, uid: f.uid.to_string(), gid: f.gid.to_string(), mode: f.mode.unwrap_or(0) };
        Self { secret_name, config_name, file, version: f.version, on_change: f.on_change, ..Self::default() }
    }
}

impl From<pb::Resources> for Resources {
    fn from(r: pb::Resources) -> Self {
        let (limits, reservations) = (r.limits.unwrap_or_default(), r.reservations.unwrap_or_default());
        Self {
            limits: Limits {
                nano_cpus: limits.nano_cpus,
                memory_bytes: limits.memory_bytes,
                pids: i64::try_from(r.pids_limit).unwrap_or(-1),
            },
            reservations: Reservations {
                nano_cpus: reservations.nano_cpus,
                memory_bytes: reservations.memory_bytes,
                generic_resources: Vec::new(),
            },
        }
    }
}

impl From<pb::Placement> for Placement {
    fn from(p: pb::Placement) -> Self {
        let spread =
            |text: &String| Preference::Spread { spread_descriptor: text.trim_start_matches("spread=").to_owned() };
        let platforms = p.platforms.iter().filter_map(|text| text.parse::<shoal_common::Platform>().ok());
        Self {
            constraints: p.constraints,
            preferences: p.preferences.iter().map(spread).collect(),
            max_replicas: p.max_replicas_per_node,
            platforms: platforms
                .map(|p| Platform { os: p.os().to_owned(), architecture: p.architecture().to_owned() })
                .collect(),
            rebalance: p.rebalances.then_some("auto"),
            replace_after: p.replace_after,
        }
    }
}
