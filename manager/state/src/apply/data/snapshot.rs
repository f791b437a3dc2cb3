//! Requests and orders of snapshots, and the one entry in which a restore takes effect.

mod history;
mod last;
mod location;
mod undo;

use sha2::{Digest as _, Sha256};
use shoal_common::{
    Invalid, Level, LogIndex, NodeId,
    data::{SlotName, VolumeInstanceId},
    file::Content,
    snapshot::{Access, OrderStatus, RepositoryName, Snapshot, SnapshotOrder, Work},
    unnamed::TaskPath,
};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    apply::{Entry, not_found},
    command::{Cause, Command, Location, RestorePlan, SnapshotChange, Upkeep},
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Order, Replaced, Repository, RestoreRequest, Restored, Setup, SlotSnapshots, Snapshots, State},
    table::sides,
};

impl State {
    pub(in crate::apply) fn change_snapshots(&mut self, entry: Entry, change: &SnapshotChange) -> Outcome {
        let since = match (change, &self.snapshots.setup) {
            (SnapshotChange::SetUp { .. }, _) => entry.index,
            (_, Some(setup)) => setup.entry,
            (_, None) => return Err(Rejection::SnapshotsNotSetUp),
        };
        match change {
            SnapshotChange::SetUp { access, seed, location } => {
                if !self.keep_location(entry, access, *location) {
                    self.set_up_snapshots(entry, access, seed);
                }
                if let (Some(Location::TakenOver), Some(setup)) = (location, &mut self.snapshots.setup) {
                    Arc::make_mut(setup).took_over = Some(entry.index);
                }
            }
            SnapshotChange::RequestSnapshot { slots } => {
                self.snapshots.writable().ok_or(Rejection::SnapshotsReadOnly)?;
                for slot in slots {
                    self.need_snapshot_volumes(slot)?;
                    self.snapshots.slot(slot).requested = Some(entry.index);
                }
            }
            SnapshotChange::PrepareRestore { slot, paths } => self.prepare_restore(slot, paths)?,
            SnapshotChange::RequestRestore { slot, snapshot, to, plan } => {
                self.need_snapshot_volumes(slot)?;
                let is_requested = |order: &Order| order.assigned.is_fetch() && order.cause != Cause::Loss;
                if self.snapshots.order_of(slot).is_some_and(is_requested)
                    || self.snapshots.slot(slot).restore_request.is_some()
                {
                    return Err(Rejection::RestoreUnderWay { slot: slot.to_string() });
                }
                let request =
                    RestoreRequest { entry: entry.index, snapshot: snapshot.clone(), to: *to, plan: plan.clone() };
                self.snapshots.slot(slot).restore_request = Some(request);
            }
            SnapshotChange::RequestCheck => {
                for name in Vec::from_iter(self.snapshots.repositories.keys().cloned()) {
                    self.snapshots.repository(&name).check_requested = entry.index;
                }
            }
            SnapshotChange::ConfirmLoss => self.confirm_loss(),
            SnapshotChange::Undo { slot } => self.undo_restore(entry, slot)?,
            SnapshotChange::Take { slot } => self.order_take(entry, slot),
            SnapshotChange::Fetch { slot, node, cause, plan } => {
                self.order_fetch(entry, slot, *node, *cause, plan.as_ref())
            }
            SnapshotChange::FailRestore { slot, why } => {
                let is_idle = |it: &Arc<SlotSnapshots>| it.order.is_none() && it.restore_request.is_none();
                if self.need_snapshot_volumes(slot).is_ok() && self.snapshots.slots.get(slot).is_none_or(is_idle) {
                    self.snapshots.slot(slot).restore.end(entry.index, entry.at, Some(why.clone()));
                }
            }
            SnapshotChange::NoteMissing { slot, snapshot } => self.note_missing(entry, slot, snapshot),
            SnapshotChange::NoteTakeOver { begun } => self.note_take_over(entry, *begun),
            SnapshotChange::Refuse { slot, request, why } => self.refuse_request(entry, slot, *request, why),
            SnapshotChange::Cancel { node, order, why } => {
                let key = (*node, *order);
                if self.snapshots.orders.get(&key).is_some_and(|order| self.why_obsolete(*node, order).is_some())
                    && let Some(order) = self.snapshots.close(key)
                    && let Cause::Request(request) = order.cause
                {
                    match self.has_gained_volumes(&order) {
                        true => drop(self.snapshots.slot(&order.assigned.slot).requested.get_or_insert(request)),
                        false => self.snapshots.note_failure(entry, *node, &order, why),
                    }
                }
            }
            SnapshotChange::AnnouncePrune { repository } => {
                if self.snapshots.writable().is_some() && self.snapshots.repositories.contains_key(repository) {
                    self.snapshots.repository(repository).is_pruning = true;
                }
            }
            SnapshotChange::Finish { repository, step, begun, error } => {
                // A step that began before the setup may have concerned another location.
                if *begun >= since && self.is_wanted_repository(repository) {
                    // A repository keeps its age when a setup opens it again.
                    let keeps_age = self.level >= Level::V0_5 && *step == Upkeep::Create;
                    let repository = self.snapshots.repository(repository);
                    let created = repository.created().filter(|_| keeps_age);
                    let attempt = repository.attempts.entry(*step).or_default();
                    attempt.end(*begun, entry.at, error.clone());
                    attempt.succeeded = created.or(attempt.succeeded);
                    repository.is_pruning &= *step != Upkeep::Prune;
                }
            }
            SnapshotChange::Report { node, order, status } => self.report_order(entry, (*node, *order), status),
        }
        Ok(Reply::Logged(entry.index))
    }

    /// Each service's repository is opened or created again, so a setup also repairs one that was deleted.
    fn set_up_snapshots(&mut self, entry: Entry, access: &Access, seed: &Content) {
        let Snapshots { setup: before, slots, replaced, histories, former_slots, .. } =
            std::mem::take(&mut self.snapshots);
        let is_same_place = before.as_ref().is_some_and(|before| before.access.url() == access.url());
        let is_loss_confirmed = before.as_ref().is_some_and(|before| before.is_loss_confirmed);
        let took_over = before.as_ref().and_then(|before| before.took_over);
        let (seed, lost_below) = before.map_or((seed.clone(), None), |before| (before.seed.clone(), before.lost_below));
        let setup = Setup {
            access: access.clone(),
            seed,
            entry: entry.index,
            at: entry.at,
            is_read_only: false,
            took_over,
            is_taken_over: false,
            lost_below,
            is_loss_confirmed,
        };
        let kept = |old: &SlotSnapshots| SlotSnapshots {
            newest: old.newest.clone(),
            stopped: old.stopped,
            ..SlotSnapshots::default()
        };
        let slots = slots.iter().filter(|_| is_same_place).map(|(slot, old)| (slot.clone(), Arc::new(kept(old))));
        self.snapshots = Snapshots {
            setup: Some(setup.into()),
            slots: slots.collect(),
            replaced,
            histories,
            former_slots,
            awaited: entry.index,
            ..Snapshots::default()
        };
        let cluster = self.snapshots.repository(&RepositoryName::Cluster);
        cluster.attempts.entry(Upkeep::Create).or_default().end(entry.index, entry.at, None);
    }

    fn prepare_restore(&mut self, slot: &SlotName, paths: &BTreeSet<TaskPath>) -> Result<(), Rejection> {
        let service = self.services.named(slot.service.as_str()).ok_or_else(|| not_found("service", &slot.service))?;
        let unwritten = self.unwritten(service).into_iter().filter(|(of, at, _)| of == slot && paths.contains(at));
        let paths = BTreeSet::from_iter(unwritten.map(|(_, at, _)| at));
        let tasks = self.tasks_of_service(service.id).filter(|task| task.slot == slot.slot);
        let tasks = Vec::from_iter(tasks.map(|task| task.id));
        if !paths.is_empty() {
            self.snapshots.slot(slot).to_restore = paths;
            tasks.into_iter().for_each(|task| self.follow_mounts(task));
        }
        Ok(())
    }

    fn need_snapshot_volumes(&self, slot: &SlotName) -> Result<(), Rejection> {
        self.services.named(slot.service.as_str()).ok_or_else(|| not_found("service", &slot.service))?;
        let why = "it has not run with a named volume on its host's own disk";
        self.snapshot_data(slot).next().map(drop).ok_or_else(|| Invalid::because("task", slot, why).into())
    }

    fn is_wanted_repository(&self, repository: &RepositoryName) -> bool {
        match repository {
            RepositoryName::Cluster => true,
            RepositoryName::Service(name) => self.services.named(name.as_str()).is_some(),
        }
    }

    fn order_take(&mut self, entry: Entry, slot: &SlotName) {
        let is_free = self.snapshots.order_of(slot).is_none() && self.snapshots.may_take(&slot.service);
        let service = self.services.named(slot.service.as_str()).filter(|_| is_free);
        let Some((service, node)) = service.zip(self.snapshot_source(slot).ok()) else { return };
        let (work, claimed) = (
            Work::Take { before: service.spec.snapshots.before.clone(), tags: self.snapshot_tags(slot, entry.index) },
            self.snapshot_volumes(slot),
        );
        let cause = self.snapshots.slot(slot).requested.take().map_or(Cause::Schedule, Cause::Request);
        let assigned = SnapshotOrder { number: entry.index, slot: slot.clone(), volumes: claimed.clone(), work };
        self.snapshots
            .open(node, Order { assigned, claimed, cause, since: entry.at, progress: String::new(), plan: None });
    }

    fn order_fetch(&mut self, entry: Entry, slot: &SlotName, node: NodeId, cause: Cause, plan: Option<&RestorePlan>) {
        let request = self.snapshots.slots.get(slot).and_then(|it| it.restore_request.as_ref());
        let (snapshot, plan) = match (cause, request) {
            (Cause::Request(asked), Some(request)) if request.entry == asked => {
                (request.snapshot.clone(), request.plan.clone())
            }
            (Cause::Loss, None) => (None, plan.cloned()),
            (Cause::Schedule | Cause::Request(_) | Cause::Loss, _) => return,
        };
        let claimed = self.snapshot_volumes(slot);
        // Two restores of one volume would replace each other.
        let is_fetched = |user: &SlotName| self.snapshots.order_of(user).is_some_and(|it| it.assigned.is_fetch());
        let is_free = self.snapshots.order_of(slot).is_none()
            && !self.claims_of_instances(&claimed).any(|claim| is_fetched(&claim.of))
            && self.snapshots.may_fetch(&slot.service)
            && plan
                .as_ref()
                .is_none_or(|it| self.may_restore(slot, Some(it)) && self.check_plan(slot, it, node).is_ok());
        let fits =
            !claimed.is_empty() && self.nodes.contains_key(&node) && self.check_restore_target(slot, node).is_ok();
        let Some(service) = self.services.named(slot.service.as_str()).filter(|_| is_free && fits) else { return };
        let labels = self.snapshot_data(slot).map(|(volume, _, claim)| (volume.clone(), self.claim_labels(claim)));
        let parts = plan.as_ref().map(|plan| plan.parts.clone()).unwrap_or_default();
        let may_pull = |image: &&String| !self.never_pulls(service) || **image != service.spec.container.image;
        let images = service.spec.images().filter(may_pull).cloned().collect();
        let work = Work::Fetch { snapshot, images, labels: labels.collect(), parts };
        let replaced = plan.as_ref().map_or_else(|| claimed.clone(), RestorePlan::replaced);
        let volumes = replaced.iter().map(|(volume, old)| (volume.clone(), next_instance(entry, *old))).collect();
        let assigned = SnapshotOrder { number: entry.index, slot: slot.clone(), volumes, work };
        self.snapshots.slot(slot).restore_request = None;
        self.snapshots.open(node, Order { assigned, claimed, cause, since: entry.at, progress: String::new(), plan });
    }

    /// Whether the slot has claimed another volume since its snapshot was ordered. The request then gets a new order.
    fn has_gained_volumes(&self, order: &Order) -> bool {
        self.level >= migration::KNOWS_MOUNTS
            && !order.assigned.is_fetch()
            && self.snapshot_volumes(&order.assigned.slot).len() > order.claimed.len()
    }

    fn refuse_request(&mut self, entry: Entry, slot: &SlotName, request: LogIndex, why: &str) {
        let Some(record) = self.snapshots.slots.get_mut(slot).map(Arc::make_mut) else { return };
        if record.requested.take_if(|it| *it == request).is_some() {
            record.take.end(entry.index, entry.at, Some(why.to_owned()));
        } else if record.restore_request.take_if(|it| it.entry == request).is_some() {
            record.restore.end(entry.index, entry.at, Some(why.to_owned()));
        }
    }

    fn report_order(&mut self, entry: Entry, key: (NodeId, LogIndex), status: &OrderStatus) {
        let Some(order) = self.snapshots.orders.get(&key).cloned() else { return };
        match status {
            OrderStatus::UnderWay(progress) => {
                self.snapshots.orders.insert(key, Order { progress: progress.clone(), ..Order::clone(&order) }.into());
            }
            OrderStatus::Failed(why) => {
                self.snapshots.close(key);
                self.snapshots.note_failure(entry, key.0, &order, why);
            }
            // The leader cancels this order, and says why.
            OrderStatus::Done(_) if order.assigned.is_fetch() && self.why_obsolete(key.0, &order).is_some() => {}
            OrderStatus::Done(snapshot) => {
                self.snapshots.close(key);
                match order.assigned.is_fetch() {
                    true => self.switch(entry, key.0, &order, snapshot),
                    false => self.snapshots.note_taken(entry, &order, snapshot),
                }
            }
        }
    }

    /// Moves all claims to the fetched instances, and ends the tasks that have the old ones. The next task starts only
    /// when its host reports the new instances under their names, so no instance ever has two writers.
    fn switch(&mut self, entry: Entry, node: NodeId, order: &Order, snapshot: &Snapshot) {
        self.continue_histories(entry, order);
        let order = &Order { claimed: order.replaced(), ..order.clone() };
        let slot = &order.assigned.slot;
        let old_host = self
            .claims_of_instances(&order.claimed)
            .find_map(|it| Some(it.data.as_ref()?.host.clone()))
            .unwrap_or_default();
        let why = format!("its data was replaced by snapshot {}", snapshot.id);
        self.move_claims(entry, (&order.claimed, &order.assigned.volumes), node, &why);
        for (volume, old) in &order.claimed {
            let by = order.assigned.volumes.get(volume).copied().filter(|_| self.level >= migration::GUARDS_RESTORES);
            self.snapshots.note_replaced(*old, Replaced { volume: volume.clone(), of: slot.clone(), at: entry.at, by });
        }
        let restored =
            Restored { snapshot: snapshot.clone(), host: self.hostname(node), old_host, old: order.claimed.clone() };
        let record = self.snapshots.slot(slot);
        record.restore.end(order.assigned.number, entry.at, None);
        (record.restored, record.failed_on) = (Some(restored), None);
    }

    /// Forgets what is known of slots and services that are gone, and notes whether the state has to be saved.
    pub(in crate::apply) fn settle_snapshots(&mut self, before: &State, entry: Entry, recorded: Option<&Command>) {
        if self.snapshots.setup.is_none() {
            return;
        }
        self.note_stops(before, entry);
        self.settle_histories(before);
        let claims = before.claims.diff(&self.claims).flat_map(|row| sides(&row)).flatten();
        let mut slots = BTreeSet::from_iter(claims.map(|claim| claim.of.clone()));
        if !slots.is_empty()
            || recorded
                .is_some_and(|command| !matches!(command, Command::Note { .. } | Command::ChangeSnapshots { .. }))
            || before.uploads.diff(&self.uploads).next().is_some()
            || before.domains.diff(&self.domains).next().is_some()
        {
            self.snapshots.changed = entry.index;
        }
        slots.retain(|slot| self.claims_of_slot(slot.clone()).next().is_none());
        let services = before.services.diff(&self.services).filter_map(|row| sides(&row)[0]);
        let removed = services.filter(|service| self.services.named(service.spec.name.as_str()).is_none());
        for name in Vec::from_iter(removed.map(|service| service.spec.name.clone())) {
            slots.extend(self.snapshots.slots.keys().filter(|slot| slot.service == name).cloned());
            self.snapshots.repositories.remove(&RepositoryName::Service(name));
        }
        for slot in slots {
            if let Some(key) = self.snapshots.slots.remove(&slot).and_then(|record| record.order) {
                self.snapshots.orders.remove(&key);
            }
        }
    }

    /// Ends all work on snapshots in a cluster that is restored from a backup, and lets it only read the repositories.
    pub(in crate::apply) fn stop_snapshots(&mut self) {
        let Some(setup) = &mut self.snapshots.setup else { return };
        let setup = Arc::make_mut(setup);
        (setup.is_read_only, setup.lost_below, setup.is_loss_confirmed) = (true, None, false);
        setup.is_taken_over = false;
        self.snapshots.orders.clear();
        for (slot, old) in self.snapshots.slots.clone() {
            self.snapshots.slots.insert(
                slot,
                SlotSnapshots { newest: old.newest.clone(), saved: old.saved.clone(), ..SlotSnapshots::default() }
                    .into(),
            );
        }
        for name in Vec::from_iter(self.snapshots.repositories.keys().cloned()) {
            let repository = self.snapshots.repository(&name);
            (repository.is_pruning, repository.check_requested) = (false, LogIndex(0));
            repository.attempts.retain(|step, attempt| *step == Upkeep::Check || attempt.error.is_none());
        }
    }

    /// Restores that have failed before are tried again at once.
    fn confirm_loss(&mut self) {
        if let Some(setup) = self.snapshots.setup.as_mut().map(Arc::make_mut) {
            setup.is_loss_confirmed = setup.lost_below.is_some();
        }
        for slot in self.slots_lost_with_cluster() {
            self.snapshots.slot(&slot).restore = Default::default();
        }
    }

    /// Lets a cluster that has just been restored fetch its volumes from this location. `founder` is its first node.
    pub fn recover_from(&mut self, access: Access, founder: NodeId) {
        if let Some(setup) = self.snapshots.setup.as_mut().map(Arc::make_mut) {
            (setup.access, setup.lost_below) = (access, Some(founder));
        }
    }
}

/// The id of the instance that replaces `old`. `apply` has no randomness, and `old` is random.
fn next_instance(entry: Entry, old: VolumeInstanceId) -> VolumeInstanceId {
    let digest = Sha256::digest([old.0, entry.index.0, entry.at.0].map(u64::to_be_bytes).as_flattened());
    VolumeInstanceId(digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)))
}

impl Snapshots {
    fn slot(&mut self, slot: &SlotName) -> &mut SlotSnapshots {
        Arc::make_mut(self.slots.entry(slot.clone()).or_default())
    }

    fn repository(&mut self, name: &RepositoryName) -> &mut Repository {
        Arc::make_mut(self.repositories.entry(name.clone()).or_default())
    }

    fn open(&mut self, node: NodeId, order: Order) {
        let key = (node, order.assigned.number);
        self.slot(&order.assigned.slot).order = Some(key);
        self.orders.insert(key, order.into());
    }

    fn close(&mut self, key: (NodeId, LogIndex)) -> Option<Arc<Order>> {
        let order = self.orders.remove(&key)?;
        self.slot(&order.assigned.slot).order = None;
        Some(order)
    }

    fn note_failure(&mut self, entry: Entry, node: NodeId, order: &Order, why: &str) {
        let record = self.slot(&order.assigned.slot);
        let attempt = if order.assigned.is_fetch() { &mut record.restore } else { &mut record.take };
        attempt.end(order.assigned.number, entry.at, Some(why.to_owned()));
        record.failed_on = order.assigned.is_fetch().then_some(node).or(record.failed_on);
    }

    fn note_taken(&mut self, entry: Entry, order: &Order, snapshot: &Snapshot) {
        let record = self.slot(&order.assigned.slot);
        record.take.end(order.assigned.number, entry.at, None);
        let earlier = std::mem::replace(&mut record.saved, history::saved_by(order));
        let has_other_data = earlier.map(|it| it.histories).as_ref() != record.saved.as_ref().map(|it| &it.histories);
        if record.newest.replace((snapshot.clone(), order.since)).is_none() || has_other_data {
            self.repository(&RepositoryName::Service(order.assigned.slot.service.clone())).check_requested =
                entry.index;
            self.changed = entry.index;
        }
        if matches!(order.cause, Cause::Request(_)) {
            self.awaited = entry.index;
        }
    }

    pub(super) fn note_replaced(&mut self, instance: VolumeInstanceId, replaced: Replaced) {
        if self.replaced.len() >= Self::REPLACED_MAX
            && let Some(oldest) = self.replaced.iter().min_by_key(|(_, it)| it.at).map(|(id, _)| *id)
        {
            self.replaced.remove(&oldest);
        }
        self.replaced.insert(instance, replaced);
    }
}
