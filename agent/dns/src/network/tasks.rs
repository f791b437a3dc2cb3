//! The tasks and containers behind the names of a network, for the views.

use shoal_common::{
    ServiceId, WorkloadId,
    assignment::{EndpointAssignment, ServiceAssignment},
};
use std::{collections::BTreeSet, net::IpAddr};

use super::{Network, Offer, OwnerId, Rank};

/// A task of a service, or a standalone container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Task<'z> {
    pub(crate) id: WorkloadId,
    pub(crate) endpoint: &'z EndpointAssignment,
    /// `None` for a standalone container.
    pub(crate) service: Option<&'z ServiceAssignment>,
}

impl<'z> Task<'z> {
    /// `web` and `1` of `web.1`; `None` for a standalone container.
    pub(crate) fn service_and_slot(&self) -> Option<(&'z str, &'z str)> {
        self.endpoint.service.and_then(|_| self.endpoint.task_name.split_once('.'))
    }
}

impl<'z> Offer<'z> {
    pub(crate) fn service(&self) -> Option<&'z ServiceAssignment> {
        self.network.services.get(&self.service).map(|service| &**service)
    }

    /// The service's tasks that serve.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = Task<'z>> + use<'z> {
        self.network.tasks_of(self.service)
    }
}

impl Network {
    pub(crate) fn task(&self, id: WorkloadId) -> Option<Task<'_>> {
        let endpoint = self.endpoints.get(&id)?;
        let service = endpoint.service.and_then(|service| self.services.get(&service)).map(|service| &**service);
        Some(Task { id, endpoint, service })
    }

    /// The task that has an address. `None` if the address is unused, or is a VIP.
    pub(crate) fn task_at(&self, ip: IpAddr) -> Option<Task<'_>> {
        let name = crate::labels::Labels::of(self.pointers.get(&ip)?);
        // Strip the network's name, with which the PTR record ends.
        let mut tasks = self.tasks_called(name.wire(0..name.count() - 1));
        tasks.find(|task| task.endpoint.endpoint.addresses().any(|own| own == ip))
    }

    /// The tasks that have this name as their own, not as their service's. Includes those that a service's name hides.
    pub(crate) fn tasks_called(&self, name: &[u8]) -> impl Iterator<Item = Task<'_>> {
        self.names.get(name).into_iter().flat_map(|owners| owners.iter()).filter_map(|owner| match owner.of {
            OwnerId::Endpoint(id) => self.task(id),
            OwnerId::Service(_) | OwnerId::Tasks(_) => None,
        })
    }

    /// The rank of the answer of [`Self::tasks_behind`].
    pub(crate) fn rank_of(&self, name: &[u8], asks: Option<WorkloadId>) -> Option<Rank> {
        self.owners(name, asks).map(|(rank, _)| rank)
    }

    /// The serving tasks that a name leads to: those of a service (VIP or dnsrr), or a standalone container.
    pub(crate) fn tasks_behind(&self, name: &[u8], asks: Option<WorkloadId>) -> impl Iterator<Item = Task<'_>> {
        self.owners(name, asks).into_iter().flat_map(|(_, owners)| owners).flat_map(|owner| {
            let (one, service) = match owner.of {
                OwnerId::Endpoint(id) => (self.task(id).filter(|task| task.endpoint.has_own_names()), None),
                OwnerId::Service(id) | OwnerId::Tasks(id) => (None, Some(id)),
            };
            one.into_iter().chain(service.into_iter().flat_map(|id| self.tasks_of(id)))
        })
    }

    /// All tasks and containers that serve, and that the asker may know of.
    pub(crate) fn all_tasks(&self, asks: Option<WorkloadId>) -> impl Iterator<Item = Task<'_>> {
        self.endpoints
            .keys()
            .filter(move |id| self.shows(**id, asks))
            .filter_map(|id| self.task(*id))
            .filter(|task| task.endpoint.is_named())
    }

    /// The addresses of the hosts that have endpoints of the network.
    pub(crate) fn hosts(&self) -> &BTreeSet<IpAddr> {
        self.hosts.get_or_init(|| self.endpoints.values().map(|endpoint| endpoint.vtep).collect())
    }

    fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = Task<'_>> + use<'_> {
        let instances = self.instances.range((service, WorkloadId(0))..=(service, WorkloadId(u64::MAX)));
        instances.filter_map(|((_, id), _)| self.task(*id))
    }
}
