//! Records the image pulls that run before an update stops a task.

use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, WorkloadId, assignment::PullAssignment, pull::PullStatus, task::Slot,
};
use std::sync::Arc;

use super::Entry;
use crate::{
    command::PullReport,
    reply::{Outcome, Reply},
    state::{Pull, State},
};

impl State {
    /// Records a pull, which replaces any earlier pull of the slot. Returns false if it was skipped.
    pub(super) fn begin_pull(
        &mut self,
        entry: Entry,
        old: TaskId,
        spec_version: LogIndex,
        node: NodeId,
        has_images: bool,
    ) -> bool {
        let Some(task) = self.tasks.get(&old).filter(|task| task.is_live()) else { return false };
        let slot = (task.service, task.slot);
        let spec = self.services.get(&task.service).and_then(|service| service.spec_at(spec_version));
        let Some(spec) = spec.filter(|_| self.nodes.contains_key(&node)) else { return false };
        let assigned = PullAssignment { images: spec.images().cloned().collect() };
        let status = if has_images { PullStatus::Done } else { PullStatus::UnderWay(String::new()) };
        let id = WorkloadId(self.next_id());
        self.put_pull(slot, Pull { id, old, spec_version, node, assigned, status, created: entry.at });
        true
    }

    pub(super) fn report_pulls(&mut self, reports: &[PullReport]) -> Outcome {
        let mut made = 0;
        for report in reports {
            let Some(slot) = self.pulls_by_node.get(&(report.node, report.pull)).copied() else { continue };
            let pull = self.pulls.get(&slot).expect("a pull in the index exists");
            self.put_pull(slot, Pull { status: report.status.clone(), ..Pull::clone(pull) });
            made += 1;
        }
        Ok(Reply::Made(made))
    }

    fn put_pull(&mut self, slot: (ServiceId, Slot), pull: Pull) {
        self.forget_pull(slot);
        if pull.status.is_under_way() {
            self.pulls_by_node.insert((pull.node, pull.id), slot);
        }
        self.pulls.insert(slot, Arc::new(pull));
    }

    pub(super) fn forget_pull(&mut self, slot: (ServiceId, Slot)) {
        if let Some(pull) = self.pulls.remove(&slot) {
            self.pulls_by_node.remove(&(pull.node, pull.id));
        }
    }

    /// Forgets the pulls when an update begins or stops, so that a resumed update retries the failed ones.
    pub(super) fn forget_pulls(&mut self, service: ServiceId) {
        let slots: Vec<Slot> = self.pulls_of_service(service).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.forget_pull((service, slot)));
    }
}
