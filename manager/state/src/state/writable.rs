//! What follows from the writable mounts that hosts have reported for their tasks.

use shoal_common::{
    Level, NodeId,
    data::SlotName,
    directory::DataKind,
    service::{Mode, Mount, MountSource, ServiceSpec, UpdateOrder, UpdateState},
    setting::KEEP,
    task::Slot,
    unnamed::{self, Holds, SwarmSlot, TaskPath},
    writable::{Disk, Fate, MountKind, SlotData, WritableMount},
};
use std::collections::BTreeMap;

use super::{Claim, Data, Service, State, Task};

impl Service {
    /// Whether it keeps volumes without a name as `up` does, without the exceptions of a [`SwarmSlot`].
    pub fn keeps_unnamed(&self) -> bool {
        !self.discards_unnamed && unnamed::is_kept_by_default(&self.spec.container)
    }
}

impl Task {
    /// The mount that the spec has at this path.
    pub fn asked_at(&self, at: &TaskPath) -> Option<&Mount> {
        self.spec.container_of(at)?.mounts.iter().find(|mount| at.is_at(&mount.target))
    }

    /// The task's mounts after a report of its host. What is behind a path of the host stays as it was first reported: a
    /// container keeps the mount that it got, and after a reboot the path may lead to the empty directory below a disk.
    pub(crate) fn mounts_after(&self, reported: &[WritableMount]) -> Vec<WritableMount> {
        let mut mounts = Vec::from_iter(self.mounts.iter().filter(|mount| mount.source.is_some()).cloned());
        let others = Vec::from_iter(reported.iter().filter(|new| mounts.iter().all(|kept| kept.at != new.at)).cloned());
        mounts.extend(others);
        for mount in mounts.iter_mut().filter(|mount| mount.behind != MountKind::Unnamed) {
            let holds = |all: &[WritableMount]| all.iter().find(|it| it.at == mount.at).and_then(|it| it.holds);
            let (new, known) = (holds(reported), holds(&self.mounts));
            // A later search may have timed out, or have come after the container's end.
            let database = [new, known].into_iter().flatten().find(|it| it.is_database());
            mount.holds = database.or(new).or(known);
        }
        mounts.sort_by(|a, b| a.at.cmp(&b.at));
        mounts
    }

    /// Whether its host has found a database in its data. Hosts cannot say so below level 9.
    pub fn has_database(&self) -> bool {
        self.mounts.iter().any(|mount| mount.holds.is_some_and(Holds::is_database))
    }

    /// Whether it has a database that its successor must not open while it runs.
    pub fn must_stop_first(&self) -> bool {
        self.mounts.iter().any(|mount| mount.holds.is_some_and(Holds::needs_one_writer))
    }

    /// What becomes of the data in one of the task's mounts.
    pub fn fate(&self, mount: &WritableMount) -> Fate {
        let is_claimable = match (self.data.swarm_at(&mount.at), &mount.volume) {
            (None, _) | (Some(SwarmSlot::Distinct), None) => true,
            (Some(SwarmSlot::Interchangeable), None) => false,
            (Some(_), Some(_)) => mount.holds != Some(Holds::Dump),
        };
        mount.behind.durability(self.asked_at(&mount.at), is_claimable && self.may_keep(&mount.at))
    }

    /// Whether a volume without a name at this path can be the slot's.
    fn may_keep(&self, at: &TaskPath) -> bool {
        self.data.keeps_unnamed(&self.spec.container) && self.spec.container_of(at).is_some_and(|it| at.is_kept_in(it))
    }

    /// The source under which the slot would claim the data in one of the task's mounts.
    pub fn source_of(&self, mount: &WritableMount) -> Option<String> {
        match mount.behind == MountKind::Unnamed {
            true => Some(mount.at.source()),
            false => self.asked_at(&mount.at)?.claimed_source().map(str::to_owned),
        }
    }

    /// The reported mount of the data that a claim has under this source.
    pub(crate) fn mount_of(&self, source: &str) -> Option<&WritableMount> {
        // `source_of` reads all mounts of the spec, so it gets only those that may have this source.
        let asked = Vec::from_iter(self.spec.mounts().filter(|it| it.claimed_source() == Some(source)));
        let may_have_it =
            |it: &&WritableMount| it.behind == MountKind::Unnamed || asked.iter().any(|own| it.at.is_at(&own.target));
        self.mounts.iter().filter(may_have_it).find(|mount| self.source_of(mount).as_deref() == Some(source))
    }

    /// Whether the task has, or will have, the data that its slot claims under this source.
    pub fn uses(&self, source: &str) -> bool {
        match TaskPath::of_source(source) {
            Some(at) if self.mounts.is_empty() && !self.has_run() => self.data.unnamed.contains_key(&at),
            Some(_) => self.mount_of(source).is_some_and(|mount| mount.volume.is_some()),
            None => self.spec.mounts().any(|mount| mount.claimed_source() == Some(source)),
        }
    }
}

impl State {
    /// Whether each slot of the service is a [`SwarmSlot`]. A one-off command has no next task that could get its volumes.
    pub fn has_swarm_slots(&self, service: &Service) -> bool {
        self.level >= Level::V0_5 && !service.keeps_unnamed() && service.spec.one_off_of().is_none()
    }

    /// A task that ends because its service shrinks stays one of several.
    fn swarm_slot(&self, service: &Service, task: &Task) -> Option<SwarmSlot> {
        let was_interchangeable = task.data.swarm == Some(SwarmSlot::Interchangeable);
        let is_interchangeable = match (task.slot, service.spec.mode) {
            (Slot::Node(_), _) => false,
            (Slot::Replica(2..), _) => !service.spec.tells_replicas_apart(),
            (Slot::Replica(_), Mode::Replicated { replicas: 0 }) => was_interchangeable,
            (Slot::Replica(_), _) => service.spec.has_interchangeable_replicas(),
        };
        let slot = if is_interchangeable { SwarmSlot::Interchangeable } else { SwarmSlot::Distinct };
        self.has_swarm_slots(service).then_some(slot)
    }

    /// Whether a slot of this service may have to find data again. Most services have none, and this check is cheap.
    pub fn may_have_data(&self, spec: &ServiceSpec) -> bool {
        spec.keeps_data() || (!self.claims.is_empty() && self.claims_of_service(&spec.name).next().is_some())
    }

    /// What becomes of the data in a task's mount, given the claims. The name of a volume may depend on the host or on the
    /// task. The next task then has another volume, so the slot claims none.
    pub fn fate(&self, task: &Task, mount: &WritableMount) -> Fate {
        let template = task.asked_at(&mount.at).and_then(|asked| match &asked.source {
            MountSource::Template(template) => Some(template),
            _ => None,
        });
        let is_unclaimed = |source: &String| self.claims_of_slot(task.slot_name()).all(|claim| claim.source != *source);
        match task.fate(mount) {
            Fate::InSnapshots if task.has_claimed && template.is_some_and(is_unclaimed) => Fate::ThrownAway,
            fate => fate,
        }
    }

    /// The slot's claims on volumes without a name.
    pub fn unnamed_claims(&self, slot: SlotName) -> impl Iterator<Item = (TaskPath, &Claim, &Data)> {
        let claims = self.claims_of_slot(slot);
        claims.filter_map(|claim| Some((TaskPath::of_source(&claim.source)?, claim, claim.data.as_ref()?)))
    }

    /// Whether the slot's next task may start while its last one runs. Two tasks never share a volume without a name.
    pub fn starts_first(&self, service: &Service, slot: Slot) -> bool {
        let claims = || self.unnamed_claims(SlotName { service: service.spec.name.clone(), slot });
        service.policy().order == UpdateOrder::StartFirst
            && !claims().any(|(_, claim, _)| claim.counts_for(&service.spec))
    }

    /// The slot's data at a path where this task has another volume without a name. The task that it has replaced may
    /// have written there first while both ran.
    pub fn data_lacked_by<'a>(&'a self, task: &Task) -> Option<&'a Data> {
        let mut own = task.mounts.iter().filter(|it| it.behind == MountKind::Unnamed && task.may_keep(&it.at));
        own.find_map(|mount| {
            let (.., data) = self.unnamed_claims(task.slot_name()).find(|(at, ..)| *at == mount.at)?;
            (Some(data.node) != task.node || data.storage.volume() != mount.volume.as_ref()).then_some(data)
        })
    }

    /// Whether tasks of the service have written through this mount to a network file system, and the node has something
    /// else at its path: probably the empty directory on which that should be mounted.
    pub fn lacks_network_disk(&self, node: NodeId, spec: &ServiceSpec, mount: &Mount) -> bool {
        self.host_path(node, mount).is_some_and(|path| path.kind == DataKind::Local)
            && self.needs_network_disk(node, spec, mount)
    }

    /// The server of a network file system has it as a directory of its own, and a slot may have claimed that.
    fn needs_network_disk(&self, node: NodeId, spec: &ServiceSpec, mount: &Mount) -> bool {
        let Some(source) = mount.directory().filter(|_| mount.bind.data.is_none()) else { return false };
        let is_claimed_here =
            |claim: &Claim| claim.source == source && claim.data.as_ref().is_some_and(|data| data.node == node);
        self.services.named(spec.name.as_str()).is_some_and(|service| service.on_network.contains(source))
            && !self.claims_of_service(&spec.name).any(is_claimed_here)
    }

    /// See [`SlotData::earlier_images`]. Nothing holds back a rollback, or a slot that returns to its last good version.
    fn earlier_images(&self, service: &Service, task: &Task) -> BTreeMap<TaskPath, String> {
        let has_rolled_back = service.update.as_ref().is_some_and(|update| match update.state {
            UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted => true,
            UpdateState::Updating | UpdateState::Paused | UpdateState::Completed => false,
        });
        let release = service.owner.as_ref().and_then(|owner| self.deploys.get(&owner.stack)?.releases.last());
        // No deploy waits for the next run of a scheduled job, so nobody would see it fail.
        if has_rolled_back
            || service.is_scheduled()
            || release.is_some_and(|it| it.restores.is_some())
            || task.spec_version != service.spec_version
        {
            return BTreeMap::new();
        }
        let is_open = |at: &TaskPath| {
            at.sidecar.is_none()
                && at.is_kept_in(&task.spec.container)
                && KEEP.paths(&service.spec.labels).all(|it| it != *at)
        };
        let used =
            self.unnamed_claims(task.slot_name()).filter_map(|(at, claim, _)| Some((at, claim.last_use.as_ref()?)));
        used.filter(|(at, last)| last.image != task.spec.container.image && !last.holds.is_database() && is_open(at))
            .map(|(at, last)| (at, last.image.clone()))
            .collect()
    }

    /// What the node must know of the data of the task's slot.
    pub(crate) fn slot_data(&self, task: &Task, node: NodeId) -> SlotData {
        let Some(service) = self.services.get(&task.service) else { return task.data.clone() };
        let swarm = self.swarm_slot(service, task);
        let discards_unnamed =
            swarm.is_none() && service.discards_unnamed && unnamed::is_kept_by_default(&task.spec.container);
        let keep = KEEP.paths(&service.spec.labels).filter(|_| swarm.is_some()).collect();
        let mut data = SlotData { discards_unnamed, swarm, keep, ..SlotData::default() };
        if let Some(record) =
            (!self.snapshots.slots.is_empty()).then(|| self.snapshots.slots.get(&task.slot_name())).flatten()
        {
            data.to_restore.clone_from(&record.to_restore);
        }
        if self.claims.is_empty() && service.on_network.is_empty() {
            return data;
        }
        let here = self.unnamed_claims(task.slot_name()).filter(|(.., data)| data.node == node);
        data.unnamed = here.filter_map(|(at, _, data)| Some((at, data.storage.volume()?.clone()))).collect();
        data.earlier_images = self.earlier_images(service, task);
        let claimed = self.claims_of_task(task).filter_map(|(claim, data)| Some((&claim.source, data.disk.clone()?)));
        data.disks = claimed.map(|(source, point)| (source.clone(), Disk::MountedAt(point))).collect();
        let shared = task.spec.mounts().filter(|mount| self.needs_network_disk(node, &service.spec, mount));
        data.disks.extend(shared.filter_map(Mount::directory).map(|source| (source.to_owned(), Disk::Network)));
        data
    }
}
