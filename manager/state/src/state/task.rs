//! A task: one attempt to fill a slot of a service.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Level, LogIndex, Name, NodeId, ServiceId, TaskId, Timestamp, WorkloadId,
    assignment::LeaseTerm,
    container::PublishedPort,
    data::{SlotName, VolumeInstances},
    health::StartChecks,
    name::Labels,
    service::{
        ContainerSpec, Mount, NetworkAttachment, Publish, PublishMode, Resources, RestartPolicy, ServiceSpec, Sidecar,
        generic::{Given, Need},
    },
    task::{DesiredState, Endpoint, Slot, Start, TaskState, TaskStatus},
    unnamed::TaskPath,
    writable::{SlotData, WritableMount},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::command::Contact;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    pub id: TaskId,
    pub service: ServiceId,
    /// The service's name is kept here because a task can outlive its service.
    pub service_name: Name,
    pub slot: Slot,
    pub node: Option<NodeId>,
    /// The service's spec at `spec_version`. An update creates new tasks, and does not change old ones.
    #[serde(skip)]
    pub spec: Arc<TaskSpec>,
    /// The ids of the task's sidecars, in the order of the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<WorkloadId>,
    /// The networks of the service. If it has none: the default bridge of the task's host.
    pub networks: Vec<NetworkAttachment>,
    pub spec_version: LogIndex,
    pub desired: DesiredState,
    pub status: TaskStatus,
    /// The task's addresses. Empty before it is assigned and after it has ended.
    pub endpoints: Vec<Endpoint>,
    /// The ports on the task's host. It holds them for as long as it has endpoints.
    #[serde(default)]
    pub ports: Vec<PublishedPort>,
    /// The generic resources of the task's host that it holds until it has ended.
    #[serde(default, skip_serializing_if = "Given::is_empty")]
    pub given: Given,
    /// The evaluated hostname, if the spec has a template there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The volume instances that the slot had claimed when the task got its node.
    #[serde(rename = "copies", default, skip_serializing_if = "VolumeInstances::is_empty")]
    pub instances: VolumeInstances,
    /// Whether the task has run, and its slot has claimed its volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_claimed: bool,
    /// See [`shoal_common::assignment::TaskAssignment::resumes`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// If the task has failed: how many tasks of its slot have failed in a row, including this one. This is not counted
    /// before level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
    pub created: Timestamp,
    /// When the task was first reported running.
    pub started: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Contact::is_known")]
    pub contact: Contact,
    /// See [`shoal_common::assignment::TaskAssignment::lease`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Duration>,
    /// The sources of the directories that the slot had claimed when the task got its node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub directories: BTreeSet<String>,
    /// See [`shoal_common::assignment::TaskAssignment::route_ports`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub route_ports: BTreeMap<u16, u16>,
    /// The route ports that the task had until it ended. Empty before level 8.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub freed_route_ports: BTreeMap<u16, u16>,
    #[serde(default, skip_serializing_if = "SlotData::is_empty")]
    pub data: SlotData,
    /// The writable mounts that its host has made. Empty before the task has started, and before level 7.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<WritableMount>,
    #[serde(default, skip_serializing_if = "StartChecks::is_empty")]
    pub start_checks: StartChecks,
    /// Whether the task has become unhealthy after it had served, and its host still checks it. It then serves again after a
    /// successful check, unless the managers end it first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_recover: bool,
    /// Whether its host may ask no registry for its image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_pulls: bool,
    /// See [`super::Service::blocks_link_local`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// Means nothing without a lease.
    #[serde(default, skip_serializing_if = "LeaseTerm::is_enforced")]
    pub lease_term: LeaseTerm,
    /// Whether its supervisor can enforce a lease again after a waiver. Those from before level 7 cannot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_waive_lease: bool,
    /// See [`shoal_common::assignment::TaskAssignment::restart`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPolicy>,
    /// The sidecars that have exited or become unhealthy while the task ran. Empty before level 8.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_sidecars: BTreeMap<Name, SidecarFailure>,
    /// Whether the task has sidecars, and `failed_sidecars` has covered them from its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub records_sidecars: bool,
    /// See [`shoal_common::assignment::TaskAssignment::is_restart`]. Unset before level 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restart: bool,
    /// Whether the present drain of its node has listed it among the tasks that it stops. Never before level 8.
    /// From level 9 on, a task that has ended keeps this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_drain: bool,
    /// The first before level 9.
    #[serde(default, skip_serializing_if = "Start::is_first")]
    pub start: Start,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SidecarFailure {
    /// When the sidecar's first failure was reported.
    pub first: Timestamp,
    /// Whether it has not run for a while since its last failure.
    pub is_failing: bool,
}

impl Task {
    /// The task's name: `web.1`, or `web.node-3` in a global service.
    pub fn name(&self) -> String {
        format!("{}.{}", self.service_name, self.slot)
    }

    pub fn slot_name(&self) -> SlotName {
        SlotName { service: self.service_name.clone(), slot: self.slot }
    }

    /// Whether the task's process has run. An exit code proves that, even if the task was never reported as running.
    pub fn has_run(&self) -> bool {
        self.started.is_some() || self.status.exit_code.is_some() || self.status.state == TaskState::Unhealthy
    }

    /// The task's sidecars, each with its id.
    pub fn sidecars(&self) -> impl Iterator<Item = (WorkloadId, &Sidecar)> {
        self.sidecars.iter().copied().zip(&self.spec.sidecars)
    }

    /// Whether this sidecar has failed less than `time` after the task's start.
    pub fn has_early_failure(&self, sidecar: &Name, time: Duration) -> bool {
        let failure = self.failed_sidecars.get(sidecar).zip(self.started);
        failure.is_some_and(|(failure, started)| failure.first.since(started) < time)
    }

    /// Whether the task should run and has not ended, so that it occupies its slot.
    pub fn is_live(&self) -> bool {
        self.desired == DesiredState::Running && !self.status.state.is_terminal()
    }

    /// What a task has in common with one that restarts it.
    pub(crate) fn role(&self) -> (ServiceId, Slot, LogIndex) {
        (self.service, self.slot, self.spec_version)
    }

    /// Whether the task is known to run, and is meant to.
    pub fn is_serving(&self) -> bool {
        self.gets_traffic() && self.contact.is_known()
    }

    /// Whether the task is healthy, and so gets clients. See also [`super::State::leads_clients_to`].
    pub fn gets_traffic(&self) -> bool {
        self.desired == DesiredState::Running
            && self.status.state == TaskState::Running
            && self.contact != Contact::Unknown
    }

    /// Whether the task's host is silent, and the name of its slot has no other task to lead to.
    pub fn keeps_name(&self) -> bool {
        (self.has_claimed || self.lease.is_some() || !self.data.unnamed.is_empty())
            && self.is_live()
            && (self.status.state, self.contact) == (TaskState::Running, Contact::Unknown)
    }

    /// Whether the task's host has to stop it: it was told to end, or is unhealthy for good.
    pub fn awaits_stop(&self) -> bool {
        self.is_stopping() || (self.status.state == TaskState::Unhealthy && !self.may_recover)
    }

    /// Whether the task was told to end, and may still run.
    pub fn is_stopping(&self) -> bool {
        self.desired == DesiredState::Shutdown && !self.status.state.is_terminal()
    }

    /// The host that gets connections to the task's published ports, and whether it gets new ones. A task that is
    /// shutting down only finishes its open connections. A restart is listed before it runs, because its host may have to
    /// announce it without a manager. So is an unknown task from level 9 on. `None` if another task has not started, or has ended.
    pub(crate) fn ingress_backend(&self, level: Level) -> Option<(NodeId, bool)> {
        let is_up = (self.status.state >= TaskState::Running || self.is_restart) && !self.status.state.is_terminal();
        let is_listed = self.contact != Contact::Unknown || (level >= Level::V0_5 && self.is_live());
        self.node.filter(|_| is_up && is_listed).map(|node| (node, self.gets_traffic()))
    }
}

/// What the hosts have made of a slot's tasks. This cannot be read from the tasks, because ended ones are forgotten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriedHosts {
    /// The host of the last task that has worked.
    pub served: Option<NodeId>,
    /// The hosts on which tasks of `version` have failed since then. The latest comes last.
    pub failed: Vec<NodeId>,
    pub version: LogIndex,
    /// The task whose end was recorded last.
    pub task: TaskId,
    /// The first task that has failed since one has worked, whatever its version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<TaskId>,
}

impl TriedHosts {
    pub(crate) const FAILED_MAX: usize = 16;
}

/// An update that changes one of these fields gives the service a new `spec_version`. See
/// [`ServiceSpec::needs_new_tasks`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskSpec {
    pub container: Arc<ContainerSpec>,
    pub resources: Resources,
    /// Ports on the task's own host.
    pub publish: Vec<Publish>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<Sidecar>,
    /// The service's labels. Empty unless a template needs them.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    #[serde(default, skip_serializing_if = "Need::is_empty")]
    pub generic: Need,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolve_early: bool,
}

impl TaskSpec {
    /// The task's container and its sidecars.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        [&*self.container].into_iter().chain(self.sidecars.iter().map(|sidecar| &sidecar.container))
    }

    /// The container that has this path.
    pub fn container_of(&self, at: &TaskPath) -> Option<&ContainerSpec> {
        Sidecar::container_of(&self.container, &self.sidecars, at)
    }

    /// The mounts of the task's container and of its sidecars.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|container| &container.mounts)
    }

    pub(super) fn of(service: &ServiceSpec, has_templates: bool) -> Self {
        Self {
            container: service.container.clone().into(),
            resources: service.resources,
            publish: service.published(PublishMode::Host).copied().collect(),
            sidecars: service.sidecars.clone(),
            labels: match has_templates && service.container.texts().any(|text| text.contains(".Service.Labels")) {
                true => service.labels.clone(),
                false => Labels::new(),
            },
            generic: service.generic.clone(),
            resolve_early: service.resolve_early,
        }
    }
}
