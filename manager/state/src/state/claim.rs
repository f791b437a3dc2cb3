//! Claims: which volume instance or directory a slot has used. They outlive tasks, services, nodes and epochs, so that a slot that
//! had data never starts on other data, or on none. Only a user ends a claim, by removing the volume
//! or by abandoning the data.
//!
//! An *instance* is one host's copy of a volume. A claim has the service's name instead of its id, so it outlasts
//! `service rm`. Three places enforce it:
//!
//! - The scheduler chooses the host of the instance (`manager/control/src/scheduler/data.rs`).
//! - `apply` skips any other placement.
//! - The host compares the instance's id before the start, because its last report may be outdated
//!   (`agent/src/tasks/volumes.rs`).
//!
//! `manager/control/tests/decide/claims.rs` checks with random histories that each slot starts only on its own data.

use serde::{Deserialize, Serialize};
use shoal_common::{
    Level, Name, NodeId, Timestamp,
    data::{Claimed, SlotName, Storage, VolumeInstanceId, VolumeInstances},
    directory::DataKind,
    inventory::Inventory,
    name::Labels,
    service::{Mount, ServiceSpec, VolumeName},
    unnamed::{Holds, TaskPath},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{State, Task};
use crate::{command::VolumesReport, migration, rows::Row};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    pub id: u64,
    pub of: SlotName,
    /// The volume or the directory as the spec names it, which may be a template. The claim applies while the spec has this mount.
    /// For a volume without a name, it is the [`TaskPath::source`].
    pub source: String,
    /// `None` if the data was abandoned. In that case the slot waits for no volume of this name until it has run again.
    pub data: Option<Data>,
    /// For a volume without a name, from level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_use: Option<LastUse>,
    /// Whether its service wrote to it when that was last removed. `None` before a removal, and below level 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub was_written: Option<bool>,
    /// From level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<Box<Database>>,
}

/// A database that a host has found in claimed data, and how the task had it. It outlasts the service, like its claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Database {
    pub holds: Holds,
    pub image: String,
    pub args: Vec<String>,
    pub stack: Option<Name>,
    pub at: TaskPath,
    /// The container's mounts at that path and below it. An image's `VOLUME` has none.
    pub mounts: Vec<Mount>,
}

/// What the last task that had a volume without a name has shown. It outlasts the service, like its claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastUse {
    pub image: String,
    pub holds: Holds,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Data {
    #[serde(rename = "volume")]
    pub storage: Storage,
    /// `None` for a directory. For a volume it means any instance on `node`, because that node has not reported instance
    /// ids since the level was raised.
    #[serde(rename = "copy")]
    pub instance: Option<VolumeInstanceId>,
    /// The node that reported the volume last. It may be gone.
    pub node: NodeId,
    pub host: String,
    #[serde(rename = "hold")]
    pub lease: Option<MoveLease>,
    /// For a directory: where its host has mounted the file system that it is on, unless that is the root file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
}

/// Keeps a slot stopped while a client copies its data. The leader ends it at `until`, in case the client is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoveLease {
    pub token: u64,
    pub until: Timestamp,
    /// The node that the data moves to. The slot's task runs on until that node is prepared. `None`: it ends at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeId>,
}

impl MoveLease {
    /// How long a lease lasts. This is longer than an election, and than the usual skew between managers' clocks.
    pub(crate) const LIFE: Duration = Duration::from_secs(30);
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimKey {
    Service(Name),
    Slot(SlotName),
    Node(NodeId),
    Instance(VolumeInstanceId),
}

impl Row for Claim {
    type Id = u64;
    type Key = ClaimKey;

    fn keys(&self) -> Vec<ClaimKey> {
        let mut keys = vec![ClaimKey::Service(self.of.service.clone()), ClaimKey::Slot(self.of.clone())];
        keys.extend(self.data.as_ref().map(|data| ClaimKey::Node(data.node)));
        keys.extend(self.data.as_ref().and_then(|data| data.instance).map(ClaimKey::Instance));
        keys
    }
}

impl Claim {
    /// Whether the claim is on a volume that had no name.
    pub fn is_unnamed(&self) -> bool {
        TaskPath::path_of_source(&self.source).is_some()
    }

    /// Whether the claim applies to the tasks of this spec.
    pub fn counts_for(&self, spec: &ServiceSpec) -> bool {
        match TaskPath::of_source(&self.source) {
            Some(at) => spec.container_of(&at).is_some_and(|container| at.is_kept_in(container)),
            None => spec.mounts().any(|mount| mount.claimed_source() == Some(&self.source)),
        }
    }
}

impl State {
    /// What the log needs to know of a host's report. `None` if nothing in it is new.
    pub fn volumes_report(&self, node: NodeId, inventory: Inventory) -> Option<VolumesReport> {
        let Inventory { volumes, mut instances, mut removed, mut mounts } = inventory;
        if self.level < Level::V0_5 {
            mounts.values_mut().flatten().for_each(|mount| mount.holds = None);
        }
        mounts.retain(|task, mounts| {
            let task = self.tasks.get(task).filter(|task| task.node == Some(node) && !task.status.state.is_terminal());
            self.level >= migration::KNOWS_MOUNTS && task.is_some_and(|task| task.mounts != task.mounts_after(mounts))
        });
        if self.level < migration::KEEPS_DATA {
            // This level cannot log instance ids. Dropping them is safe, because the host repeats its report periodically.
            instances.clear();
        }
        removed.retain(|instance| self.ended_by_removal(node, *instance).next().is_some());
        let is_known = self.volumes.get(&node).map_or(volumes.is_empty(), |known| **known == volumes)
            && self.instances.get(&node).map_or(instances.is_empty(), |known| **known == instances)
            && removed.is_empty()
            && mounts.is_empty();
        (!is_known && self.level >= migration::HAS_GUESTS).then_some(VolumesReport {
            node,
            volumes,
            instances,
            removed,
            mounts,
        })
    }

    pub fn claims_of_service(&self, service: &Name) -> impl Iterator<Item = &Claim> + use<'_> {
        self.claims.with(ClaimKey::Service(service.clone()))
    }

    pub fn claims_of_slot(&self, slot: SlotName) -> impl Iterator<Item = &Claim> {
        self.claims.with(ClaimKey::Slot(slot))
    }

    /// The claims whose data was last reported by this node.
    pub fn claims_on(&self, node: NodeId) -> impl Iterator<Item = (&Claim, &Data)> {
        self.claims.with(ClaimKey::Node(node)).filter_map(|claim| Some((claim, claim.data.as_ref()?)))
    }

    /// The data that a task of this spec needs in this slot.
    pub fn data_of<'a>(&'a self, slot: SlotName, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a Data> {
        self.claims_of_slot(slot).filter(|claim| claim.counts_for(spec)).filter_map(|claim| claim.data.as_ref())
    }

    /// The claims of the task's slot on data that the task mounts.
    pub(crate) fn claims_of_task<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = (&'a Claim, &'a Data)> {
        let has_mounts = task.spec.mounts().next().is_some() || !task.data.unnamed.is_empty();
        let claims = has_mounts.then(|| self.claims_of_slot(task.slot_name())).into_iter().flatten();
        claims.filter(|claim| task.uses(&claim.source)).filter_map(|claim| Some((claim, claim.data.as_ref()?)))
    }

    /// The sources of the directories that the task must find on its host.
    pub(crate) fn claimed_directories(&self, task: &Task) -> BTreeSet<String> {
        let directories = self.claims_of_task(task).filter(|(_, data)| matches!(data.storage, Storage::Directory(_)));
        directories.map(|(claim, _)| claim.source.clone()).collect()
    }

    /// Whether the claim's service exists, and mounts the data in a version that it has or would roll back to.
    pub fn is_used(&self, claim: &Claim) -> bool {
        self.services.named(claim.of.service.as_str()).is_some_and(|service| {
            let way_back = service.rollback_spec().filter(|_| self.level >= migration::KEEPS_VERSIONS);
            service.specs().chain(way_back).any(|spec| claim.counts_for(spec))
        })
    }

    /// The path at which the tasks of the claim's service have its data.
    pub fn claim_target<'a>(&'a self, claim: &'a Claim) -> Option<&'a str> {
        if let Some(path) = TaskPath::path_of_source(&claim.source) {
            return Some(path);
        }
        let mut mounts = self.services.named(claim.of.service.as_str())?.spec.mounts();
        mounts.find(|mount| mount.claimed_source() == Some(&claim.source)).map(|mount| mount.target.as_str())
    }

    /// The labels that a new volume for this claim gets.
    pub fn claim_labels(&self, claim: &Claim) -> Labels {
        let Some(spec) = self.services.named(claim.of.service.as_str()).map(|it| &it.spec) else {
            return Labels::new();
        };
        match TaskPath::of_source(&claim.source) {
            Some(at) => at.labels(&spec.container.labels),
            None => {
                let mount = spec.mounts().find(|mount| mount.claimed_source() == Some(&claim.source));
                mount.map(|mount| mount.volume.labels.clone()).unwrap_or_default()
            }
        }
    }

    /// Whether the data's node still reports it.
    pub fn is_present(&self, data: &Data) -> bool {
        match &data.storage {
            Storage::Volume(name) => {
                self.volumes.get(&data.node).is_some_and(|volumes| volumes.contains_key(name))
                    && self.instance_on(data.node, name) == data.instance
            }
            Storage::Directory(path) => self.has_directory(data.node, path),
        }
    }

    /// Whether the node reports a directory at this path.
    pub fn has_directory(&self, node: NodeId, path: &str) -> bool {
        self.paths.get(&node).and_then(|paths| paths.get(path)).is_some_and(|found| found.exists)
    }

    /// The directories of the node's own disk in which a task with these mounts keeps data, by their sources. `None`
    /// if the host has not checked all of them yet.
    pub fn local_directories<'m>(
        &self,
        node: NodeId,
        mounts: impl Iterator<Item = &'m Mount>,
    ) -> Option<BTreeMap<&'m str, &'m str>> {
        let mut local = BTreeMap::new();
        for mount in mounts.filter(|_| self.level >= migration::KNOWS_DIRECTORIES) {
            let source = mount.claimed_source().filter(|_| mount.kept_source().is_none());
            let Some((source, path)) = source.zip(mount.checked_path()) else { continue };
            if self.host_path(node, mount)?.kind == DataKind::Local {
                local.insert(source, path);
            }
        }
        Some(local)
    }

    /// The claims that end because a user has removed this volume instance from this node. A claim that names
    /// another node ends only if that node no longer reports the instance. So a host that rejoined under a new id ends
    /// its old claims, but a clone does not end those of the original.
    pub(crate) fn ended_by_removal(&self, node: NodeId, instance: VolumeInstanceId) -> impl Iterator<Item = u64> {
        let ends = move |data: &Data| data.node == node || !self.is_present(data);
        self.claims
            .with(ClaimKey::Instance(instance))
            .filter(move |claim| claim.data.as_ref().is_some_and(ends))
            .map(|c| c.id)
    }

    pub(crate) fn instance_on(&self, node: NodeId, volume: &VolumeName) -> Option<VolumeInstanceId> {
        self.instances.get(&node)?.get(volume).copied()
    }

    /// The volume instances that a task gets in this slot on this node. `None` if it must not start there.
    pub(crate) fn instances_for(&self, slot: SlotName, spec: &ServiceSpec, node: NodeId) -> Option<VolumeInstances> {
        let mut instances = VolumeInstances::new();
        if self.may_have_data(spec) {
            for data in self.data_of(slot, spec) {
                if data.node != node || data.lease.is_some() || !self.is_present(data) {
                    return None;
                }
                instances.extend(data.storage.volume().cloned().zip(data.instance));
            }
        }
        Some(instances)
    }

    pub(crate) fn claimed_on(&self, node: NodeId) -> Claimed {
        let mut claimed = Claimed::new();
        for (claim, data) in self.claims_on(node).filter(|(claim, data)| self.is_used(claim) && self.is_present(data)) {
            if let Some(volume) = data.storage.volume() {
                claimed.entry(volume.clone()).or_default().insert(claim.of.clone());
            }
        }
        // The copy of a disk has the same ids, and may have the newer data. Without slots, it is safe only from a prune.
        let is_claimed_elsewhere =
            |id| self.claims_of_instance(id).any(|it| it.data.iter().any(|data| data.node != node));
        let instances = self.instances.get(&node).filter(|_| self.level >= migration::KNOWS_MACHINES);
        for (volume, _) in instances.iter().flat_map(|all| all.iter()).filter(|(_, id)| is_claimed_elsewhere(**id)) {
            claimed.entry(volume.clone()).or_default();
        }
        claimed
    }
}
