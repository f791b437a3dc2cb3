//! What a service of a stack inherits: from its earlier version, or from the service that it was before a rename.

use shoal_common::{
    Name, ServiceId,
    data::SlotName,
    service::{ServiceSpec, SnapshotPolicy},
    unnamed::TaskPath,
};
use std::collections::BTreeSet;

use crate::{
    apply::Entry,
    command::StackSpec,
    reply::Rejection,
    state::{
        Claim, Service, Stack, State, Task,
        takeover::{names_service, path_after_rename},
    },
};

/// What a new service gets from the pruned services that made way for it.
#[derive(Debug)]
pub(in crate::apply) struct Inheritance {
    pub(in crate::apply) heir: Name,
    /// The service under its earlier name, if that is clear.
    pub(in crate::apply) renamed: Option<Service>,
    pub replaces: BTreeSet<ServiceId>,
}

impl State {
    /// Removes those of the `pruned` services at once that a new service of the spec replaces, and hands their claims over.
    /// The others serve on until the new ones run.
    pub(in crate::apply) fn make_way(
        &mut self,
        entry: Entry,
        spec: &StackSpec,
        pruned: &Stack,
    ) -> Result<Vec<Inheritance>, Rejection> {
        let was = self.clone();
        let wanted = || spec.services.iter().map(|service| &service.spec);
        let new = spec.services.iter().filter(|it| was.services.named(it.spec.name.as_str()).is_none());
        // A network that does not exist is refused later, when the service is deployed.
        let new = Vec::from_iter(new.map(|it| was.attached(it).unwrap_or_else(|_| it.spec.clone())));
        let new = Vec::from_iter(&new);
        let pruned = pruned.services.iter().filter_map(|id| was.services.get(id));
        let pruned = Vec::from_iter(pruned.filter(|old| wanted().all(|spec| spec.name != old.spec.name)));
        let takeovers = was.takeovers(&new, &pruned);
        let mut all = Vec::new();
        for new in new {
            let own = || takeovers.iter().filter(|it| it.new.name == new.name);
            // After two renames in a row, tasks of the first name may still be stopping.
            let earlier = own().flat_map(|it| &it.old.replaces).copied();
            let earlier = earlier.filter(|id| was.tasks_of_service(*id).any(Task::is_stopping));
            let replaces = earlier.chain(own().map(|it| it.old.id)).collect();
            let renamed = own().find(|it| it.is_rename).map(|it| it.old.clone());
            renamed.iter().for_each(|old| self.hand_claims_over(&old.spec, new));
            own().for_each(|it| self.copy_claims(was.claims_of_service(&it.old.spec.name), new));
            all.push(Inheritance { heir: new.name.clone(), renamed, replaces });
        }
        for id in BTreeSet::from_iter(takeovers.iter().map(|it| it.old.id)) {
            self.remove_service(entry, id)?;
        }
        Ok(all)
    }

    /// Each slot gets the claims of the slot with its number. Those on what only the old service mounts stay with its name.
    fn hand_claims_over(&mut self, old: &ServiceSpec, new: &ServiceSpec) {
        let passes = |claim: &&Claim| claim.is_unnamed() || is_mounted_by(claim, new);
        for mut claim in Vec::from_iter(self.claims_of_service(&old.name).filter(passes).cloned()) {
            if let Some(at) = TaskPath::of_source(&claim.source) {
                let Some(at) = path_after_rename(&at, old, new) else { continue };
                claim.source = at.source();
            }
            if let Some(database) = &mut claim.database
                && let Some(at) = path_after_rename(&database.at, old, new)
            {
                database.at = at;
            }
            claim.of.service = new.name.clone();
            // An earlier service of the new name may have left a claim. Its volume stays on its host.
            let earlier = self.claims_of_slot(claim.of.clone()).find(|it| it.source == claim.source).map(|it| it.id);
            if let Some(id) = earlier {
                self.claims.remove(&id);
            }
            self.claims.insert(claim.id, claim);
        }
    }

    /// Also a service that is no clear successor must find the volumes and directories that it names.
    fn copy_claims<'a>(&mut self, claims: impl Iterator<Item = &'a Claim>, new: &ServiceSpec) {
        for claim in claims.filter(|claim| claim.data.is_some() && is_mounted_by(claim, new)) {
            let of = SlotName { service: new.name.clone(), slot: claim.of.slot };
            if self.claim_for(&of, &claim.source).is_none() {
                self.set_claim(&of, &claim.source, claim.data.clone());
            }
        }
    }

    /// Completes a takeover, once the new service has been created.
    pub(in crate::apply) fn inherit(&mut self, id: ServiceId, from: &Inheritance) -> Result<(), Rejection> {
        let mut service = self.services[&id].clone();
        if let Some(old) = &from.renamed {
            service.renamed_from = old.renamed_from.intersection(&from.replaces).copied().chain([old.id]).collect();
            (service.discards_unnamed, service.on_network) = (old.discards_unnamed, old.on_network.clone());
            // Ports that the managers have chosen stay the same, as they do in an update.
            service.ingress.clone_from(&old.ingress);
            service.ingress = self.ingress_ports(&service)?;
        }
        self.services.insert(id, service);
        Ok(())
    }
}

/// Whether the spec names the claimed data, also as that of a service with another name.
fn is_mounted_by(claim: &Claim, spec: &ServiceSpec) -> bool {
    !claim.is_unnamed() && claim.counts_for(spec) && !names_service(&claim.source)
}

/// The policy of snapshots that a service has after a deploy. A rollback keeps the `present` one, and so does a file
/// that says nothing of snapshots.
pub(in crate::apply) fn snapshot_policy(
    wanted: &ServiceSpec,
    present: &ServiceSpec,
    is_rollback: bool,
) -> SnapshotPolicy {
    if !is_rollback && !wanted.snapshots.is_unset() {
        return wanted.snapshots.clone();
    }
    // A restore without a user was allowed for the present mounts. Snapshots may leave a new one out.
    let mut written = wanted.mounts().filter(|mount| mount.directory().is_some() || mount.volume.backing.is_some());
    let fits = written.all(|mount| present.mounts().any(|had| had == mount));
    SnapshotPolicy { recover_after: present.snapshots.recover_after.filter(|_| fits), ..present.snapshots.clone() }
}
