//! Less common options of a container: in `HostConfig`, and in a service's spec.

use serde::Serialize;
use shoal_common::{
    Invalid,
    service::{self, Tuning},
};
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::is_default;

/// The options in a container's `HostConfig`, which always shows all of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostTuning {
    pub init: bool,
    pub ulimits: Vec<Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    pub devices: Vec<Device>,
    pub shm_size: u64,
    pub group_add: Vec<String>,
    pub security_opt: Vec<String>,
    pub oom_score_adj: i32,
    pub log_config: LogConfig,
    pub cpuset_cpus: String,
    pub cpu_shares: u32,
    pub memory_swap: i64,
    pub pid_mode: String,
    pub ipc_mode: String,
}

/// The options in a service's spec, which shows only those that are set.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceTuning {
    #[serde(skip_serializing_if = "is_default")]
    pub init: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: Vec<Ulimit>,
    #[serde(skip_serializing_if = "is_default")]
    pub sysctls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub oom_score_adj: i32,
    // Docker has the remaining fields only for standalone containers.
    #[serde(skip_serializing_if = "is_default")]
    pub cpuset_cpus: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_shares: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub memory_swap: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub pid_mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub ipc_mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub devices: Vec<Device>,
    #[serde(skip_serializing_if = "is_default")]
    pub shm_size: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub security_opt: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_config: Option<LogConfig>,
}

/// -1 means no limit.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Ulimit {
    pub name: String,
    pub soft: i64,
    pub hard: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Device {
    pub path_on_host: String,
    pub path_in_container: String,
    pub cgroup_permissions: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogConfig {
    pub r#type: String,
    pub config: BTreeMap<String, String>,
}

impl From<&pb::ContainerSpec> for HostTuning {
    fn from(c: &pb::ContainerSpec) -> Self {
        let number = |n: u64| i64::try_from(n).unwrap_or(-1);
        let ulimits = c.ulimits.iter().filter_map(|text| text.parse::<service::Ulimit>().ok());
        let devices = c.devices.iter().filter_map(|text| text.parse::<service::Device>().ok());
        let apparmor = format!("apparmor={}", c.apparmor);
        let security = [
            ("no-new-privileges", c.no_new_privileges),
            ("seccomp=unconfined", c.unconfined),
            (apparmor.as_str(), !c.apparmor.is_empty()),
        ];
        let driver = if c.log_driver.is_empty() { "json-file" } else { &c.log_driver };
        Self {
            init: c.init,
            ulimits: ulimits.map(|l| Ulimit { name: l.name, soft: number(l.soft), hard: number(l.hard) }).collect(),
            sysctls: c.sysctls.clone(),
            devices: devices
                .map(|d| Device { path_on_host: d.source, path_in_container: d.target, cgroup_permissions: d.access })
                .collect(),
            shm_size: if c.shm_bytes == 0 { 64 << 20 } else { c.shm_bytes },
            group_add: c.groups.clone(),
            security_opt: security
                .into_iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(option, _)| option.to_owned())
                .collect(),
            oom_score_adj: c.oom_score_adj,
            cpuset_cpus: c.cpuset.clone(),
            cpu_shares: c.cpu_shares,
            memory_swap: i64::try_from(c.memory_swap_bytes).unwrap_or(-1),
            pid_mode: if c.host_pid { "host" } else { "" }.to_owned(),
            ipc_mode: if c.host_ipc { "host" } else { "" }.to_owned(),
            log_config: LogConfig { r#type: driver.to_owned(), config: c.log_options.clone() },
        }
    }
}

impl From<&pb::ContainerSpec> for ServiceTuning {
    fn from(c: &pb::ContainerSpec) -> Self {
        let all = HostTuning::from(c);
        Self {
            init: all.init,
            ulimits: all.ulimits,
            sysctls: all.sysctls,
            groups: all.group_add,
            oom_score_adj: all.oom_score_adj,
            cpuset_cpus: all.cpuset_cpus,
            cpu_shares: all.cpu_shares,
            memory_swap: all.memory_swap,
            pid_mode: all.pid_mode,
            ipc_mode: all.ipc_mode,
            devices: all.devices,
            shm_size: c.shm_bytes,
            security_opt: all.security_opt,
            log_config: (!c.log_driver.is_empty() || !c.log_options.is_empty()).then_some(all.log_config),
        }
    }
}

pub(crate) fn parse_security_options(options: &[String]) -> Result<Tuning, Invalid> {
    let mut tuning = Tuning::default();
    options.iter().try_for_each(|option| tuning.secure(option)).map_err(|e| e.at("HostConfig.SecurityOpt"))?;
    Ok(tuning)
}

/// Spells a capability as Shoal stores it: in upper case, and without `CAP_`.
pub(crate) fn capability(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    upper.strip_prefix("CAP_").unwrap_or(&upper).to_owned()
}
