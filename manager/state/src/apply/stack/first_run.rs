//! What the logs of 0.4 record about the first run of a stack's job. No later entry names a job for it.

use shoal_common::service::{Mount, MountSource};

use crate::{
    apply::Entry,
    command::{StackNetwork, StackService, StackSpec},
    state::{Service, State},
};

impl State {
    /// Sets [`Service::retried_since`] for the jobs of a stack that has just been deployed for the first time. `depends_on` need not
    /// name the database, so no service of the stack may have data, and no job a network on which another stack's could be.
    pub(in crate::apply) fn retry_first_runs(&mut self, entry: Entry, stack: &StackSpec) {
        let deployed = |own: &StackService| self.services.named(own.spec.name.as_str());
        let is_empty =
            |own: &StackService| deployed(own).is_some_and(|it| it.version == entry.index && !self.may_find_data(it));
        if stack.retried.is_empty() || !stack.services.iter().all(is_empty) {
            return;
        }
        let is_inside = |own: &&StackService| own.networks.iter().all(|(it, _)| matches!(it, StackNetwork::Own(_)));
        let jobs = stack
            .services
            .iter()
            .filter(|own| stack.retried.contains(&own.spec.name))
            .filter(is_inside)
            .filter_map(deployed);
        let jobs = jobs.filter(|it| it.spec.job.is_some() && !it.is_scheduled() && !it.awaits.is_empty());
        for id in Vec::from_iter(jobs.map(|job| job.id)) {
            self.services.get_mut(&id).into_iter().for_each(|job| job.retried_since = Some(entry.at));
        }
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
