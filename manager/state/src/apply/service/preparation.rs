//! Records the preparations that run before a task is replaced.

use shoal_common::{
    LogIndex, NodeId, ServiceId, TaskId, WorkloadId, assignment::PreparationAssignment, preparation::PreparationStatus,
    task::Slot,
};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    apply::{Entry, network::ports::fixed_ports},
    assign::task_assignment,
    command::PreparationReport,
    migration,
    reply::{Outcome, Reply},
    state::{Preparation, State},
};

impl State {
    /// Records a preparation, which replaces any earlier one of the slot. Returns false if it was skipped.
    pub(in crate::apply) fn prepare(
        &mut self,
        entry: Entry,
        (old, spec_version): (TaskId, LogIndex),
        node: NodeId,
        is_ready: bool,
        refused: &BTreeSet<NodeId>,
    ) -> bool {
        let Some(task) = self.tasks.get(&old).filter(|task| task.is_live()) else { return false };
        let slot = (task.service, task.slot);
        let Some(service) = self.services.get(&task.service) else { return false };
        let Some((spec, host)) = service.spec_at(spec_version).zip(self.nodes.get(&node)) else { return false };
        let mut next = self.pending_task(entry, service, (spec_version, spec), task.slot);
        // Claims have no images below level 9.
        next.data = Some(self.slot_data(&next, node)).filter(|it| !it.earlier_images.is_empty()).unwrap_or_default();
        let needs_task = spec.needs_more_than_images() || self.never_pulls(service) || !next.data.is_empty();
        let next = (self.level >= migration::PREPARES_TASKS && needs_task).then(|| {
            next.ports = fixed_ports(&next);
            // The old task may hold devices that the new one gets. The host cannot check those.
            next.given = self.choose(host, &spec.generic, &[]).unwrap_or_default();
            Arc::new(task_assignment(self.level, &next))
        });
        let assigned = PreparationAssignment { images: spec.images().cloned().collect(), task: next };
        let status = if is_ready { PreparationStatus::Done } else { PreparationStatus::UnderWay(String::new()) };
        let (id, refused) = (WorkloadId(self.next_id()), refused.clone());
        let preparation = Preparation { id, old, spec_version, node, assigned, status, since: entry.at, refused };
        self.put_preparation(slot, preparation);
        true
    }

    pub(in crate::apply) fn report_preparations(&mut self, entry: Entry, reports: &[PreparationReport]) -> Outcome {
        let mut made = 0;
        for report in reports {
            let Some(slot) = self.preparations_by_node.get(&(report.node, report.pull)).copied() else { continue };
            let before = self.preparations.get(&slot).expect("a preparation in the index exists");
            let has_failed = matches!(report.status, PreparationStatus::Failed(_));
            let since = if has_failed && self.level >= migration::PREPARES_TASKS { entry.at } else { before.since };
            self.put_preparation(
                slot,
                Preparation { status: report.status.clone(), since, ..Preparation::clone(before) },
            );
            made += 1;
        }
        Ok(Reply::Made(made))
    }

    fn put_preparation(&mut self, slot: (ServiceId, Slot), preparation: Preparation) {
        self.forget_preparation(slot);
        if preparation.status.is_under_way() {
            self.preparations_by_node.insert((preparation.node, preparation.id), slot);
        }
        self.preparations.insert(slot, Arc::new(preparation));
    }

    /// Returns whether the slot had a preparation.
    pub(in crate::apply) fn forget_preparation(&mut self, slot: (ServiceId, Slot)) -> bool {
        let Some(preparation) = self.preparations.remove(&slot) else { return false };
        self.preparations_by_node.remove(&(preparation.node, preparation.id));
        true
    }

    /// Forgets the preparations when an update begins or stops, so that a resumed update retries the failed ones.
    pub(in crate::apply) fn forget_preparations(&mut self, service: ServiceId) {
        for slot in self.preparations_of_service(service).map(|(slot, _)| slot).collect::<Vec<_>>() {
            self.forget_preparation((service, slot));
        }
    }
}
