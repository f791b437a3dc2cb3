//! Fields of Docker's API that have one value in Shoal, mostly because it lacks their setting. Each type is a part of the
//! object with the same name.
//!
//! Docker always sends them, and clients in languages without Go's zero values fail if one is absent.

use serde::Serialize;

use crate::Empty;

/// The name of the storage driver.
pub const STORAGE: &str = "overlayfs";

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    app_armor_profile: &'static str,
    driver: &'static str,
    graph_driver: GraphDriver,
    hostname_path: &'static str,
    hosts_path: &'static str,
    log_path: &'static str,
    resolv_conf_path: &'static str,
    mount_label: &'static str,
    process_label: &'static str,
    platform: &'static str,
    #[serde(rename = "ExecIDs")]
    exec_ids: (),
}

impl Container {
    pub(crate) fn new() -> Self {
        Self { driver: STORAGE, platform: "linux", ..Self::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct GraphDriver {
    name: &'static str,
    data: Empty,
}

impl Default for GraphDriver {
    fn default() -> Self {
        Self { name: STORAGE, data: Empty {} }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct State {
    dead: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    domainname: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostConfig {
    blkio_weight: u16,
    cgroup: &'static str,
    cgroup_parent: &'static str,
    #[serde(rename = "ContainerIDFile")]
    container_id_file: &'static str,
    cpu_count: u64,
    cpu_percent: u64,
    cpu_period: u64,
    cpu_quota: u64,
    cpu_realtime_period: u64,
    cpu_realtime_runtime: u64,
    cpuset_mems: &'static str,
    #[serde(rename = "IOMaximumBandwidth")]
    io_maximum_bandwidth: u64,
    #[serde(rename = "IOMaximumIOps")]
    io_maximum_iops: u64,
    #[serde(rename = "KernelMemoryTCP")]
    kernel_memory_tcp: u64,
    memory_reservation: u64,
    oom_kill_disable: bool,
    #[serde(rename = "UTSMode")]
    uts_mode: &'static str,
    userns_mode: &'static str,
    volume_driver: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSettings {
    bridge: &'static str,
    #[serde(rename = "EndpointID")]
    endpoint_id: &'static str,
    hairpin_mode: bool,
    #[serde(rename = "LinkLocalIPv6Address")]
    link_local_ipv6_address: &'static str,
    #[serde(rename = "LinkLocalIPv6PrefixLen")]
    link_local_ipv6_prefix_len: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Image {
    author: &'static str,
    comment: &'static str,
    docker_version: &'static str,
    parent: &'static str,
    metadata: Empty,
    graph_driver: GraphDriver,
    #[serde(rename = "RootFS")]
    root_fs: RootFs,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RootFs {
    r#type: &'static str,
}

impl Default for RootFs {
    fn default() -> Self {
        Self { r#type: "layers" }
    }
}

/// The `Config` of an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageConfig {
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    domainname: &'static str,
    hostname: &'static str,
    image: &'static str,
    open_stdin: bool,
    stdin_once: bool,
    tty: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Exec {
    can_remove: bool,
    detach_keys: &'static str,
    pid: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Version {
    git_commit: &'static str,
    go_version: &'static str,
    build_time: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Info {
    cgroup_driver: &'static str,
    logging_driver: &'static str,
    index_server_address: &'static str,
    debug: bool,
    experimental_build: bool,
    isolation: &'static str,
    #[serde(rename = "IPv4Forwarding")]
    ipv4_forwarding: bool,
    memory_limit: bool,
    cpu_cfs_period: bool,
    cpu_cfs_quota: bool,
    #[serde(rename = "CPUShares")]
    cpu_shares: bool,
    #[serde(rename = "CPUSet")]
    cpu_set: bool,
    #[serde(rename = "KernelMemoryTCP")]
    kernel_memory_tcp: bool,
    oom_kill_disable: bool,
    security_options: [&'static str; 1],
}

impl Info {
    pub fn of_shoal() -> Self {
        Self {
            cgroup_driver: "cgroupfs",
            logging_driver: "json-file",
            // Docker's command files a login to Docker Hub under this name.
            index_server_address: "https://index.docker.io/v1/",
            ipv4_forwarding: true,
            memory_limit: true,
            cpu_cfs_period: true,
            cpu_cfs_quota: true,
            cpu_shares: true,
            cpu_set: true,
            security_options: ["name=seccomp,profile=builtin"],
            ..Self::default()
        }
    }
}
