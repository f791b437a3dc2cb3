//! Records the writable mounts of tasks, and what their slots have to find again.

use shoal_common::{
    Level, Name, NodeId, ServiceId, TaskId,
    data::{SlotName, Storage},
    service::Mount,
    setting::ONE_OFF,
    unnamed::{Holds, TaskPath, UnnamedVolumes},
    writable::{Fate, HostMounts, MountKind, WritableMount},
};
use std::{path::Path, sync::Arc};

use crate::{
    apply::Entry,
    command::StackSpec,
    migration,
    reply::{Did, Reply},
    state::{Claim, Data, Database, LastUse, Replaced, State, Task},
};

impl State {
    pub(in crate::apply) fn note_mounts(&mut self, node: NodeId, reports: &HostMounts) {
        for (id, mounts) in reports {
            if self.tasks.get(id).is_some_and(|task| task.node == Some(node) && !task.status.state.is_terminal()) {
                self.change_task(*id, |task| task.mounts = task.mounts_after(mounts));
                self.follow_mounts(*id);
            }
        }
    }

    /// Claims the task's volumes without a name, and notes which disks its directories are on. The first claim stays: a
    /// task that has written to another volume at that path is replaced.
    pub(in crate::apply) fn follow_mounts(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).cloned() else { return };
        let Some(node) = task.node.filter(|_| !task.status.state.is_terminal()) else { return };
        for mount in &task.mounts {
            let Some(source) = task.source_of(mount) else { continue };
            let (of, at) = self.claimant(&task, &mount.at);
            let source = if mount.behind == MountKind::Unnamed { at.source() } else { source };
            let claimed = self.claim_for(&of, &source).and_then(|claim| Some((claim.id, claim.data.as_ref()?)));
            match (task.fate(mount), claimed, &mount.volume) {
                (Fate::InSnapshots, None, Some(volume)) if mount.behind == MountKind::Unnamed => {
                    // The task's volume has been renewed, and it runs with the old one until it is replaced.
                    let is_renewed =
                        |it: &_| self.level >= migration::NAMES_COPIES && self.snapshots.replaced.contains_key(it);
                    let Some(instance) = self.instance_on(node, volume).filter(|it| !is_renewed(it)) else { continue };
                    let (storage, host) = (Storage::Volume(volume.clone()), self.hostname(node));
                    let data = Data { storage, instance: Some(instance), node, host, lease: None, disk: None };
                    self.set_claim(&of, &source, Some(data));
                    if let Some(record) = self.snapshots.slots.get_mut(&of) {
                        Arc::make_mut(record).to_restore.remove(&at);
                    }
                }
                // The directory may have got a disk of its own since it was claimed.
                (Fate::Kept, Some((claim, data)), _)
                    if data.node == node && mount.disk.is_some() && data.disk != mount.disk =>
                {
                    self.change_claim(claim, |_, data| data.disk.clone_from(&mount.disk));
                }
                // Each task of a global service has the paths of its own host, whatever other hosts have there.
                (Fate::Shared, ..) if mount.behind == MountKind::Network && !of.is_global() => {
                    let is_new = self.services.get(&task.service).is_some_and(|it| !it.on_network.contains(&source));
                    if is_new && let Some(service) = self.services.get_mut(&task.service) {
                        let mounted = |it: &String| service.spec.mounts().any(|mount| mount.directory() == Some(it));
                        service.on_network =
                            service.on_network.iter().cloned().chain([source.clone()]).filter(mounted).collect();
                    }
                }
                (Fate::InSnapshots | Fate::Kept | Fate::Shared | Fate::ThrownAway, ..) => {}
            }
            self.note_use(&of, &task, mount, &at);
            self.note_database(&of, &task, mount, &source, at);
        }
        let data = self.slot_data(&task, node);
        if data != task.data {
            self.change_task(id, |task| task.data = data);
        }
        // A health check must not cut off an import or a recovery, because the next task would serve half of the rows.
        let server = self.services.get(&task.service).filter(|it| it.spec.job.is_none());
        if let Some(grace) = server.map(|it| it.spec.update.long_grace())
            && task.has_database()
            && task.started.is_none()
            && task.start_checks.grace.is_zero()
        {
            self.change_task(id, |task| task.start_checks.grace = grace);
        }
    }

    fn note_use(&mut self, of: &SlotName, task: &Task, mount: &WritableMount, at: &TaskPath) {
        let Some((holds, container)) = mount.holds.zip(task.spec.container_of(&mount.at)) else { return };
        let is_mounted = |data: &Data| Some(data.node) == task.node && data.storage.volume() == mount.volume.as_ref();
        let claim = self.claim_for(of, &at.source()).filter(|it| it.data.as_ref().is_some_and(is_mounted));
        let last_use = Some(LastUse { image: container.image.clone(), holds });
        if let Some(claim) = claim.filter(|it| it.last_use != last_use).cloned() {
            self.claims.insert(claim.id, Claim { last_use, ..claim });
        }
    }

    /// A search that has not finished changes nothing. Hosts report no content below level 9.
    fn note_database(&mut self, of: &SlotName, task: &Task, mount: &WritableMount, source: &str, at: TaskPath) {
        let Some((holds, container)) = mount.holds.zip(task.spec.container_of(&mount.at)) else { return };
        // A task may mount several directories of one volume.
        let mut databases = task.mounts.iter().filter(|it| it.holds.is_some_and(Holds::is_database));
        let own = task.source_of(mount);
        let first = databases.find(|it| task.source_of(it) == own);
        if holds == Holds::Unknown
            || first.is_some_and(|it| it.at != mount.at)
            || ONE_OFF.is_set(&task.spec.container.labels)
        {
            return;
        }
        let is_mounted = |data: &Data| {
            Some(data.node) == task.node
                && (mount.behind != MountKind::Unnamed || data.storage.volume() == mount.volume.as_ref())
        };
        let Some(claim) = self.claim_for(of, source).filter(|it| it.data.as_ref().is_some_and(is_mounted)) else {
            return;
        };
        let is_inside = |it: &&Mount| Path::new(&it.target).starts_with(mount.at.path());
        let database = holds.is_database().then(|| {
            Box::new(Database {
                holds,
                image: container.image.clone(),
                args: container.args.clone(),
                stack: self.owner_of_task(task).map(|it| it.stack.clone()),
                at,
                mounts: container.mounts.iter().filter(is_inside).cloned().collect(),
            })
        });
        if claim.database != database {
            let claim = Claim { database, ..claim.clone() };
            self.claims.insert(claim.id, claim);
        }
    }

    /// Gives the placed tasks of a service the rule that now holds for their volumes without a name. None is replaced for this.
    pub(crate) fn settle_unnamed(&mut self, service: ServiceId) {
        let placed = self.tasks_of_service(service).filter(|task| !task.status.state.is_terminal());
        let changed = |task: &Task| Some((task.id, self.slot_data(task, task.node?))).filter(|it| it.1 != task.data);
        for (id, data) in Vec::from_iter(placed.filter_map(changed)) {
            self.change_task(id, |task| task.data = data);
            self.follow_mounts(id);
        }
    }

    /// Ends the claims of a service on its volumes without a name. Their hosts rename them like those that a restore has replaced.
    pub(in crate::apply) fn renew_unnamed(&mut self, entry: Entry, service: &Name) {
        for claim in Vec::from_iter(self.claims_of_service(service).filter(|it| it.is_unnamed()).cloned()) {
            let Some(data) = claim.data else { continue };
            let Some((volume, instance)) = data.storage.volume().cloned().zip(data.instance) else { continue };
            // Another service may mount it by its name.
            if self.claims_of_instance(instance).all(|it| it.id == claim.id) {
                self.claims.remove(&claim.id);
                self.snapshots.note_replaced(instance, Replaced { volume, of: claim.of, at: entry.at, by: None });
            }
        }
    }

    /// A service that is created by itself has Swarm's meaning, also if its labels put it into a stack.
    pub(in crate::apply) fn discard_unnamed_of(&mut self, created: &Reply) {
        if let Reply::Service(id, _) = created
            && self.level >= migration::KNOWS_MOUNTS
            && self.services.get(id).is_some_and(|service| service.keeps_unnamed())
        {
            self.decide_unnamed(*id, UnnamedVolumes::Discard);
        }
    }

    /// Gives the services of a deploy its decision, and adds those whose tasks it affects to the changes of `reply`.
    pub(in crate::apply) fn decide_unnamed_of(
        &mut self,
        stack: &StackSpec,
        decision: UnnamedVolumes,
        reply: &mut Reply,
    ) {
        for name in stack.services.iter().map(|service| &service.spec.name) {
            let Some(id) = self.services.named(name.as_str()).map(|service| service.id) else { continue };
            if self.decide_unnamed(id, decision)
                && let Reply::Stack(changes) = reply
            {
                let kept = changes.iter_mut().filter(|it| it.kind == "service" && it.did == Did::Kept);
                kept.filter(|it| it.name == name.as_str()).for_each(|it| it.did = Did::Changed);
            }
        }
    }

    /// No task is replaced for this. Returns whether tasks keep more from now on, or claims have ended. They
    /// end only below level 9, and their volumes stay on the hosts.
    fn decide_unnamed(&mut self, id: ServiceId, decision: UnnamedVolumes) -> bool {
        let discards = decision == UnnamedVolumes::Discard;
        let changes = self.services.get(&id).is_some_and(|service| service.discards_unnamed != discards);
        let Some(service) = changes.then(|| self.services.get_mut(&id)).flatten() else { return false };
        service.discards_unnamed = discards;
        let name = service.spec.name.clone();
        if self.level >= Level::V0_5 {
            self.settle_unnamed(id);
            return !discards;
        }
        let unnamed = self.claims_of_service(&name).filter(|claim| claim.is_unnamed());
        let ended = Vec::from_iter(unnamed.filter(|_| discards).map(|claim| claim.id));
        ended.iter().for_each(|claim| drop(self.claims.remove(claim)));
        let placed = self.tasks_of_service(id).filter(|task| task.node.is_some() && !task.status.state.is_terminal());
        for task in Vec::from_iter(placed.map(|task| task.id)) {
            self.change_task(task, |task| task.data.discards_unnamed = discards);
            self.follow_mounts(task);
        }
        !discards || !ended.is_empty()
    }
}
