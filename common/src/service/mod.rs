//! Services, as users specify them.

mod attachment;
mod check;
mod container;
pub mod generic;
mod job;
pub mod log;
mod member;
mod mount;
mod names;
mod order;
mod placement;
mod requested;
mod resources;
mod restart;
pub(crate) mod restart_mode;
mod sidecar;
mod snapshots;
mod stop;
mod tuning;
mod update;

use serde::{Deserialize, Serialize};
use std::{borrow::Cow, str::FromStr};

use crate::{Invalid, Name, NetworkId, file::FileMount, name::Labels, policy::Allowed, route::Route};

pub use crate::port::{IngressPort, NamedPort, Protocol, Publish, PublishMode};
pub use attachment::{FixedAddresses, NetworkAttachment};
pub use container::{ContainerSpec, Dns, HostAddress, Privileges, Terminal};
use generic::Need;
pub use job::Job;
pub use log::LogPolicy;
pub use member::{as_label, service_name};
pub use mount::{
    Backing, BindOptions, HostVolumes, Mount, MountSource, Propagation, TmpfsOptions, VolumeName, VolumeOptions,
};
pub use names::CAPABILITIES;
pub use order::{DEPENDENCY_START_TIME, Milestone};
pub use placement::{Constraint, ConstraintKey, Placement, Preference, ReplaceAfter};
pub use requested::{HOST_NETWORK, NO_NETWORK};
pub use resources::{Amount, Resources};
pub use restart::{RestartCondition, RestartPolicy};
pub use sidecar::{Member, Sidecar};
pub use snapshots::SnapshotPolicy;
pub use tuning::{Device, HostNamespaces, Tuning, Ulimit};
pub use update::{FailureAction, FailureRatio, UpdateOrder, UpdatePolicy, UpdateState};

/// A text that contains this is a template.
const TEMPLATE_MARK: &str = "{{";

/// The settings of a service, from flags or from a stack file. `N` identifies a network: a name (`String`) in a user's
/// request, and an id once a manager has resolved it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceSpec<N = NetworkId> {
    pub name: Name,
    pub labels: Labels,
    pub mode: Mode,
    pub endpoint_mode: EndpointMode,
    pub networks: Vec<NetworkAttachment<N>>,
    pub container: ContainerSpec,
    pub resources: Resources,
    pub restart: RestartPolicy,
    pub placement: Placement,
    pub update: UpdatePolicy,
    #[serde(default)]
    pub publish: Vec<Publish>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<Sidecar>,
    /// A counter that each `service update --force` increments, which replaces all tasks.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub forced: u64,
    /// The policy for a rollback to an earlier version.
    #[serde(default, skip_serializing_if = "update::is_default")]
    pub rollback: UpdatePolicy,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
    /// The generic resources that each task needs for itself.
    #[serde(default, skip_serializing_if = "Need::is_empty")]
    pub generic: Need,
    #[serde(default, skip_serializing_if = "Allowed::is_empty")]
    pub allowed: Allowed,
    /// DNS names resolve to the tasks before they are healthy, so that the tasks can find each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolve_early: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
    #[serde(default, skip_serializing_if = "SnapshotPolicy::is_unset")]
    pub snapshots: SnapshotPolicy,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(n: &u64) -> bool {
    *n == 0
}

impl ServiceSpec {
    /// Whether an update from `self` to `next` replaces the tasks. A change of scale, placement, policies, routes or
    /// ingress ports does not.
    pub fn needs_new_tasks(&self, next: &ServiceSpec) -> bool {
        let Self {
            container,
            sidecars,
            forced,
            networks,
            resources,
            generic,
            resolve_early,
            endpoint_mode,
            // Only the ports in the mode `host` count.
            publish: _,
            // These change without a new task.
            name: _,
            labels: _,
            mode: _,
            restart: _,
            placement: _,
            update: _,
            rollback: _,
            job: _,
            allowed: _,
            routes: _,
            snapshots: _,
        } = self;
        // Only the state knows whether a task has the IP addresses that the spec names.
        let joined =
            |NetworkAttachment { network, aliases, fixed }: &NetworkAttachment| (*network, aliases.clone(), fixed.mac);
        let next = &*next.with_live_files_of(self);
        // The endpoint mode decides whether a fixed address is that of the task.
        (*endpoint_mode != next.endpoint_mode && networks.iter().chain(&next.networks).any(|it| !it.fixed.is_unset()))
            || *container != next.container
            || *sidecars != next.sidecars
            || *forced != next.forced
            || !networks.iter().map(joined).eq(next.networks.iter().map(joined))
            || *resources != next.resources
            || *generic != next.generic
            || *resolve_early != next.resolve_early
            || !self.published(PublishMode::Host).eq(next.published(PublishMode::Host))
    }

    /// Whether `next` is a new version, so that a later rollback leads back to `self`.
    pub fn is_other_version(&self, next: &ServiceSpec) -> bool {
        *next != next.at_version_of(self)
    }

    /// This spec after a rollback to `earlier`. Labels, the number of replicas and the policy of snapshots are not part of
    /// a version, so they stay.
    #[must_use]
    pub fn at_version_of(&self, earlier: &ServiceSpec) -> Self {
        let Self { labels, mode, forced, snapshots, .. } = self;
        Self { labels: labels.clone(), mode: *mode, forced: *forced, snapshots: snapshots.clone(), ..earlier.clone() }
    }

    /// A copy of this spec that takes from `other` the versions of the secrets and configs that update without a restart.
    fn with_live_files_of(&self, other: &Self) -> Cow<'_, Self> {
        let mut same = Cow::Borrowed(self);
        let is_same = |a: &FileMount, b: &FileMount| (a.kind, &a.name, &a.target) == (b.kind, &b.name, &b.target);
        for old in other.files().filter(|old| old.is_live()) {
            if self.files().any(|new| new.is_live() && is_same(new, old) && new.version != old.version) {
                same.to_mut().files_mut().filter(|new| is_same(new, old)).for_each(|new| new.version = old.version);
            }
        }
        same
    }
}

impl<N> ServiceSpec<N> {
    /// The container of a task, and its sidecars.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        [&self.container].into_iter().chain(self.sidecars.iter().map(|sidecar| &sidecar.container))
    }

    /// Whether the service never has two tasks that should run.
    pub fn has_one_task(&self) -> bool {
        matches!(self.mode, Mode::Replicated { replicas: 0 | 1 })
            && [self.update, self.rollback].iter().all(|policy| policy.order == UpdateOrder::StopFirst)
    }

    /// Whether clients expect the service to go on, so that an exit with 0 is no completion. A database publishes no port, but a
    /// program that runs once has no use for a health check.
    pub fn is_server(&self) -> bool {
        let is_checked = self.container.health.test.is_some() && self.container.health.shows_within().is_some();
        self.job.is_none() && (is_checked || !self.publish.is_empty() || !self.routes.is_empty())
    }

    /// Whether an exit with 0 is a fault. That holds for servers, except that a command which runs once often inherits the health
    /// check of a server, and its file then says `restart: "no"`.
    pub fn must_go_on(&self) -> bool {
        let may_run_once =
            self.restart.condition == RestartCondition::None && self.publish.is_empty() && self.routes.is_empty();
        self.is_server() && !may_run_once
    }

    /// The mounts of all containers of a task.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|container| &container.mounts)
    }

    /// Whether a replacement task may have to get the same volumes or directories as the task before it.
    pub fn keeps_data(&self) -> bool {
        self.mounts().any(|mount| mount.claimed_source().is_some())
    }

    /// Whether a task expects to be the only one that writes to its shared storage. Several replicas that mount the
    /// same storage write to it together anyway, unless a template gives each slot a part of its own.
    pub fn has_single_writers(&self) -> bool {
        let Mode::Replicated { replicas } = self.mode else { return false };
        self.update.order == UpdateOrder::StopFirst && (replicas <= 1 || self.has_slot_template())
    }

    pub(crate) fn has_slot_template(&self) -> bool {
        let names_slot = |text: &String| text.contains(".Task.Slot") || text.contains(".Task.Name");
        self.containers().flat_map(ContainerSpec::texts).any(names_slot)
    }

    /// Whether a task needs anything of its host that a host with the images could still lack.
    pub fn needs_more_than_images(&self) -> bool {
        let needs = |it: &ContainerSpec| !(it.mounts.is_empty() && it.files.is_empty() && it.tuning.devices.is_empty());
        self.containers().any(needs) || !self.generic.is_empty() || self.published(PublishMode::Host).next().is_some()
    }

    pub fn images(&self) -> impl Iterator<Item = &String> {
        self.containers().flat_map(ContainerSpec::images)
    }

    /// The secrets and configs of all containers of a task.
    pub fn files(&self) -> impl Iterator<Item = &FileMount> {
        let sidecars = self.sidecars.iter().flat_map(|sidecar| &sidecar.container.files);
        self.container.files.iter().chain(sidecars)
    }

    pub fn files_mut(&mut self) -> impl Iterator<Item = &mut FileMount> {
        let sidecars = self.sidecars.iter_mut().flat_map(|sidecar| &mut sidecar.container.files);
        self.container.files.iter_mut().chain(sidecars)
    }

    pub fn published(&self, mode: PublishMode) -> impl Iterator<Item = &Publish> {
        self.publish.iter().filter(move |publish| publish.mode == mode)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Mode {
    /// This many tasks, spread over the nodes.
    Replicated { replicas: u32 },
    /// One task on every suitable node.
    Global,
}

impl Mode {
    /// A service with more replicas is refused, because each task uses memory on every manager.
    pub const MAX_REPLICAS: u32 = 50_000;
}

/// What a service's name resolves to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum EndpointMode {
    /// One virtual address. Its connections are spread over the tasks.
    #[default]
    Vip,
    /// The addresses of the tasks.
    DnsRr,
}

impl FromStr for EndpointMode {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "vip" => Ok(Self::Vip),
            "dnsrr" => Ok(Self::DnsRr),
            _ => Err(Invalid::new("endpoint-mode", s, "vip or dnsrr")),
        }
    }
}
