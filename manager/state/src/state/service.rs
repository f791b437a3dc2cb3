//! A service, its earlier versions and its last update.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use shoal_common::{
    Level, LogIndex, Name, NetworkId, ServiceId, TaskId, Timestamp,
    file::{FileKind, FileName},
    owner::Owner,
    service::{IngressPort, Milestone, ServiceSpec, UpdateState},
};

use crate::{
    migration,
    rows::{Row, Rows},
};

/// A replaced version that tasks still have, or that a slot may return to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Former {
    pub spec: ServiceSpec,
    /// Its ports on every host, without those that a newer spec has taken for another use.
    pub ingress: Vec<IngressPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    pub id: ServiceId,
    pub spec: ServiceSpec,
    /// The version, which rises with every change. `UpdateService` must name it.
    pub version: LogIndex,
    /// The entry that last changed the part of the spec from which tasks are created.
    pub spec_version: LogIndex,
    /// The spec before the last update. From level 3 on, `earlier` has it.
    pub previous: Option<Box<ServiceSpec>>,
    /// Earlier versions, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Arc<Earlier>>,
    /// The service's virtual IP on each network. Empty in endpoint mode `dnsrr`.
    pub vips: BTreeMap<NetworkId, Vip>,
    /// The ports that every host of the cluster publishes.
    #[serde(default)]
    pub ingress: Vec<IngressPort>,
    pub created: Timestamp,
    pub updated: Timestamp,
    /// The status of the last update. `None` before the first update that replaced tasks, and before level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateStatus>,
    /// The services that must reach a milestone before tasks of this version start. Only the first start waits;
    /// afterwards this is empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub awaits: BTreeMap<ServiceId, Milestone>,
    /// Set while the tasks are being rebalanced. Tasks with a higher id were created after the user asked for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalances_after: Option<TaskId>,
    /// When the managers last ended one of its tasks because it was unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_unhealthy: Option<Timestamp>,
    /// The last run, if the service is a job with a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<Run>,
    /// The replaced versions that are still needed, by their `spec_version`. Empty before level 6.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former: BTreeMap<LogIndex, Arc<Former>>,
    /// The `spec_version` that a rollback has given to a job that had completed with that spec. It does not run again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed: Option<LogIndex>,
    /// `None` before level 6, and for a service of root's that is in no stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Whether its new tasks reach no link-local address, because its creator lacked the grant `host`. Unset before level 9.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// Whether volumes without a name have Swarm's meaning, although the service belongs to a stack.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discards_unnamed: bool,
    /// The directories that its tasks have found on a network file system, by their sources in the spec.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub on_network: BTreeSet<String>,
    /// The pruned or removed services that have made way for this one. Its tasks start only when theirs have ended.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaces: BTreeSet<ServiceId>,
    /// Those of them that were this service under an earlier name. It gets what their tasks write as they end.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub renamed_from: BTreeSet<ServiceId>,
    /// Set until the first task serves, if the service was created for requests that other services got.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_routes: Option<PendingRoutes>,
    /// When a job of a stack's first deploy began. Only entries of 0.4 set it, and only its leaders read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_since: Option<Timestamp>,
}

/// Routes of a new service whose requests stay with other services for now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRoutes {
    pub addresses: BTreeSet<String>,
    /// Those of them at which the other services answer. `None` until they have been asked.
    pub answered: Option<BTreeSet<String>>,
    /// Those at which they answer below 400. The rollback of a stack begins with an empty set, which stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceKey {
    Name(Arc<str>),
    /// A secret or a config that the service's spec uses.
    File(FileKind, FileName),
}

impl Row for Service {
    type Id = ServiceId;
    type Key = ServiceKey;

    fn keys(&self) -> Vec<ServiceKey> {
        let files = self.spec.files().map(|file| ServiceKey::File(file.kind, file.name.clone()));
        files.chain([ServiceKey::Name(self.spec.name.as_str().into())]).collect()
    }
}

impl Rows<Service> {
    pub fn named(&self, name: &str) -> Option<&Service> {
        self.with(ServiceKey::Name(name.into())).next()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vip {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
}

impl Vip {
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    /// When this run was due. The next run is the first time in the schedule after it.
    pub due: Timestamp,
    /// The spec version of this run's tasks.
    pub spec_version: LogIndex,
    /// Whether each slot is complete or given up. A slot or a host that is added after that waits for the next run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_over: bool,
}

/// The state of a service's last update. Its progress is not recorded, because the slots show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started: Timestamp,
    pub since: Timestamp,
    /// Why the update was paused or rolled back.
    pub message: String,
    /// Tasks with a higher id were created after the update started.
    pub after: TaskId,
    /// The version to which an automatic rollback leads.
    pub back_to: Option<LogIndex>,
    /// The `spec_version` of the slots in which no later version is proven. `None`: no version has worked yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub good: Option<LogIndex>,
    /// The addresses of the routes whose checks the old version has passed. `None` until it has been asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered: Option<BTreeSet<String>>,
    /// Those of them that it has answered below 400. The rollback of a stack begins with an empty set, which stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<BTreeSet<String>>,
    /// Whether the update began when a service that it needs had only just restarted, and so may not have been ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_restart: bool,
    /// The sidecars whose failure during the monitor time fails the update: those that it adds or changes, and those that have
    /// worked in the last good version. A rollback has none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub watched_sidecars: BTreeSet<Name>,
}

/// A version of a service that a later one has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Earlier {
    pub spec: ServiceSpec,
    pub version: LogIndex,
    pub until: Timestamp,
    /// See [`Service::spec_version`]. 0 if it was not recorded.
    #[serde(default)]
    pub spec_version: LogIndex,
    /// Whether this version failed. A rollback then returns to it only if a user names it. This is not recorded before
    /// level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// Whether a job had completed with this version. This is not recorded before level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_completed: bool,
}

impl Earlier {
    /// How many earlier versions are kept.
    pub(crate) const KEPT: usize = 10;
}

impl Service {
    /// Whether this is a scheduled job that has not run at this version. A change does not start it; only its schedule
    /// or a user does.
    pub fn waits_for_its_time(&self) -> bool {
        self.is_scheduled() && self.last_run.is_none_or(|run| run.spec_version != self.spec_version)
    }

    /// Whether the service has done its work when its tasks have ended with 0. A project's migration need not be a job.
    pub(crate) fn can_complete(&self, level: Level) -> bool {
        let goes_on =
            if level >= migration::COMPLETES_WITH_CHECK { self.spec.must_go_on() } else { self.spec.is_server() };
        let restarts = self.spec.restart.condition == shoal_common::service::RestartCondition::Any;
        self.spec.job.is_some() || !(goes_on || restarts)
    }

    /// Whether the service is a job between two runs.
    pub fn rests(&self) -> bool {
        self.is_scheduled() && self.last_run.is_some_and(|run| run.is_over)
    }

    /// Whether the service is a job that was rolled back to a version with which it had completed.
    pub fn has_completed_before(&self) -> bool {
        self.completed == Some(self.spec_version)
    }

    /// The specs that tasks may have, now or after a rollback.
    pub(crate) fn all_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.specs().chain(self.earlier.iter().map(|earlier| &earlier.spec))
    }

    pub fn is_scheduled(&self) -> bool {
        self.spec.job.as_ref().is_some_and(|job| job.schedule.is_some())
    }

    /// Earlier versions, newest first. Before level 3, only the spec of the last one was recorded, and not its number.
    pub fn versions(&self) -> Vec<Arc<Earlier>> {
        let previous = self.previous.iter().filter(|previous| previous.is_other_version(&self.spec)).map(|spec| {
            let version = LogIndex(self.version.0.saturating_sub(1));
            Arc::new(Earlier {
                spec: ServiceSpec::clone(spec),
                version,
                until: self.updated,
                spec_version: LogIndex(0),
                has_failed: false,
                has_completed: false,
            })
        });
        self.earlier.iter().cloned().chain(previous).collect()
    }
}
