//! How claims begin, move and end.

use shoal_common::{
    Level, Name, NodeId, TaskId, Timestamp,
    data::{SlotName, Storage, VolumeInstanceId},
    service::{Backing, ServiceSpec, VolumeName},
    unnamed::TaskPath,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    apply::{Entry, not_found},
    command::DataChange,
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Claim, ClaimKey, Data, MoveLease, State, Task},
};

/// How many claims of removed services one volume instance keeps; the newest stay. Without a limit they would pile up,
/// because pipelines create services with new names on one cache volume.
const UNUSED_CLAIMS_MAX: usize = 100;
/// How many claims of removed services on directories the cluster keeps; the newest stay.
const UNUSED_DIRECTORIES_MAX: usize = 1_000;

impl State {
    /// Claims the volumes and directories of a task for its slot. Returns whether the task had not claimed them before.
    pub(in crate::apply) fn claim(&mut self, task: TaskId, volumes: &BTreeMap<String, VolumeName>) -> bool {
        let Some(unclaimed) = self.tasks.get(&task).filter(|task| !task.has_claimed).cloned() else { return false };
        let (of, Some(node)) = (unclaimed.slot_name(), unclaimed.node) else { return false };
        // Hosts report only writable mounts, and none before level 7. The others are judged by what their host has.
        let is_local = |(source, volume): &(&String, &VolumeName)| {
            let Some(backing) = self.volumes.get(&node).and_then(|volumes| volumes.get(*volume)) else { return false };
            let reported = unclaimed.mount_of(source).map(|mount| unclaimed.fate(mount).ties());
            reported.unwrap_or_else(|| backing.as_ref().is_none_or(Backing::is_of_one_host))
        };
        let volumes =
            volumes.iter().filter(is_local).map(|(source, name)| (source.as_str(), Storage::Volume(name.clone())));
        // A slot of a global service never leaves its host, so it needs a claim on a directory only to wait for its disk.
        let is_data = |(source, _): &(&str, &str)| match unclaimed.mount_of(source) {
            Some(mount) => unclaimed.fate(mount).ties() && (!of.is_global() || mount.disk.is_some()),
            None => !of.is_global(),
        };
        let directories = self.local_directories(node, unclaimed.spec.mounts()).into_iter().flatten().filter(is_data);
        let directories = directories.map(|(source, path)| (source, Storage::Directory(path.to_owned())));
        for (source, storage) in volumes.chain(directories).collect::<Vec<_>>() {
            if self.claim_for(&of, source).and_then(|c| c.data.as_ref()).is_none_or(|d| d.storage != storage) {
                let instance = storage.volume().and_then(|volume| self.instance_on(node, volume));
                self.set_claim(
                    &of,
                    source,
                    Some(Data { storage, instance, node, host: self.hostname(node), lease: None, disk: None }),
                );
            }
        }
        self.change_task(task, |task| task.has_claimed = true);
        if !unclaimed.mounts.is_empty() {
            self.follow_mounts(task);
        }
        true
    }

    pub(in crate::apply) fn end_move_lease(&mut self, id: u64, until: Timestamp) -> bool {
        let lease = self.claims.get(&id).and_then(|claim| claim.data.as_ref()?.lease);
        let ends = lease.is_some_and(|lease| lease.until <= until);
        if ends {
            self.change_claim(id, |_, data| data.lease = None);
        }
        ends
    }

    pub(in crate::apply) fn change_data(&mut self, entry: Entry, change: &DataChange) -> Outcome {
        match change {
            DataChange::Abandon { slot, volume } => self.abandon(entry, slot, volume.as_ref())?,
            DataChange::Lease { token, node, volumes, renews, to } => {
                let lease = Some(MoveLease { token: *token, until: entry.at + MoveLease::LIFE, to: *to });
                let is_free =
                    |leased: Option<MoveLease>| !renews && leased.is_none_or(|leased| leased.until <= entry.at);
                for id in self.claims_of_move(*token, *node, volumes, is_free)? {
                    self.change_claim(id, |_, data| data.lease = lease);
                }
            }
            DataChange::Release { token, node } => {
                let leased =
                    self.claims_on(*node).filter(|(_, data)| data.lease.is_some_and(|lease| lease.token == *token));
                for id in leased.map(|(claim, _)| claim.id).collect::<Vec<_>>() {
                    self.change_claim(id, |_, data| data.lease = None);
                }
            }
            DataChange::Move { token, from, to, instances } => {
                self.nodes.get(to).filter(|node| !node.left).ok_or_else(|| not_found("node", to))?;
                for id in self.claims_of_move(*token, *from, &instances.keys().cloned().collect(), |_| false)? {
                    self.change_claim(id, |state, data| {
                        data.instance = data.storage.volume().and_then(|volume| instances.get(volume)).copied();
                        data.lease = None;
                        (data.node, data.host) = (*to, state.hostname(*to));
                    });
                }
            }
        }
        Ok(Reply::Done)
    }

    /// The claims on these volumes of the node. Each must be leased to `token`, or be free.
    fn claims_of_move(
        &self,
        token: u64,
        node: NodeId,
        volumes: &BTreeSet<VolumeName>,
        is_free: impl Fn(Option<MoveLease>) -> bool,
    ) -> Result<Vec<u64>, Rejection> {
        let is_named = |data: &Data| data.storage.volume().is_some_and(|volume| volumes.contains(volume));
        let moved = self.claims_on(node).filter(|(_, data)| is_named(data) && self.is_present(data));
        let checked = moved.map(|(claim, data)| match data.lease {
            Some(lease) if lease.token == token => Ok(claim.id),
            lease if is_free(lease) => Ok(claim.id),
            Some(_) => Err(Rejection::VolumeMoves { volume: data.storage.to_string() }),
            None => Err(Rejection::MoveOvertaken { volume: data.storage.to_string(), slot: claim.of.to_string() }),
        });
        checked.collect()
    }

    fn abandon(&mut self, entry: Entry, of: &SlotName, volume: Option<&Storage>) -> Result<(), Rejection> {
        let knows_directories = self.level >= migration::KNOWS_DIRECTORIES;
        let service = self.services.named(of.service.as_str());
        let live = service.and_then(|service| self.tasks.get(self.slots.get(&(service.id, of.slot))?));
        let is_meant = |source: &str, data: Option<&Data>| {
            volume.is_none_or(|volume| {
                source == volume.as_str()
                    || TaskPath::path_of_source(source) == Some(volume.as_str())
                    || data.is_some_and(|data| data.storage == *volume)
            })
        };
        let claimed = self.claims_of_slot(of.clone()).filter(|claim| is_meant(&claim.source, claim.data.as_ref()));
        let mut sources: BTreeSet<String> = claimed.map(|claim| claim.source.clone()).collect();
        // Include the service's mounts: a slot without a claim may be waiting for a volume instance that nobody has claimed.
        let mounts = service.filter(|_| live.is_some()).into_iter().flat_map(|service| service.spec.mounts());
        let mounted = mounts.filter_map(|m| if knows_directories { m.claimed_source() } else { m.kept_source() });
        sources.extend(mounted.filter(|s| is_meant(s, None)).map(str::to_owned));
        let uses_it = |task: &Task| sources.iter().any(|source| task.uses(source));
        // Such a task may wait on its host for the very disk that the user gives up.
        let waits = live.filter(|task| !task.has_run() && sources.iter().any(|it| task.data.disks.contains_key(it)));
        let waits = waits.map(|task| task.id);
        let user = live.filter(|task| !knows_directories || (uses_it(task) && self.silent_node(task).is_none()));
        let user = user.filter(|_| waits.is_none());
        if let Some(node) = user.and_then(|task| task.node) {
            return Err(Rejection::DataInUse { slot: of.to_string(), host: self.node_name(node) });
        }
        // The slot's tasks so far must not bring the data back, by a late claim or by the return of their host.
        let tasks = service.filter(|_| knows_directories).into_iter().flat_map(|it| self.tasks_of_service(it.id));
        let tasks = tasks.filter(|task| task.slot == of.slot && task.node.is_some() && uses_it(task));
        for task in tasks.map(|task| task.id).collect::<Vec<_>>() {
            self.change_task(task, |task| task.has_claimed = true);
            self.give_up_task(entry, task);
        }
        if let Some(task) = waits {
            self.shut_down(entry, task, "its data was abandoned");
        }
        if sources.is_empty() {
            return Err(not_found("data of", volume.map_or_else(|| of.to_string(), |v| format!("{of} in volume {v}"))));
        }
        for source in sources {
            match self.claim_for(of, &source).map(|claim| claim.id) {
                Some(id) if self.services.named(of.service.as_str()).is_none() => drop(self.claims.remove(&id)),
                Some(_) | None => self.set_claim(of, &source, None),
            }
        }
        Ok(())
    }

    /// Drops the claims of a removed service that are no longer needed, such as those for abandoned data.
    pub(in crate::apply) fn trim_claims(&mut self, service: &Name) {
        let claims = || self.claims_of_service(service);
        let mut ended: Vec<u64> = claims().filter(|claim| claim.data.is_none()).map(|claim| claim.id).collect();
        let instances: BTreeSet<VolumeInstanceId> =
            claims().filter_map(|claim| claim.data.as_ref()?.instance).collect();
        for instance in instances {
            let on_instance = self.claims.with(ClaimKey::Instance(instance));
            let unused: Vec<u64> = on_instance
                .filter(|claim| claim.of.service != *service && !self.is_used(claim))
                .map(|c| c.id)
                .collect();
            ended.extend(unused.into_iter().rev().skip(UNUSED_CLAIMS_MAX));
        }
        let is_directory = |claim: &&Claim| claim.data.as_ref().is_some_and(|data| data.storage.volume().is_none());
        if claims().any(|claim| is_directory(&claim)) {
            let unused = self.claims.values().filter(is_directory).filter(|claim| !self.is_used(claim));
            let others = unused.filter(|claim| claim.of.service != *service).map(|claim| claim.id);
            ended.extend(others.rev().skip(UNUSED_DIRECTORIES_MAX));
        }
        for id in ended {
            self.claims.remove(&id);
        }
    }

    pub(in crate::apply) fn claim_for(&self, of: &SlotName, source: &str) -> Option<&Claim> {
        self.claims_of_slot(of.clone()).find(|claim| claim.source == source)
    }

    /// Records which data a service has had last, so that the API can tell if its successor would get other data.
    pub(in crate::apply) fn note_last_data(&mut self, removed: &ServiceSpec) {
        if self.level < Level::V0_5 {
            return;
        }
        for claim in Vec::from_iter(self.claims_of_service(&removed.name).cloned()) {
            let writes = removed.mounts().any(|it| !it.read_only && it.claimed_source() == Some(&claim.source));
            let was_written = Some(claim.counts_for(removed) && (writes || claim.is_unnamed()));
            self.claims.insert(claim.id, Claim { was_written, ..claim });
        }
    }

    pub(crate) fn set_claim(&mut self, of: &SlotName, source: &str, data: Option<Data>) {
        let last_use = self.claim_for(of, source).and_then(|claim| claim.last_use.clone()).filter(|_| data.is_some());
        let database = self.claim_for(of, source).and_then(|claim| claim.database.clone()).filter(|_| data.is_some());
        let id = self.claim_for(of, source).map(|claim| claim.id).unwrap_or_else(|| self.next_id());
        self.claims.insert(
            id,
            Claim { id, of: of.clone(), source: source.to_owned(), data, last_use, was_written: None, database },
        );
    }

    pub(in crate::apply) fn change_claim(&mut self, id: u64, change: impl FnOnce(&Self, &mut Data)) {
        let Some(mut claim) = self.claims.get(&id).cloned() else { return };
        if let Some(data) = &mut claim.data {
            change(self, data);
        }
        self.claims.insert(id, claim);
    }
}
