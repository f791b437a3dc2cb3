//! Standalone containers (`shoal run`) and pods (`shoal pod create`). Each one belongs to the host on which it was
//! created, and to no service.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

pub use crate::service::restart_mode::RestartMode;
use crate::{
    Invalid, MacAddr, Name, NetworkId, Timestamp, WorkloadId,
    health::Health,
    service::{ContainerSpec, Resources},
};

pub use crate::port::{ExposedPort, PortSpec, PublishedPort};

/// The parsed arguments of `shoal create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunSpec {
    pub name: Name,
    pub container: ContainerSpec,
    pub resources: Resources,
    pub networking: Networking,
    pub ports: Vec<PortSpec>,
    /// `--expose`: ports that linked containers are told about, in addition to the published ones and those of the
    /// image.
    #[serde(default)]
    pub exposed: BTreeSet<ExposedPort>,
    pub restart: RestartMode,
    /// `--rm`: the container is removed when it ends.
    pub auto_remove: bool,
    /// `--link`: other containers of the same host, under aliases that only this container resolves.
    pub links: Vec<ContainerLink>,
    #[serde(default, skip_serializing_if = "Kind::is_container")]
    pub kind: Kind,
    /// `--ipc container:NAME`: the container of the same host whose IPC namespace and `/dev/shm` this one shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipc_of: Option<WorkloadId>,
}

/// What a [`RunSpec`] describes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Kind {
    #[default]
    Container,
    /// A network stack without a program. Containers share it, and start and end with it.
    Pod,
    /// A container that runs beside a task and shares its network. This kind occurs only in assignments.
    Sidecar,
}

impl Kind {
    fn is_container(&self) -> bool {
        *self == Self::Container
    }
}

impl FromStr for Kind {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "" | "container" => Ok(Self::Container),
            "pod" => Ok(Self::Pod),
            "sidecar" => Ok(Self::Sidecar),
            _ => Err(Invalid::new("kind", s, "container, pod or sidecar")),
        }
    }
}

impl RunSpec {
    pub fn attachments(&self) -> &[Attachment] {
        match &self.networking {
            Networking::Own(attachments) => attachments,
            Networking::None | Networking::Host | Networking::Of(_) => &[],
        }
    }
}

/// Which network stack a container has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Networking {
    /// The container has only a loopback interface.
    None,
    /// The container uses the host's network stack.
    Host,
    /// The container has its own stack, on these networks. They can change later.
    Own(Vec<Attachment>),
    /// The container uses the stack of another container or pod on the same host.
    Of(WorkloadId),
}

impl Networking {
    /// Whether the container has a network namespace of its own.
    pub fn is_own(&self) -> bool {
        matches!(self, Self::None | Self::Own(_))
    }

    /// The container or pod whose network this container shares, if any.
    pub fn shared(&self) -> Option<WorkloadId> {
        if let Self::Of(other) = self { Some(*other) } else { None }
    }
}

/// How a container is to be connected to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attachment {
    pub network: NetworkId,
    pub aliases: Vec<Name>,
    /// The requested address. `None`: the next free one.
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    pub mac: Option<MacAddr>,
    /// The default route uses the network with the highest priority; among equals, the one that was joined first.
    pub gw_priority: i32,
    /// Other containers on the network, under aliases that only this container resolves. They need not exist yet.
    #[serde(default)]
    pub links: Vec<ContainerLink>,
}

impl Attachment {
    /// Whether the user has asked for this very address.
    pub fn names(&self, ip: std::net::IpAddr) -> bool {
        [self.v4.map(Into::into), self.v6.map(Into::into)].contains(&Some(ip))
    }

    pub fn to(network: NetworkId) -> Self {
        Self { network, aliases: Vec::new(), v4: None, v6: None, mac: None, gw_priority: 0, links: Vec::new() }
    }
}

/// One `--link CONTAINER:ALIAS` option.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerLink {
    pub container: Name,
    pub alias: Name,
}

/// What the user wants of a container now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Wanted {
    /// Created, and never started.
    Created,
    Running,
    Stopped,
    /// The host ends and removes the container, and reports that.
    Removed,
}

impl FromStr for Wanted {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "created" => Ok(Self::Created),
            "running" => Ok(Self::Running),
            "stopped" => Ok(Self::Stopped),
            "removed" => Ok(Self::Removed),
            _ => Err(Invalid::new("wanted", s, "created, running, stopped or removed")),
        }
    }
}

/// The state of a container, as its host reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Phase {
    Created,
    Running,
    /// It ended, and its host will restart it soon.
    Restarting,
    Exited,
    Removed,
}

impl FromStr for Phase {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "created" => Ok(Self::Created),
            "running" => Ok(Self::Running),
            "restarting" => Ok(Self::Restarting),
            "exited" => Ok(Self::Exited),
            "removed" => Ok(Self::Removed),
            _ => Err(Invalid::new("phase", s, "created, running, restarting, exited or removed")),
        }
    }
}

/// The last known status of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunStatus {
    pub phase: Phase,
    /// Which of the user's starts this status belongs to; 0 before the first.
    pub start: u64,
    pub since: Timestamp,
    /// A human-readable reason, which may be empty. For a running container, it is the output of the last health check.
    pub message: String,
    pub exit_code: Option<i32>,
    /// How often the restart policy has restarted the container since the user last started it.
    pub restarts: u32,
    /// The result of the health check, while the container runs and has one.
    #[serde(default)]
    pub health: Option<Health>,
    /// The container could not be started: `message` contains the reason, and `exit_code` the kind of reason.
    #[serde(default)]
    pub unstarted: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_policy_reads_back_what_it_prints() {
        for s in ["no", "always", "unless-stopped", "on-failure", "on-failure:3"] {
            assert_eq!(s.parse::<RestartMode>().map(|m| m.to_string()), Ok(s.to_owned()));
        }
        for s in ["never", "always:3", "on-failure:x"] {
            assert!(s.parse::<RestartMode>().is_err(), "{s}");
        }
    }
}
