//! What runs in a container, whether it belongs to a service or not.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr, time::Duration};

use super::{Mount, MountSource, Tuning};
use crate::{Invalid, file::FileMount, health::HealthCheck, name::Labels, port::NamedPort};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerSpec {
    /// The image as the user wrote it: `nginx`, `registry:5000/team/app:v2`, `web@sha256:…`.
    pub image: String,
    /// Replaces the image's entrypoint.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command; empty keeps it.
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// The container's hostname. The default is the task's name.
    pub hostname: Option<String>,
    /// The working directory. The default comes from the image.
    pub workdir: Option<String>,
    /// `uid[:gid]`, or names from the image's `/etc/passwd` and `/etc/group`. The default comes from the image.
    pub user: Option<String>,
    pub labels: Labels,
    /// The time between the stop signal and SIGKILL.
    pub stop_grace: Duration,
    /// Ports for the SRV records `_PORT._PROTO.SERVICE`. The managers do not know the image's `EXPOSE`.
    pub ports: Vec<NamedPort>,
    #[serde(default)]
    pub terminal: Terminal,
    #[serde(default)]
    pub mounts: Vec<Mount>,
    #[serde(default)]
    pub dns: Dns,
    /// Additional lines of `/etc/hosts`.
    #[serde(default)]
    pub extra_hosts: Vec<(String, HostAddress)>,
    #[serde(default)]
    pub privileges: Privileges,
    /// A number or a name such as `SIGTERM`. The default comes from the image.
    #[serde(default)]
    pub stop_signal: Option<String>,
    #[serde(default)]
    pub health: HealthCheck,
    /// The secrets and configs. Only the containers of services can have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileMount>,
    #[serde(default, skip_serializing_if = "Tuning::is_default")]
    pub tuning: Tuning,
}

/// The address of a name that `--add-host` adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Option<IpAddr>", into = "Option<IpAddr>")]
pub enum HostAddress {
    At(IpAddr),
    /// `host-gateway`: the container's host, at the addresses of its default bridge.
    Gateway,
}

impl From<Option<IpAddr>> for HostAddress {
    fn from(at: Option<IpAddr>) -> Self {
        at.map_or(Self::Gateway, Self::At)
    }
}

impl From<HostAddress> for Option<IpAddr> {
    fn from(address: HostAddress) -> Self {
        match address {
            HostAddress::At(ip) => Some(ip),
            HostAddress::Gateway => None,
        }
    }
}

impl FromStr for HostAddress {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "host-gateway" => Ok(Self::Gateway),
            _ => s
                .parse()
                .map(Self::At)
                .map_err(|_| Invalid::new("add-host", s, "an IP address such as 10.0.1.3 or fd00::3, or host-gateway")),
        }
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(ip) => fmt::Display::fmt(ip, f),
            Self::Gateway => f.pad("host-gateway"),
        }
    }
}

/// The standard streams of a container's first process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Terminal {
    /// `-t`: the process has a terminal.
    pub tty: bool,
    /// `-i`: its standard input stays open.
    pub stdin: bool,
}

/// `--dns`, `--dns-search`, `--dns-opt`: the servers for names that Shoal does not know, and the container's resolver
/// settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dns {
    /// The upstream DNS servers. If this is empty, the host's own are used.
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// What a container may do, where it differs from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Privileges {
    pub privileged: bool,
    /// The capabilities to add, named without `CAP_`, or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// The root file system is read-only.
    pub read_only: bool,
}

impl Privileges {
    /// Whether a container may configure its network namespace.
    pub fn administers_network(&self) -> bool {
        self.privileged || self.cap_add.iter().any(|name| name == "NET_ADMIN" || name == "ALL")
    }
}

impl ContainerSpec {
    pub fn new(image: String) -> Self {
        Self { image, stop_grace: Self::DEFAULT_STOP_GRACE, ..Self::default() }
    }

    /// Whether the text is a template, which the task's host has to evaluate.
    pub fn is_template(text: &str) -> bool {
        text.contains(super::TEMPLATE_MARK)
    }

    /// The texts that may be templates.
    pub fn texts(&self) -> impl Iterator<Item = &String> {
        let Self { entrypoint, args, env, hostname, labels, mounts, .. } = self;
        let mounts = mounts.iter().flat_map(|mount| match &mount.source {
            MountSource::Bind(path) | MountSource::Template(path) => [Some(path), Some(&mount.target)],
            _ => [None, Some(&mount.target)],
        });
        let words = entrypoint.iter().flatten().chain(args);
        words.chain(env.values()).chain(hostname).chain(labels.values()).chain(mounts.flatten())
    }

    /// The texts that may be templates. The flag is true for a word of the command and for a label.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = (&mut String, bool)> {
        let Self { entrypoint, args, env, hostname, labels, mounts, .. } = self;
        let mounts = mounts.iter_mut().flat_map(|mount| match &mut mount.source {
            MountSource::Bind(path) | MountSource::Template(path) => [Some(path), Some(&mut mount.target)],
            _ => [None, Some(&mut mount.target)],
        });
        let for_program = entrypoint.iter_mut().flatten().chain(args).chain(labels.values_mut());
        let settings = env.values_mut().chain(hostname).chain(mounts.flatten());
        settings.map(|text| (text, false)).chain(for_program.map(|text| (text, true)))
    }

    /// `HOST_NAME_MAX` of Linux.
    pub const HOSTNAME_MAX_BYTES: usize = 64;
    pub const DEFAULT_STOP_GRACE: Duration = Duration::from_secs(10);

    /// Whether the container can set up a firewall in its own network namespace.
    pub fn may_filter(&self) -> bool {
        self.privileges.administers_network() || self.tuning.sysctls.keys().any(|name| name.contains(".icmp"))
    }

    /// What a host needs in its store of images: the container's image, and the uploads of its sent mounts.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        [&self.image].into_iter().chain(self.mounts.iter().filter_map(Mount::sent))
    }
}
