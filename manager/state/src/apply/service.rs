//! Services: what users want to run.

mod logs;
mod one_off;
mod preparation;
mod release;
mod report;
mod restart;
mod sidecar;
mod silence;
mod start;
mod task;
mod update;
pub(super) mod version;

use shoal_common::{
    Invalid, Level, LogIndex, NetworkId, ServiceId, TaskId, Timestamp,
    service::{Mode, ServiceSpec},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Entry, not_found};
use crate::{
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Earlier, Run, Service, State, Task, lease_of},
};
use version::keep_former;

impl State {
    /// `replaced` are the removed services whose place it takes.
    pub(super) fn create_service(
        &mut self,
        entry: Entry,
        spec: &ServiceSpec,
        replaced: &BTreeSet<ServiceId>,
    ) -> Outcome {
        let spec = self.with_versions(spec)?;
        let spec = &*spec;
        self.check_service(spec)?;
        if self.services.named(spec.name.as_str()).is_some() {
            return Err(Rejection::NameTaken {
                kind: "service".to_owned(),
                name: spec.name.clone(),
                holder: "another service".to_owned(),
            });
        }
        let id = ServiceId(self.next_id());
        let mut service = Service {
            id,
            spec: spec.clone(),
            version: entry.index,
            spec_version: entry.index,
            previous: None,
            earlier: Vec::new(),
            vips: BTreeMap::new(),
            ingress: Vec::new(),
            created: entry.at,
            updated: entry.at,
            update: None,
            awaits: BTreeMap::new(),
            rebalances_after: None,
            ended_unhealthy: None,
            last_run: None,
            former: BTreeMap::new(),
            completed: None,
            discards_unnamed: false,
            blocks_link_local: false,
            on_network: Default::default(),
            owner: None,
            replaces: &self.stopping_databases(spec) | replaced,
            renamed_from: BTreeSet::new(),
            pending_routes: None,
            retried_since: None,
        };
        service.ingress = self.ingress_ports(&service)?;
        self.settle_service(&mut service, &BTreeSet::new())?;
        self.require_fixed(&service, None)?;
        self.borrow_claims(spec);
        self.services.insert(id, service);
        Ok(Reply::Service(id, entry.index))
    }

    pub(super) fn update_service(
        &mut self,
        entry: Entry,
        id: ServiceId,
        version: LogIndex,
        spec: &ServiceSpec,
        rollback: bool,
    ) -> Outcome {
        let mut service = self.services.get(&id).cloned().ok_or_else(|| not_found("service", id))?;
        let old = service.spec.clone();
        if service.version != version {
            return Err(Rejection::VersionConflict { service: old.name, given: version, current: service.version });
        }
        if old.one_off_of().is_some() {
            return Err(
                Invalid::because("service", old.name, "it is a one-off command, which a change would repeat").into()
            );
        }
        if old.name != spec.name {
            return Err(
                Invalid::new("name", &spec.name, format!("{}, because a service keeps its name", old.name)).into()
            );
        }
        if std::mem::discriminant(&old.mode) != std::mem::discriminant(&spec.mode) {
            return Err(
                Invalid::new("mode", format!("{:?}", spec.mode), "the mode that the service was created with").into()
            );
        }
        if old.job.is_some() != spec.job.is_some() {
            let given = if spec.job.is_some() { "a job" } else { "no job" };
            return Err(Invalid::new("mode", given, "the mode that the service was created with").into());
        }
        if rollback {
            self.restore_files(spec);
        }
        let guarded = rollback.then(|| self.with_guards(spec));
        let spec = self.with_versions(guarded.as_ref().unwrap_or(spec))?;
        let spec = &*spec;
        self.check_service(spec)?;
        if rollback && old.routes != spec.routes {
            self.check_routes(self, id, spec)?;
        }
        let before = service.clone();
        self.remember_rollback(&before);
        self.remember_completion(&before);
        let renumbers = self.renumbers_task(&before, spec);
        if old.needs_new_tasks(spec) || renumbers {
            let live = self.version_of_live_tasks(&before, spec).filter(|_| !renumbers);
            service.spec_version = live.unwrap_or(entry.index);
            service.retried_since = None;
            // Nothing is left to wait for: tasks of this version already run, or the user wants new ones at once.
            if live.is_some() || old.forced != spec.forced {
                service.awaits.clear();
            }
            if self.level >= migration::KEEPS_VERSIONS {
                keep_former(&before, &mut service);
            }
        }
        if self.level < migration::HAS_GUESTS {
            service.previous = Some(Box::new(old));
        } else {
            service.earlier = service.versions();
            service.previous = None;
            if old.is_other_version(spec) {
                let (version, spec_version) = (before.version, before.spec_version);
                let (has_failed, has_completed) = (self.has_failed(&before), self.has_completed(&before, spec_version));
                let earlier = Earlier { spec: old, version, until: entry.at, spec_version, has_failed, has_completed };
                service.earlier.insert(0, Arc::new(earlier));
                service.earlier.truncate(Earlier::KEPT);
            }
        }
        if before.spec.forced != spec.forced {
            service.last_run = Some(Run { due: entry.at, spec_version: service.spec_version, is_over: false });
        }
        service.version = entry.index;
        service.updated = entry.at;
        service.spec = spec.clone();
        service.update = self.begun_update(entry, &before, &service, rollback);
        if service.update != before.update {
            self.forget_preparations(id);
        }
        // The choice of ports visits every task and host. A task that wants one of them in host mode waits, so they stay free.
        if before.spec.publish != spec.publish || self.level < migration::KEEPS_PORTS {
            service.ingress = self.ingress_ports(&service)?;
        }
        self.make_way_for_fixed(&mut service, &before.spec);
        self.settle_service(&mut service, &before.networks())?;
        self.require_fixed(&service, Some(&before.spec))?;
        let has_new_version = service.spec_version != before.spec_version;
        self.services.insert(id, service);
        if rollback && has_new_version && before.spec.forced == spec.forced {
            self.keep_completion(id, false);
        }
        if lease_of(&before.spec) != lease_of(spec) {
            self.settle_leases(id);
        }
        if self.resumes(&before.spec) != self.resumes(spec)
            || self.restart_in_place(&before.spec) != self.restart_in_place(spec)
        {
            self.settle_resumes(id);
        }
        if self.level >= Level::V0_5
            && (before.spec.labels != spec.labels
                || before.spec.has_interchangeable_replicas() != spec.has_interchangeable_replicas())
        {
            self.settle_unnamed(id);
        }
        self.renew_live_files(id);
        self.collect_files();
        Ok(Reply::Service(id, entry.index))
    }

    pub(super) fn remove_service(&mut self, entry: Entry, id: ServiceId) -> Outcome {
        let service = self.services.remove(&id).ok_or_else(|| not_found("service", id))?;
        self.remember_completion(&service);
        for (network, vip) in &service.vips {
            self.release_vip(*network, &service.spec.name, *vip);
        }
        for network in service.networks() {
            self.services_by_network.remove(&(network, id));
            self.end_reservations(network, &service);
        }
        self.publishing.remove(&id);
        self.return_claims(&service.spec);
        self.trim_claims(&service.spec.name);
        self.note_last_data(&service.spec);
        self.forget_failures(id);
        self.forget_preparations(id);
        self.forget_proofs(id);
        let tasks: Vec<TaskId> = self.tasks_of_service(id).map(|t| t.id).collect();
        for task in tasks {
            self.shut_down(entry, task, "its service was removed");
        }
        if self.level >= migration::KEEPS_VERSIONS && self.tasks_of_service(id).any(Task::is_stopping) {
            self.removed.insert(
                id,
                Arc::new(Service { vips: BTreeMap::new(), earlier: Vec::new(), ..Arc::unwrap_or_clone(service) }),
            );
        }
        self.collect_files();
        Ok(Reply::Done)
    }

    /// Starts a new run of a job, in which all of its tasks run again.
    pub(super) fn run_job(&mut self, entry: Entry, id: ServiceId, due: Timestamp) -> Outcome {
        let service = self.services.get_mut(&id).ok_or_else(|| not_found("service", id))?;
        service.spec_version = entry.index;
        service.last_run = Some(Run { due, spec_version: entry.index, is_over: false });
        Ok(Reply::Done)
    }

    pub(super) fn rebalance_services(&mut self, services: &[ServiceId]) -> Outcome {
        for id in services {
            let last = TaskId(self.last_id);
            let service = self.services.get_mut(id).ok_or_else(|| not_found("service", *id))?;
            service.rebalances_after = Some(last);
        }
        Ok(Reply::Done)
    }

    /// Starts a rebalance of the services that ask for one whenever a host becomes available.
    pub(super) fn spread_again(&mut self) {
        let last = TaskId(self.last_id);
        let those =
            self.services.values().filter(|service| service.spec.placement.rebalances).map(|service| service.id);
        for id in those.collect::<Vec<_>>() {
            if let Some(service) = self.services.get_mut(&id) {
                service.rebalances_after = Some(last);
            }
        }
    }

    fn require_fixed(&self, service: &Service, before: Option<&ServiceSpec>) -> Result<(), Rejection> {
        if self.level >= Level::V0_5 { self.check_fixed(service, before) } else { Ok(()) }
    }

    /// Updates VIPs, former ports and indexes to match a service's versions. Addresses are kept where possible. `before` are
    /// the networks that the service was on.
    fn settle_service(&mut self, service: &mut Service, before: &BTreeSet<NetworkId>) -> Result<(), Rejection> {
        self.take_former_ports(service);
        let had_vips = BTreeSet::from_iter(service.vips.keys().copied());
        self.release_unused(service, before);
        let networks: Vec<NetworkId> = service.specs().flat_map(|spec| &spec.networks).map(|it| it.network).collect();
        for network in networks {
            self.services_by_network.insert((network, service.id));
            if self.wants_vip(service, network) && self.awaits_vip(service, network) {
                continue;
            }
            if self.wants_vip(service, network) && !service.vips.contains_key(&network) {
                let vip = self.take_vip(network, service)?;
                service.vips.insert(network, vip);
            } else if !before.contains(&network) || had_vips.contains(&network) {
                self.reserve_fixed(network, service, service.updated);
            }
        }
        Ok(())
    }

    /// Gives up the ports, and those of the networks `before`, that no version of the service has any more.
    pub(super) fn release_unused(&mut self, service: &mut Service, before: &BTreeSet<NetworkId>) {
        self.note_publishing(service);
        for network in before.difference(&service.networks()) {
            self.services_by_network.remove(&(*network, service.id));
            self.end_reservations(*network, service);
        }
        for (network, vip) in std::mem::take(&mut service.vips) {
            if self.wants_vip(service, network) {
                service.vips.insert(network, vip);
            } else {
                self.release_vip(network, &service.spec.name, vip);
            }
        }
    }

    fn check_service(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        if let Mode::Replicated { replicas } = spec.mode
            && replicas > Mode::MAX_REPLICAS
        {
            let expected = format!("a number from 0 to {}", Mode::MAX_REPLICAS);
            return Err(Invalid::new("replicas", replicas, expected).into());
        }
        if spec.container.image.is_empty() {
            return Err(Invalid::new("image", "", "the name of an image").into());
        }
        self.check_networks(spec)?;
        self.check_route_targets(spec)?;
        self.check_publish(spec)
    }
}
