//! Records what is known about silent hosts, and about tasks that may still run.

use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, Timestamp, assignment::LeaseTerm, data::SlotName, node::Liveness, task::Slot,
};
use std::{collections::BTreeMap, time::Duration};

use crate::{
    apply::{Entry, not_found},
    migration,
    reply::{Outcome, Reply},
    state::{State, Task, lease_of},
};

impl State {
    pub(in crate::apply) fn announce_restart(&mut self, entry: Entry, id: NodeId) -> Outcome {
        self.nodes.get_mut(&id).ok_or_else(|| not_found("node", id))?.restarts = Some(entry.at);
        Ok(Reply::Done)
    }

    pub(in crate::apply) fn confirm_silence(&mut self, id: NodeId, since: Timestamp, lasted: Duration) -> Outcome {
        let node = self.nodes.get_mut(&id).filter(|node| node.liveness == Liveness::Down);
        if let Some(node) = node.filter(|node| node.liveness_since == since) {
            node.silent_for = node.silent_for.max(lasted);
        }
        Ok(Reply::Done)
    }

    /// Remembers the time if most hosts are silent or have just booted.
    pub(in crate::apply) fn note_outage(&mut self, entry: Entry) {
        if self.level >= migration::KNOWS_SILENCE && self.is_in_outage(entry.at) {
            self.outage = Some(entry.at);
        }
    }

    /// Updates the leases of a service's tasks after a change of its spec. A running task may lose its lease, or get a
    /// longer one. It cannot get a shorter or a first one, because its host may not hear of that.
    pub(in crate::apply) fn settle_leases(&mut self, service: ServiceId) {
        let Some(wanted) = self.services.get(&service).map(|service| lease_of(&service.spec)) else { return };
        let leased = self.tasks_of_service(service).filter(|task| task.is_live());
        for (id, lease) in leased.filter_map(|task| Some((task.id, task.lease?))).collect::<Vec<_>>() {
            self.change_task(id, |task| task.lease = wanted.map(|wanted| wanted.max(lease)));
        }
    }

    pub(in crate::apply) fn waive_lease(&mut self, id: TaskId) -> bool {
        self.on_ready_node(id).is_some_and(|task| task.may_waive_lease && task.lease_term != LeaseTerm::Waived)
            && self.change_task(id, |task| task.lease_term = LeaseTerm::Waived)
    }

    pub(in crate::apply) fn offer_lease(&mut self, entry: Entry, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.lease_term == LeaseTerm::Waived)
            && self.change_task(id, |task| task.lease_term = LeaseTerm::Offered(entry.index))
    }

    /// The host must be ready, because the time of the lease counts from the entry that calls it down.
    pub(in crate::apply) fn accept_lease(&mut self, id: TaskId, offer: LogIndex) -> bool {
        self.on_ready_node(id).is_some_and(|task| task.lease_term == LeaseTerm::Offered(offer))
            && self.change_task(id, |task| task.lease_term = LeaseTerm::Enforced)
    }

    fn on_ready_node(&self, id: TaskId) -> Option<&Task> {
        let task = self.tasks.get(&id).filter(|task| task.is_live())?;
        (self.nodes.get(&task.node?)?.liveness == Liveness::Ready).then_some(task)
    }

    /// Keeps the index of stopping tasks up to date. A removed service is forgotten with its last such task.
    pub(in crate::apply) fn note_stopping(&mut self, task: &Task) {
        if self.level < migration::KNOWS_SILENCE {
            return;
        }
        if task.is_stopping() {
            self.stopping.insert((task.slot_name(), task.id));
        } else if !task.is_live() && self.stopping.remove(&(task.slot_name(), task.id)).is_some() {
            let first = (SlotName { slot: Slot::Replica(0), ..task.slot_name() }, TaskId(0));
            let mut others = self.stopping.range(first..).take_while(|(name, _)| name.service == task.service_name);
            if self.removed.contains_key(&task.service)
                && !others.any(|(_, id)| self.tasks.get(id).is_some_and(|other| other.service == task.service))
            {
                self.removed.remove(&task.service);
            }
        }
    }

    /// Brings the tasks of an earlier level up to date. In each slot, only the last task that has run claims its
    /// directories: the tasks before it may have left theirs behind on other hosts.
    pub(crate) fn adopt_tasks(&mut self) {
        let stopping = self.tasks.values().filter(|task| task.is_stopping());
        self.stopping = stopping.map(|task| (task.slot_name(), task.id)).collect();
        let has_directory = |task: &Task| task.spec.mounts().any(|mount| mount.directory().is_some());
        let those: Vec<_> = self.tasks.values().filter(|task| task.has_run() && has_directory(task)).cloned().collect();
        let last: BTreeMap<SlotName, TaskId> = those.iter().map(|task| (task.slot_name(), task.id)).collect();
        for task in those {
            let has_abandoned = self.claims_of_slot(task.slot_name()).any(|claim| claim.data.is_none());
            let claims = last.get(&task.slot_name()) == Some(&task.id) && !has_abandoned;
            self.change_task(task.id, |task| task.has_claimed = !claims);
        }
    }
}
