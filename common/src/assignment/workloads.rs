//! The rows that describe what a host runs: its tasks, standalone containers and guests.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use crate::{
    LogIndex, Name, ServiceId, Timestamp,
    container::{RunSpec, RunStatus, Wanted},
    data::VolumeInstances,
    guest::GuestSpec,
    health::StartChecks,
    name::Labels,
    port::{ExposedPort, PublishedPort},
    service::{ContainerSpec, Resources, RestartPolicy},
    task::{DesiredState, Endpoint, Slot, Start, TaskState},
    writable::SlotData,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskAssignment {
    pub service: ServiceId,
    pub service_name: Name,
    pub slot: Slot,
    /// The task's name, such as `web.1`.
    pub name: String,
    /// The tasks of one version share this spec, because a host may have thousands of tasks and a spec up to 1 MiB.
    pub container: Arc<ContainerSpec>,
    pub resources: Resources,
    /// The endpoints, in the order in which the user named the networks: eth0, eth1, …
    pub endpoints: Vec<Endpoint>,
    pub desired: DesiredState,
    /// The task's state as the managers know it ([`TaskState::for_host`]). The agent's reports continue from this state.
    pub known: TaskState,
    /// The log index of the service's last change of spec.
    pub spec_version: LogIndex,
    /// The ports that the task publishes on its host.
    #[serde(default)]
    pub ports: Vec<PublishedPort>,
    /// The service's labels. Empty unless a template in the spec needs them.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub service_labels: Labels,
    /// The volume instances that hold the slot's data. The task does not start with other instances of these volumes.
    #[serde(rename = "copies", default, skip_serializing_if = "VolumeInstances::is_empty")]
    pub instances: VolumeInstances,
    /// Whether the host may restart the task after a reboot if no manager answers. True if the service would replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// The directories that hold the slot's data, by their sources in the spec. The task does not start without them,
    /// even if its mount would create them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub directories: BTreeSet<String>,
    /// If set, the task may run only for this long after its host last asked the managers and was confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Duration>,
    /// For each port of the container that has a route, the port by which proxies reach it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub route_ports: BTreeMap<u16, u16>,
    #[serde(default, skip_serializing_if = "SlotData::is_empty")]
    pub data: SlotData,
    #[serde(default, skip_serializing_if = "StartChecks::is_empty")]
    pub start_checks: StartChecks,
    /// If set, the host restarts the task by this policy when it ends by itself and no manager answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPolicy>,
    /// Means nothing without a lease.
    #[serde(default, skip_serializing_if = "LeaseTerm::is_enforced")]
    pub lease_term: LeaseTerm,
    /// The task is known to be unhealthy, and runs on until the managers end it or a check succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_recover: bool,
    /// See [`crate::setting::NEVER_PULLS`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_pulls: bool,
    /// Whether it may open no connection to the link-local addresses at which clouds keep a host's credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// Whether the task follows one of its slot that has served with the same version. It then needs no manager to get clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restart: bool,
    #[serde(default, skip_serializing_if = "Start::is_first")]
    pub start: Start,
}

/// Whether a task's lease binds. The managers rely on it only while it is `Enforced`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseTerm {
    #[default]
    Enforced,
    /// No other host could take the task, so it does not freeze.
    Waived,
    /// The lease binds again since this entry, but the host has not confirmed that yet.
    Offered(LogIndex),
}

impl LeaseTerm {
    pub fn is_enforced(&self) -> bool {
        *self == Self::Enforced
    }
}

impl TaskAssignment {
    /// How far the task's life has come for good: [`Self::known`], except that a task which may recover counts as running.
    pub fn stage(&self) -> TaskState {
        if self.may_recover { TaskState::Running } else { self.known }
    }

    /// Whether the managers have neither ended the task nor recorded it as unhealthy for good.
    pub fn should_run(&self) -> bool {
        self.desired == DesiredState::Running && self.stage() <= TaskState::Running
    }

    /// Whether a user has restarted the task, and the managers have not heard that it runs again.
    pub fn is_restarting(&self) -> bool {
        !self.start.is_first() && self.desired == DesiredState::Running && self.known < TaskState::Running
    }

    /// Whether the managers lead clients to the task.
    pub fn gets_traffic(&self) -> bool {
        (self.desired, self.known) == (DesiredState::Running, TaskState::Running)
    }
}

/// What this host needs for a new task, while the old task still runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparationAssignment {
    pub images: BTreeSet<String>,
    /// The new task without its addresses, if it has files, mounts, ports or devices that the host has to check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Arc<TaskAssignment>>,
}

/// A standalone container: everything that its host needs to run and to describe it without a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerAssignment {
    /// The user's spec, with the networks that the container is on now.
    pub spec: RunSpec,
    pub created: Timestamp,
    /// One endpoint for each of the container's networks, ordered by preference for the default route.
    pub endpoints: Vec<Endpoint>,
    /// The ports that the container publishes on its host while it should run.
    pub ports: Vec<PublishedPort>,
    pub links: Vec<LinkAssignment>,
    /// The addresses for `host-gateway`.
    pub gateways: Vec<IpAddr>,
    /// The time between the stop signal and SIGKILL: that of the last `stop`, or else the container's own.
    pub stop_grace: Duration,
    pub wanted: Wanted,
    /// How often the user has started the container. If the running process has another number, the host restarts it.
    pub start: u64,
    /// The status that the managers know.
    pub known: RunStatus,
    /// See [`TaskAssignment::blocks_link_local`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// For a sidecar that is a [member](crate::service::Member) of a group: the sidecars that must be ready before it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<Name>>,
}

/// A link (`--link`), with the present data of the other container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkAssignment {
    pub alias: Name,
    /// The name and hostname of the other container.
    pub name: Name,
    pub hostname: Option<String>,
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// The environment in the other container's spec, without the variables of its image, which the host adds itself.
    pub env: BTreeMap<String, String>,
    #[serde(default)]
    pub exposed: BTreeSet<ExposedPort>,
    #[serde(default)]
    pub image: String,
}

/// One network interface of a container that another runtime has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GuestAssignment {
    pub spec: GuestSpec,
    pub endpoint: Endpoint,
    /// The ports that the guest publishes on its host.
    pub ports: Vec<PublishedPort>,
}
