//! The versions of a service that its slots have.
//!
//! A slot keeps its *last good version* until an update proves another one in it. So a service may have tasks of
//! several versions, and each of them needs its spec, ports, networks, rules, files and data.

use shoal_common::{
    LogIndex, NetworkId,
    policy::Allowed,
    service::{IngressPort, NetworkAttachment, ServiceSpec, UpdatePolicy, UpdateState},
    task::Slot,
};
use std::collections::BTreeSet;

use super::{Service, State, UpdateStatus};

impl Service {
    /// The spec for a new task of this version. Before level 6, a replaced version is only found while the new one
    /// waits for other services or for its schedule.
    pub fn spec_at(&self, version: LogIndex) -> Option<&ServiceSpec> {
        if version == self.spec_version {
            return Some(&self.spec);
        }
        let mut earlier = self.earlier.iter().filter(|_| !self.awaits.is_empty() || self.waits_for_its_time());
        let former = self.former.get(&version).map(|former| &former.spec);
        former.or_else(|| earlier.find(|earlier| earlier.spec_version == version).map(|earlier| &earlier.spec))
    }

    /// The present spec, and then those of the former versions, newest first.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        [&self.spec].into_iter().chain(self.former.values().rev().map(|former| &former.spec))
    }

    /// The spec to which a rollback leads, unless a user names another.
    pub fn rollback_spec(&self) -> Option<&ServiceSpec> {
        self.earlier.iter().find(|earlier| !earlier.has_failed).map(|earlier| &earlier.spec)
    }

    pub fn update_under_way(&self) -> Option<&UpdateStatus> {
        self.update.as_ref().filter(|update| update.state.is_under_way())
    }

    /// The last update, if it is under way or paused.
    pub fn unfinished_update(&self) -> Option<&UpdateStatus> {
        self.update.as_ref().filter(|update| update.state.is_under_way() || update.state.is_paused())
    }

    /// The policy by which tasks are replaced now, for whatever reason.
    pub fn policy(&self) -> UpdatePolicy {
        let rolls_back = self.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
        if rolls_back { self.spec.rollback } else { self.spec.update }
    }

    /// The networks of all versions.
    pub fn networks(&self) -> BTreeSet<NetworkId> {
        self.specs().flat_map(|spec| &spec.networks).map(|attachment| attachment.network).collect()
    }

    /// How the newest version that is on the network is attached to it.
    pub(crate) fn attachment(&self, network: NetworkId) -> Option<&NetworkAttachment> {
        self.specs().flat_map(|spec| &spec.networks).find(|attachment| attachment.network == network)
    }

    /// The ingress ports of all versions. A port that several have comes several times.
    pub fn all_ingress(&self) -> impl Iterator<Item = &IngressPort> {
        self.ingress.iter().chain(self.former.values().flat_map(|former| &former.ingress))
    }

    /// The policy rules of all versions.
    pub(crate) fn allowed(&self) -> Allowed {
        let all = || self.specs().map(|spec| &spec.allowed);
        Allowed {
            from: all().flat_map(|allowed| allowed.from.iter().cloned()).collect(),
            to: all().flat_map(|allowed| allowed.to.iter().cloned()).collect(),
        }
    }
}

impl State {
    /// The version that the slot has unless an update that is under way gives it another. A slot in which no version
    /// has ever worked has the newest one.
    pub fn good_version(&self, service: &Service, slot: Slot) -> LogIndex {
        let good = service
            .unfinished_update()
            .and_then(|update| self.proven.get(&(service.id, slot)).copied().or(update.good));
        good.filter(|good| service.former.contains_key(good)).unwrap_or(service.spec_version)
    }

    /// Whether the service's newest version has worked in this slot, as far as its update knows.
    pub fn has_proven(&self, service: &Service, slot: Slot) -> bool {
        let good = service.update.as_ref().and_then(|update| update.good);
        self.proven.get(&(service.id, slot)).copied().or(good) == Some(service.spec_version)
    }

    /// In how many slots the unfinished update has proven its version.
    pub fn proven_slots(&self, service: &Service) -> usize {
        self.proven.range(super::slots_of(service.id)).filter(|(_, version)| **version == service.spec_version).count()
    }

    /// The former versions that a live task has, or that a slot may return to.
    pub fn wanted_versions(&self, service: &Service) -> BTreeSet<LogIndex> {
        if service.former.is_empty() {
            return BTreeSet::new();
        }
        let live = self.tasks_of_service(service.id).filter(|task| task.is_live()).map(|task| task.spec_version);
        let proven = self.proven.range(super::slots_of(service.id)).map(|(_, version)| *version);
        let good = service.unfinished_update().and_then(|update| update.good);
        live.chain(proven).chain(good).filter(|version| service.former.contains_key(version)).collect()
    }
}
