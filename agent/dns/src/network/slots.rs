//! The names of slots, such as `db.1`. They follow from the names of services, and need no index.

use shoal_common::{ServiceId, WorkloadId};
use std::cmp::Reverse;

use super::{Entry, Network, OwnerId, Presence, Task};
use crate::labels::Labels;

impl Network {
    /// Looks up a slot of the service that has this name or alias. `None` if no service has it. The entry is idle if the slot
    /// has no address.
    pub(crate) fn slot(&self, service: &[u8], slot: &[u8], asks: Option<WorkloadId>) -> Option<Entry<'_>> {
        let services = self.names.get(service)?.iter().filter_map(|owner| match owner.of {
            OwnerId::Service(id) => Some(((self.rank(owner, asks)?, Reverse(owner.precedence)), id)),
            OwnerId::Endpoint(_) | OwnerId::Tasks(_) => None,
        });
        let (best @ (rank, _), first) = services.clone().min()?;
        let stack = self.stack_of(OwnerId::Service(first)).map(|it| &it.stack);
        let mut entry = Entry { rank, stack, presence: Presence::Idle, ..Entry::default() };
        for task in services.filter(|(order, _)| *order == best).filter_map(|(_, id)| self.in_slot(id, slot, asks)) {
            let own = &task.endpoint.endpoint;
            entry.add(own.v4, own.v6.filter(|_| !self.ipv6_is_outgoing));
            entry.presence = Presence::Running;
        }
        Some(entry)
    }

    /// Health does not count, because the members of a set must find each other before any is healthy. While a slot has
    /// two tasks, each finds itself, and others find the one that serves, or else the newer one.
    fn in_slot(&self, service: ServiceId, slot: &[u8], asks: Option<WorkloadId>) -> Option<Task<'_>> {
        let name = Labels::join([self.services.get(&service)?.name.as_str().as_bytes(), slot])?;
        // Another task may have the name as its hostname.
        let is_in_slot = |task: &Task<'_>| {
            task.endpoint.service == Some(service) && task.service_and_slot().is_some_and(|it| it.1.as_bytes() == slot)
        };
        let tasks = self.tasks_called(name.wire(0..2)).filter(is_in_slot);
        tasks.max_by_key(|task| (asks == Some(task.id), task.endpoint.serving, task.id))
    }
}
