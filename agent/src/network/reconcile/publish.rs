//! Tells the rest of the agent what a pass has achieved.

use shoal_common::{
    NetworkId, WorkloadId,
    assignment::{Assignment, TaskAssignment},
    lan::LanReport,
};
use shoal_plan::Ns;
use std::collections::{BTreeMap, BTreeSet};

use super::Reconciler;
use crate::network::{
    progress::{Converged, needs},
    tunnels,
};

impl Reconciler {
    pub(super) fn publish(&self, assignment: &Assignment, guests: BTreeSet<WorkloadId>) {
        let right = |ns: &Ns| self.done.contains(ns);
        let pending = self.ports.pending();
        let waits = |task: &WorkloadId| {
            let of_service = |task: &TaskAssignment| pending.services.contains(&task.service);
            pending.containers.contains(task) || assignment.tasks.get(task).is_some_and(|task| of_service(task))
        };
        let unlistened: BTreeSet<WorkloadId> =
            self.namespaces.wanted.iter().filter(|task| waits(task)).copied().collect();
        let converged = self.failures.is_empty() && self.desired.namespaces.keys().all(right);
        let is_known = tunnels::is_known(assignment, &self.found.borrow().keys);
        let has_all = |task: &WorkloadId| {
            (converged || needs(assignment, *task).iter().all(right))
                && (is_known || !tunnels::are_needed_by(*task, assignment))
        };
        let is_wired = |task: &WorkloadId| {
            has_all(task) && !unlistened.contains(task) && !self.namespaces.self_managed.contains(task)
        };
        let wired = self.namespaces.wanted.iter().filter(|task| is_wired(task));
        let start = |task: &WorkloadId| {
            let of_task = assignment.tasks.get(task).map(|task| task.start.number);
            of_task.or_else(|| assignment.containers.get(task).map(|container| container.start)).unwrap_or(0)
        };
        let wired: BTreeMap<WorkloadId, u64> = wired.map(|task| (*task, start(task))).collect();
        self.converged.send_if_modified(|before| {
            let next = Converged {
                generation: if converged { assignment.generation } else { before.generation },
                wired,
                namespaces: self.namespaces.wanted.clone(),
                failures: self.failures.clone(),
                seen: assignment.generation,
                failed_operations: u32::try_from(self.failed_operations).unwrap_or(u32::MAX),
                closed: self.ports.closed(),
                taken: self.ports.taken(self.facts.vtep),
                guests: guests.clone(),
                unlistened,
                conditions: self.conditions.clone(),
                lan: self.lan_report(assignment),
            };
            let news = *before != next;
            *before = next;
            news
        });
    }

    fn lan_report(&self, assignment: &Assignment) -> LanReport {
        // A namespace that is as desired has only the addresses that are still assigned.
        let is_released = |(id, _): &&(WorkloadId, _)| match self.namespaces.wanted.contains(id) {
            true => self.done.contains(&Ns::Task(*id)),
            false => !self.kernel.has_netns(Ns::Task(*id)),
        };
        let released = assignment.node.iter().flat_map(|node| &node.given_up).filter(is_released);
        let has_prefix = |network: NetworkId| {
            let endpoints = assignment.endpoints.get(&network);
            let mut own = self.namespaces.wanted.iter().filter(|id| endpoints.is_some_and(|all| all.contains_key(*id)));
            own.all(|id| self.done.contains(&Ns::Task(*id)) && self.done.contains(&Ns::Sandbox(network)))
                && (assignment.host_endpoint(network).is_none() || self.done.contains(&Ns::Host))
        };
        let grown = assignment.networks.iter().filter(|(id, it)| it.is_growing && has_prefix(**id));
        LanReport {
            grown: grown.filter_map(|(id, it)| Some((*id, it.subnets.first()?.net))).take(LanReport::MAX).collect(),
            released: released.take(LanReport::MAX).copied().collect(),
            answered: self.answered.iter().take(LanReport::MAX).copied().collect(),
        }
    }
}
