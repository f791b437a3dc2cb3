//! A project as typed values. Where a key is missing and has no default here, the field is `None` or empty.
//!
//! [`Spanned`] values have a position, so that an error of a later stage can name it.

mod deploy;
mod mount;
mod objects;

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use shoal_common::{
    file::FileKind,
    port::{Protocol, PublishMode},
    route::Route,
    service::HostAddress,
};

use crate::{
    Spanned,
    read::{keys, words},
};

pub use crate::read::{Billionths, ByteLimit, Bytes, Pids};
pub use deploy::*;
pub use mount::*;
pub use objects::*;

keys! {
    pub struct Project {
        /// The name for a stack that gets none on the command line.
        pub name: Option<Spanned<String>>,
        pub services: BTreeMap<String, Spanned<Service>>,
        pub networks: BTreeMap<String, Spanned<Network>>,
        pub volumes: BTreeMap<String, Spanned<Volume>>,
        pub secrets: BTreeMap<String, Spanned<Payload>>,
        pub configs: BTreeMap<String, Spanned<Payload>>,
    }

    /// What `shoal up` concludes from the keys of a service. Nothing is set in other dialects.
    pub struct UpChoices {
        /// See [`shoal_common::service::UpdatePolicy`] for these three.
        pub doubles: bool,
        pub waits_for_health: bool,
        pub stays_on_data: bool,
        pub has_failure_action: bool,
        pub always_pulls: bool,
        pub never_pulls: bool,
        /// Braces that name no node, service or task are no template.
        pub keeps_braces: bool,
        /// A name that is too long with the prefix of its stack is shortened.
        pub shortens_name: bool,
    }

    pub struct Service {
        pub image: Spanned<String>,
        /// Only in the dialect of `shoal up`.
        pub build: Option<Spanned<Build>> as "x-shoal build",
        /// The targets of the bind mounts that the file gives with a relative path. Only in the dialect of `shoal up`.
        pub local_targets: Vec<String> as "x-shoal local targets",
        /// Those of them whose source begins with `~`.
        pub home_targets: Vec<String> as "x-shoal home targets",
        /// Those of them whose source begins with `$PWD`.
        pub pwd_targets: Vec<String> as "x-shoal pwd targets",
        /// The targets of the other bind mounts in the short form. Compose creates their sources.
        pub created_targets: Vec<String> as "x-shoal created targets",
        pub up: UpChoices as "x-shoal up",
        /// Replaces the image's command, also if it is empty.
        pub command: Option<Vec<String>>,
        pub entrypoint: Option<Vec<String>>,
        /// The environment, including the variables of `env_file`.
        pub environment: BTreeMap<String, Spanned<String>>,
        /// Labels of the containers. Those of the service are in `deploy`.
        pub labels: BTreeMap<String, String>,
        pub deploy: Deploy,
        /// The services that must be ready before this one starts.
        pub depends_on: BTreeMap<String, Spanned<Dependency>>,

        pub networks: BTreeMap<String, Spanned<Attachment>>,
        /// Only `service:KEY` is left here. Other modes have become networks.
        pub network_mode: Option<Spanned<String>>,
        pub mac_address: Option<Spanned<String>>,
        pub ports: Vec<Spanned<Port>>,
        /// `PORT` or `PORT/PROTOCOL`.
        pub expose: Vec<Spanned<String>>,
        pub hostname: Option<Spanned<String>>,
        pub dns: Vec<Spanned<IpAddr>>,
        pub dns_search: Vec<Spanned<String>>,
        pub dns_opt: Vec<Spanned<String>>,
        pub extra_hosts: Vec<Spanned<ExtraHost>>,
        pub allow_from: Vec<Spanned<String>> as "x-shoal-allow-from",
        pub allow_to: Vec<Spanned<String>> as "x-shoal-allow-to",
        pub routes: Vec<Spanned<String>> as "x-shoal-routes",
        pub disposable: Vec<Spanned<String>> as "x-shoal-disposable",
        pub keep: Vec<Spanned<String>> as "x-shoal-keep",
        pub gives_up: Vec<Spanned<String>> as "x-shoal-gives-up",
        pub resolve_early: bool as "x-shoal-resolve-early",
        pub snapshots: Snapshots as "x-shoal-snapshots",

        /// The mounts, including those of the key `tmpfs`.
        pub volumes: Vec<Spanned<Mount>>,
        pub secrets: Vec<Spanned<Grant>>,
        pub configs: Vec<Spanned<Grant>>,
        pub shm_size: Option<Spanned<Bytes>>,
        pub read_only: bool,

        pub user: Option<Spanned<String>>,
        pub group_add: Vec<Spanned<String>>,
        pub working_dir: Option<Spanned<String>>,
        pub init: Option<bool>,
        pub tty: bool,
        pub stdin_open: bool,
        pub healthcheck: Option<Spanned<Healthcheck>>,
        pub stop_grace_period: Option<Duration>,
        pub stop_signal: Option<Spanned<String>>,
        pub logging: Option<Spanned<Logging>>,

        pub privileged: bool,
        pub cap_add: Vec<Spanned<String>>,
        pub cap_drop: Vec<Spanned<String>>,
        pub security_opt: Vec<Spanned<String>>,
        pub devices: Vec<Spanned<Device>>,
        pub sysctls: BTreeMap<String, Spanned<String>>,
        pub ulimits: BTreeMap<String, Spanned<Ulimit>>,
        pub oom_score_adj: Option<Spanned<i32>>,
        pub pid: Option<Spanned<String>>,
        pub ipc: Option<Spanned<String>>,
        pub cpuset: Option<Spanned<String>>,
        pub cpu_shares: Option<u32>,
        pub memswap_limit: Option<ByteLimit>,
        /// How much of Docker's API the container gets if it mounts Docker's socket.
        pub docker_api: Option<Spanned<String>> as "x-shoal-docker-api",
    }

    pub struct Build {
        /// An absolute path, or a URL.
        pub context: String,
        /// A relative path starts at the context.
        pub dockerfile: Option<String>,
        pub args: BTreeMap<String, String>,
        pub target: Option<String>,
        /// The target of a secret is its id in the Dockerfile.
        pub secrets: Vec<Spanned<Grant>>,
        /// The path of each key or agent. Empty: the user's agent.
        pub ssh: BTreeMap<String, String>,
        pub platform: Option<Spanned<String>>,
    }

    pub struct Dependency {
        pub condition: Condition,
        /// Whether the other service must exist. `None` means yes.
        pub required: Option<bool>,
    }

    pub struct Attachment {
        pub aliases: Vec<Spanned<String>>,
        pub ipv4_address: Option<Spanned<String>>,
        pub ipv6_address: Option<Spanned<String>>,
        pub mac_address: Option<Spanned<String>>,
        pub gw_priority: Option<i32>,
        /// Its place among the networks of its service, from 0. Only a [`crate::Stack`] has it.
        pub place: Option<u32> as "x-shoal place",
    }

    pub struct Port {
        pub target: u16,
        /// `None` means any free port.
        pub published: Option<u16>,
        pub protocol: Protocol,
        pub mode: PublishMode,
        pub host_ip: Option<Spanned<IpAddr>>,
        pub name: Option<Spanned<String>>,
    }

    pub struct Healthcheck {
        /// `CMD` and a command, `CMD-SHELL` and a line for a shell, or `NONE`.
        pub test: Option<Vec<String>>,
        pub interval: Option<Duration>,
        pub timeout: Option<Duration>,
        pub retries: Option<u32>,
        pub start_period: Option<Duration>,
        pub start_interval: Option<Duration>,
        pub disable: bool,
    }

    pub struct Logging {
        pub driver: Option<Spanned<String>>,
        pub options: BTreeMap<String, String>,
    }

    pub struct Device {
        pub source: String,
        pub target: Option<String>,
        /// Any of `r`, `w` and `m`.
        pub permissions: Option<String>,
    }

    /// -1 means no limit.
    pub struct Ulimit {
        pub soft: i64,
        pub hard: i64,
    }
}

words! {
    pub enum Condition {
        Started = "service_started",
        Healthy = "service_healthy",
        Completed = "service_completed_successfully",
    }
}

impl Service {
    /// Whether it mounts the secret, or a route names it.
    pub fn uses_secret(&self, name: &str) -> bool {
        self.secrets.iter().any(|it| it.source.value == name) || self.routes_name(FileKind::Secret, name)
    }

    pub fn uses_config(&self, name: &str) -> bool {
        self.configs.iter().any(|it| it.source.value == name) || self.routes_name(FileKind::Config, name)
    }

    fn routes_name(&self, kind: FileKind, name: &str) -> bool {
        let mut routes = self.routes.iter().flat_map(|route| route.parse::<Route>());
        routes.any(|route| route.files().any(|(own, file)| (own, file.as_str()) == (kind, name)))
    }
}

/// A line of `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtraHost {
    pub name: String,
    pub address: HostAddress,
}

impl std::str::FromStr for ExtraHost {
    type Err = shoal_common::Invalid;
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let (name, address) = s.split_once('=').unwrap_or((s, ""));
        Ok(Self { name: name.to_owned(), address: address.parse()? })
    }
}

crate::read::parsed!(ExtraHost, None);
