//! What is assigned to this host under one ID: a task of a service, or a standalone container.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, ContainerAssignment, TaskAssignment},
    container::{Kind, Networking, Phase, RestartMode, RunStatus, Wanted},
    health::Health,
    service::{ContainerSpec, Mount, MountSource, VolumeName},
    task::{DesiredState, TaskState},
};
use shoal_dns::Scope;
use shoal_runtime::ContainerState;
use std::time::Duration;

use super::{
    config::{HostFiles, Identity},
    step::Goal,
};
use crate::containers;

#[derive(Debug, Clone, Copy)]
pub(super) enum Assigned<'a> {
    Task(&'a TaskAssignment),
    Container(&'a ContainerAssignment),
}

impl<'a> Assigned<'a> {
    pub(super) fn find(assignment: &'a Assignment, id: WorkloadId) -> Option<Self> {
        let task = assignment.tasks.get(&id).map(|task| Self::Task(task));
        task.or_else(|| assignment.containers.get(&id).map(|container| Self::Container(container)))
    }

    pub(super) fn spec(self) -> &'a ContainerSpec {
        match self {
            Self::Task(task) => &task.container,
            Self::Container(container) => &container.spec.container,
        }
    }

    pub(super) fn shall_run(self) -> bool {
        match self {
            Self::Task(task) => task.desired == DesiredState::Running,
            Self::Container(container) => container.wanted == Wanted::Running,
        }
    }

    pub(super) fn stop_grace(self) -> Duration {
        match self {
            Self::Task(task) => task.container.stop_grace,
            Self::Container(container) => container.stop_grace,
        }
    }

    /// The sequence number of the user's last start. It is 0 for a task that no user has restarted.
    pub(super) fn start(self) -> u64 {
        match self {
            Self::Task(task) => task.start.number,
            Self::Container(container) => container.start,
        }
    }

    /// See [`containers::is_between_starts`].
    pub(super) fn is_between_starts(self, container: Option<&ContainerState>) -> bool {
        matches!((self, container), (Self::Task(task), Some(container)) if containers::is_between_starts(task, container))
    }

    /// The restart policy. A task has none, because the managers replace it; [`super::resume`] is the exception.
    pub(super) fn restart(self) -> RestartMode {
        match self {
            Self::Task(_) => RestartMode::No,
            Self::Container(container) => container.spec.restart,
        }
    }

    /// Restarts since the user's last start, as far as the managers know.
    pub(super) fn restarts(self) -> u32 {
        match self {
            Self::Container(container) if container.known.start == container.start => container.known.restarts,
            Self::Task(_) | Self::Container(_) => 0,
        }
    }

    pub(super) fn is_pod(self) -> bool {
        matches!(self, Self::Container(container) if container.spec.kind == Kind::Pod)
    }

    /// Whether this is a pod that has been reported as running. Only its user can end such a pod.
    pub(super) fn is_running_pod(self) -> bool {
        let is_running = |known: &RunStatus| (known.start, known.phase) == (self.start(), Phase::Running);
        matches!(self, Self::Container(container) if self.is_pod() && is_running(&container.known))
    }

    pub(super) fn is_sidecar(self) -> bool {
        matches!(self, Self::Container(container) if container.spec.kind == Kind::Sidecar)
    }

    /// Whether other containers may go on sharing this workload's network.
    pub(super) fn keeps_network(self) -> bool {
        match self {
            Self::Task(_) => self.shall_run(),
            Self::Container(container) => container.wanted != Wanted::Removed,
        }
    }

    pub(super) fn scope(self, id: WorkloadId) -> Scope {
        let endpoints = match self {
            Self::Task(task) => &task.endpoints,
            Self::Container(container) => &container.endpoints,
        };
        Scope::of(id, endpoints, &self.spec().dns.servers)
    }

    /// Returns a function that builds the hostname, hosts file and resolv.conf from the host's own files.
    pub(super) fn identity(self) -> Box<dyn FnOnce(&HostFiles) -> Identity + Send> {
        match self {
            Self::Task(task) => {
                let task = task.clone();
                Box::new(move |host| Identity::of_task(&task, host))
            }
            Self::Container(container) => {
                let container = container.clone();
                Box::new(move |host| Identity::of_container(&container, host))
            }
        }
    }

    pub(super) fn has_hosts_network(self) -> bool {
        match self {
            Self::Task(task) => task.container.tuning.host.network,
            Self::Container(container) => container.spec.networking == Networking::Host,
        }
    }

    /// Volumes that are removed with the container.
    pub(super) fn anonymous_volumes(self) -> Vec<VolumeName> {
        let name = |mount: &Mount| match &mount.source {
            MountSource::Anonymous(name) => Some(name.clone()),
            MountSource::Bind(_)
            | MountSource::Volume(_)
            | MountSource::Template(_)
            | MountSource::Tmpfs
            | MountSource::Sent(_) => None,
        };
        self.spec().mounts.iter().filter_map(name).collect()
    }

    /// The health that the managers have on record, if the container should keep running.
    pub(super) fn health_on_record(self) -> Option<Health> {
        match self {
            // The managers record a task as running only once it is healthy.
            Self::Task(task) => match (task.desired, task.known) {
                _ if task.may_recover => Some(Health::Unhealthy),
                (DesiredState::Shutdown, _) | (DesiredState::Running, TaskState::Unhealthy) => None,
                (DesiredState::Running, TaskState::Running) => Some(Health::Healthy),
                (DesiredState::Running, _) => Some(Health::Starting),
            },
            Self::Container(container) => {
                let known = &container.known;
                let same = known.start == container.start && known.phase == Phase::Running;
                self.shall_run().then(|| known.health.filter(|_| same).unwrap_or(Health::Starting))
            }
        }
    }

    /// Whether the next step needs the container's own record, which contains the number of its start and its health
    /// check. A task that has ended for good only has to be reported.
    pub(super) fn needs_record(self, container: Option<&ContainerState>) -> bool {
        let has_ended = matches!(container, Some(ContainerState::Exited(_))) && !self.is_between_starts(container);
        self.shall_run() && !(has_ended && matches!(self, Self::Task(_)))
    }

    /// Whether the container's network namespace has been removed, or will be soon.
    pub(super) fn loses_network(self, container: Option<&ContainerState>) -> bool {
        match (self, container) {
            (Self::Task(_), container) if self.is_between_starts(container) => false,
            (Self::Task(_), container) => matches!(container, Some(ContainerState::Exited(_))),
            (Self::Container(_), Some(ContainerState::Created | ContainerState::Running { .. })) => false,
            (Self::Container(_), Some(ContainerState::Exited(_)) | None) => !self.shall_run(),
        }
    }

    pub(super) fn goal(self, container: Option<&ContainerState>) -> Goal<Self> {
        match self {
            Self::Task(task) => match (task.desired, task.stage()) {
                (DesiredState::Shutdown, _) => Goal::Stop,
                // The managers know that the task is unhealthy, so names and VIPs lead to other tasks by now.
                (DesiredState::Running, TaskState::Unhealthy) => Goal::Stop,
                // The task's container is gone. The managers replace the task once that is reported.
                (DesiredState::Running, known) if known >= TaskState::Running && container.is_none() => Goal::Stop,
                (DesiredState::Running, _) => Goal::Run(self),
            },
            Self::Container(container) => match container.wanted {
                Wanted::Running => Goal::Run(self),
                Wanted::Created | Wanted::Stopped => Goal::Stop,
                Wanted::Removed => Goal::Remove,
            },
        }
    }
}
