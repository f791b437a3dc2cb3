//! The things that all stacks can name, and whose owners are recorded.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Name, ServiceId, Timestamp, label,
    name::Labels,
    owner::Owner,
    service::{SnapshotPolicy, VolumeName},
    upload::Digest,
};
use std::net::IpAddr;

use super::{State, Task};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Shared {
    /// The volumes of this name on all hosts.
    Volume(VolumeName),
    /// A floating address, with its ports.
    Address(IpAddr),
}

/// A removed service. Its claims, tasks, events and access log outlive it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FormerService {
    /// A grant for any of them is enough.
    pub(crate) stacks: Vec<Name>,
    pub(crate) created: Timestamp,
    pub(crate) removed: Timestamp,
    /// Its policy of snapshots, if it had a repository or a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshots: Option<SnapshotPolicy>,
}

/// The owner of an upload. The row outlives the upload, because hosts keep their copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UploadOwner {
    /// A grant for any of them is enough.
    pub(crate) stacks: Vec<Name>,
    /// The IDs that the image has on hosts: one for each platform.
    pub(crate) ids: Vec<Digest>,
    /// When the managers forgot the upload.
    pub(crate) forgotten: Option<Timestamp>,
}

/// The stack that Docker's clients name in the labels of an object.
pub(crate) fn labelled_stack(labels: &Labels) -> Option<Name> {
    labels.get(label::STACK)?.parse().ok()
}

impl State {
    /// The removed services of this name, the newest first.
    pub(crate) fn former_services_of(
        &self,
        name: &Name,
    ) -> impl Iterator<Item = (ServiceId, &FormerService)> + use<'_> {
        let all = self.former_services.range((name.clone(), ServiceId(0))..=(name.clone(), ServiceId(u64::MAX)));
        all.rev().map(|((_, id), former)| (*id, &**former))
    }

    /// Whether a service of this name was removed.
    pub fn has_removed(&self, name: &Name) -> bool {
        self.former_services_of(name).next().is_some()
    }

    /// The policy of the last removed service of this name that had snapshots.
    pub fn former_snapshots(&self, name: &Name) -> Option<&SnapshotPolicy> {
        self.former_services_of(name).find_map(|(_, former)| former.snapshots.as_ref())
    }

    /// From when on the repository of this name may have snapshots. It outlives its services.
    pub fn snapshots_since(&self, name: &Name) -> Option<Timestamp> {
        self.snapshots.setup.as_ref()?;
        let removed = self.former_services_of(name).filter(|(_, former)| former.snapshots.is_some());
        let created = self.snapshots.repository_of(name).and_then(|it| it.created());
        removed.map(|(_, former)| former.created).chain(created).min()
    }

    /// The owner of the task's service, for as long as the task may run.
    pub fn owner_of_task(&self, task: &Task) -> Option<&Owner> {
        let removed = || self.removed.get(&task.service).map(AsRef::as_ref);
        self.services.get(&task.service).or_else(removed)?.owner.as_ref()
    }
}
