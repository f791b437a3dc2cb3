//! Finds the tasks whose program has ended without a record. A supervisor writes the exit to the disk before anybody hears of it,
//! so on a disk that hangs, the task would count as running for ever.

use shoal_common::WorkloadId;
use shoal_runtime::{ContainerState, has_ended};
use std::{collections::BTreeSet, time::Duration};

use super::Tasks;
use crate::containers;

/// The time between two checks, and so the least time that a supervisor has for its record.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
pub(super) const WHY: &str = "its program has ended, and the disk of its host does not take the exit status";

#[derive(Debug, Default)]
pub(super) struct Vanished {
    at_last_check: BTreeSet<WorkloadId>,
    at_two_checks: BTreeSet<WorkloadId>,
}

impl Vanished {
    pub(super) fn contains(&self, task: WorkloadId) -> bool {
        self.at_two_checks.contains(&task)
    }
}

impl Tasks {
    /// Returns whether a pass has something new to report. Jobs are left out, because their programs may have succeeded.
    pub(super) fn find_vanished(&mut self) -> bool {
        let assignment = self.assignment.borrow().clone();
        let is_gone = |(id, state): &(WorkloadId, ContainerState)| {
            assignment.tasks.get(id).is_some_and(|task| task.resumes)
                && matches!(state, ContainerState::Running { pid, .. } if has_ended(*pid))
        };
        let now = BTreeSet::from_iter(containers::of(self.host.runtime()).into_iter().filter(is_gone).map(|it| it.0));
        let at_two_checks = &now & &self.vanished.at_last_check;
        let is_news = at_two_checks != self.vanished.at_two_checks;
        for (_, life) in self.lives.iter_mut().filter(|(id, _)| at_two_checks.contains(id)) {
            life.steady = None;
        }
        self.vanished = Vanished { at_last_check: now, at_two_checks };
        is_news
    }
}
