//! The first run of a stack's job, such as a migration, may come before its new database is ready.

use shoal_common::{
    Name,
    service::{Mount, MountSource},
};
use std::collections::BTreeSet;

use crate::{
    apply::Entry,
    command::StackSpec,
    state::{Service, State},
};

impl State {
    /// Sets [`Service::retried_since`] for a job of a stack that has just been deployed for the first time.
    pub(in crate::apply) fn retry_first_run(&mut self, entry: Entry, stack: &StackSpec, name: &Name) {
        let is_listed = stack.services.iter().any(|it| it.spec.name == *name);
        let job = self.services.named(name.as_str()).filter(|it| is_listed && it.spec.job.is_some());
        let Some(job) = job.filter(|it| !it.is_scheduled() && !it.awaits.is_empty()) else { return };
        let (id, mut open, mut seen) = (job.id, vec![job], BTreeSet::new());
        while let Some(service) = open.pop() {
            if service.spec_version != entry.index || self.may_find_data(service) {
                return;
            }
            open.extend(service.awaits.keys().filter(|id| seen.insert(**id)).filter_map(|id| self.services.get(id)));
        }
        self.services.get_mut(&id).into_iter().for_each(|job| job.retried_since = Some(entry.at));
    }

    /// Whether a new service may start on earlier data. Hosts have not checked its directories yet, so each of them counts.
    fn may_find_data(&self, service: &Service) -> bool {
        let may_exist = |mount: &Mount| match &mount.source {
            _ if mount.volume.backing.is_some() => true,
            MountSource::Volume(name) => self.volumes.values().any(|has| has.contains_key(name)),
            MountSource::Template(_) => true,
            MountSource::Bind(_) => mount.directory().is_some(),
            MountSource::Anonymous(_) | MountSource::Sent(_) | MountSource::Tmpfs => false,
        };
        self.claims_of_service(&service.spec.name).any(|claim| claim.data.is_some())
            || service.spec.mounts().any(|mount| !mount.read_only && may_exist(mount))
    }
}
