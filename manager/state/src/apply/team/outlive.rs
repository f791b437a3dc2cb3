//! Records the owners of what outlives a service: its name, its claimed and replaced volumes, and its uploads. Without a
//! record they would go by their names, and a name can pass to another team.
//!
//! The records follow from what an entry has changed, so no command can forget them.

use imbl::ordmap::DiffItem;
use shoal_common::{
    Name, Reference, ServiceId, data::VolumeInstanceId, service::VolumeName, snapshot::replaced_name, user::Right,
};
use std::{collections::BTreeSet, sync::Arc};

use super::owner::claimed_volume;
use crate::{
    apply::Entry,
    migration,
    reply::Rejection,
    rights::{Object, of_stack},
    state::{Claim, FormerService, Service, Shared, State, Task, Upload, UploadOwner},
    table::{key_of, sides},
};

/// How many removed services keep their owner, apart from those that still have claims or tasks. The newest stay.
const FORMER_SERVICES_MAX: usize = 1024;
/// How many uploads keep their owner after the managers have forgotten them. The newest stay.
const FORGOTTEN_UPLOADS_MAX: usize = 4096;

impl State {
    /// Refuses a new service that would get the claims of a removed one, if one of its users had no right to those.
    pub(in crate::apply) fn check_reused_names(&self, before: &State) -> Result<(), Rejection> {
        for row in before.services.diff(&self.services) {
            let [None, Some(new)] = sides(&row) else { continue };
            let name = &new.spec.name;
            let Some((former, _)) = self.former_services_of(name).next() else { continue };
            // A renamed service has brought its own claims under this name by now.
            let claimed = before.claims_of_service(name).find(|claim| claim.data.is_some());
            let holder = match claimed {
                Some(Claim { of, .. }) => format!(
                    "the claim of another team's removed service on its data ('shoal volume abandon {of}' ends it)"
                ),
                // Such a task may still claim its volumes.
                None if self.tasks_of_service(former).any(Task::is_stopping) => {
                    "a task of another team's removed service, which has not ended yet".to_owned()
                }
                None => continue,
            };
            if self.has_user_without(new.into(), Right::Deploy, Object::Service(former, name.as_str())) {
                return Err(Rejection::NameTaken { kind: "service".to_owned(), name: name.clone(), holder });
            }
        }
        Ok(())
    }

    /// Brings the records up to date after an entry.
    pub(in crate::apply) fn keep_owners(&mut self, before: &State, entry: Entry) {
        if self.level < migration::KEEPS_OWNERS {
            return;
        }
        if before.level < migration::KEEPS_OWNERS {
            return self.adopt_what_outlives(entry);
        }
        let has_other_inputs = before.services.diff(&self.services).next().is_some()
            || before.users.diff(&self.users).next().is_some()
            || before.stacks.diff(&self.stacks).next().is_some()
            || before.claims.diff(&self.claims).next().is_some()
            || before.snapshots.replaced.diff(&self.snapshots.replaced).next().is_some();
        if has_other_inputs {
            self.follow_owned(before, entry);
        }
        self.note_forgotten_uploads(before, entry);
    }

    /// It clones the state, so [`Self::keep_owners`] names each table that it compares.
    fn follow_owned(&mut self, before: &State, entry: Entry) {
        let after = self.clone();
        for row in before.services.diff(&after.services) {
            match sides(&row) {
                [Some(old), None] => self.note_removed(before, old, entry),
                [old, Some(new)] if old.is_none_or(|old| old.spec != new.spec) => self.own_used_uploads(new),
                [_, _] => {}
            }
        }
        let moved = after.with_other_owner(before).into_iter();
        let of_moved = moved.flat_map(|id| after.claims_of_service(&after.services[&id].spec.name));
        let changed = before.claims.diff(&after.claims).filter_map(|row| sides(&row)[1]);
        of_moved.chain(changed).for_each(|claim| self.own_data(claim));
        for row in before.snapshots.replaced.diff(&after.snapshots.replaced) {
            match sides(&row) {
                [_, Some(new)] => self.own_replaced(before, &new.volume, *key_of(&row)),
                [Some(old), None] => self.disown_replaced(&old.volume, *key_of(&row)),
                [None, None] => {}
            }
        }
        for row in before.stacks.diff(&after.stacks) {
            if let DiffItem::Remove(stack, _) = row {
                after.uploads.keys().for_each(|key| self.own_upload(before, key, stack));
            }
        }
    }

    /// Gives all that exists its record, when the cluster reaches level 7. What is left of earlier services keeps the
    /// owner that its name gives it now.
    fn adopt_what_outlives(&mut self, entry: Entry) {
        let old = self.clone();
        let claiming: BTreeSet<&Name> = old.claims.values().map(|claim| &claim.of.service).collect();
        for name in claiming.into_iter().filter(|name| old.services.named(name.as_str()).is_none()) {
            let stacks = old.names_of_stacks(Object::Named(name.as_str()));
            let former = FormerService { stacks, created: entry.at, removed: entry.at, snapshots: None };
            self.former_services.insert((name.clone(), ServiceId(0)), Arc::new(former));
        }
        old.services.values().for_each(|service| self.own_used_uploads(service));
        old.claims.values().for_each(|claim| self.own_data(claim));
        old.snapshots.replaced.iter().for_each(|(instance, it)| self.own_replaced(&old, &it.volume, *instance));
        self.adopt_names();
    }

    fn note_removed(&mut self, before: &State, service: &Service, entry: Entry) {
        let stacks = before.names_of_stacks(service.into());
        let policy = &service.spec.snapshots;
        let had_some = policy.interval().is_some() || before.snapshots.repository_of(&service.spec.name).is_some();
        let snapshots = had_some.then(|| policy.clone());
        let former = FormerService { stacks, created: service.created, removed: entry.at, snapshots };
        self.former_services.insert((service.spec.name.clone(), service.id), Arc::new(former));
        if self.former_services.len() <= FORMER_SERVICES_MAX {
            return;
        }
        let is_needed = |(name, id): &(Name, ServiceId)| {
            let is_last = || self.former_services_of(name).next().is_some_and(|(last, _)| last == *id);
            self.tasks_of_service(*id).next().is_some() || (self.claims_of_service(name).next().is_some() && is_last())
        };
        let spare = self.former_services.iter().filter(|(key, _)| !is_needed(key));
        let spare: BTreeSet<_> = spare.map(|(key, former)| (former.removed, key.clone())).collect();
        for (_, key) in spare.into_iter().rev().skip(FORMER_SERVICES_MAX) {
            self.former_services.remove(&key);
        }
    }

    /// The stack that has created the service.
    fn creator(&self, service: &Service) -> Option<Name> {
        self.stacks.iter().find(|(_, stack)| stack.services.contains(&service.id)).map(|(name, _)| name.clone())
    }

    /// A volume without a name belongs to its slot's service. A volume with a name keeps the owner that it has, because a
    /// service may only be using it.
    fn own_data(&mut self, claim: &Claim) {
        let Some(name) = claimed_volume(claim) else { return };
        let (key, service) = (Shared::Volume(name.clone()), claim.of.service.as_str());
        if claim.is_unnamed() {
            let stacks = self.names_of_stacks(self.object_of_service(service));
            self.owners.insert(key, stacks.into_iter().collect());
        } else if !self.owners.contains_key(&key) {
            let stacks = self.names_of_stacks(Object::Volume(name.as_str()));
            let creator = self.services.named(service).and_then(|service| self.creator(service));
            if creator.is_some_and(|creator| stacks.first() == Some(&creator)) {
                self.owners.insert(key, stacks.into_iter().collect());
            }
        }
    }

    /// The record exists before the host renames the volume, so that the old data is never without its owner.
    fn own_replaced(&mut self, before: &State, volume: &VolumeName, instance: VolumeInstanceId) {
        let stacks = before.names_of_stacks(Object::Volume(volume.as_str()));
        let key = Shared::Volume(replaced_name(volume, instance));
        self.owners.entry(key).or_insert_with(|| stacks.into_iter().collect());
    }

    fn disown_replaced(&mut self, volume: &VolumeName, instance: VolumeInstanceId) {
        let name = replaced_name(volume, instance);
        if !self.has_volume(&name) {
            self.owners.remove(&Shared::Volume(name));
        }
    }

    /// Whether a host that joins again may have a replaced volume of this name.
    pub(in crate::apply) fn may_return_as_replaced(&self, name: &VolumeName) -> bool {
        let digits = name.as_str().rsplit('-').next().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let instance = digits.map(VolumeInstanceId).filter(|_| self.level >= migration::KEEPS_OWNERS);
        instance.is_some_and(|it| {
            self.snapshots.replaced.get(&it).is_some_and(|old| replaced_name(&old.volume, it) == *name)
        })
    }

    /// An upload is not recorded when it is added, because its stack may be created only afterwards.
    fn own_used_uploads(&mut self, service: &Service) {
        let Some(stack) = self.creator(service) else { return };
        let known = self.clone();
        for (key, _) in service.spec.images().filter_map(|image| known.find_upload(&image.parse().ok()?)) {
            self.own_upload(&known, key, &stack);
        }
    }

    /// Records the upload for the stack, if its name gives it to that stack in `known`.
    fn own_upload(&mut self, known: &State, key: &Reference, stack: &Name) {
        let is_its = of_stack(key).is_some_and(|upload| known.stacks_of(upload).first() == Some(&stack.as_str()));
        if let Some(upload) = self.uploads.get(key).filter(|_| is_its && !self.upload_owners.contains_key(key)) {
            let owner = UploadOwner { stacks: vec![stack.clone()], ids: upload.ids().collect(), forgotten: None };
            self.upload_owners.insert(key.clone(), Arc::new(owner));
        }
    }

    fn note_forgotten_uploads(&mut self, before: &State, entry: Entry) {
        let mut has_more = false;
        for row in before.uploads.diff(&self.uploads.clone()) {
            match row {
                // Whoever uploads an image again has all of its content.
                DiffItem::Add(key, _) => drop(self.upload_owners.remove(key)),
                DiffItem::Remove(key, upload) => {
                    let Some(object) = of_stack(key) else { continue };
                    let (stacks, ids) = (before.names_of_stacks(object), Upload::ids(upload).collect());
                    self.upload_owners
                        .insert(key.clone(), UploadOwner { stacks, ids, forgotten: Some(entry.at) }.into());
                    has_more = true;
                }
                DiffItem::Update { .. } => {}
            }
        }
        if has_more {
            let forgotten = self.upload_owners.iter().filter_map(|(key, it)| Some((it.forgotten?, key.clone())));
            for (_, key) in BTreeSet::from_iter(forgotten).into_iter().rev().skip(FORGOTTEN_UPLOADS_MAX) {
                self.upload_owners.remove(&key);
            }
        }
    }
}
