//! Replaces the stateless replicas of a stalled host like those of a silent one: the successor starts first, whatever the
//! update order is. A replica stays while no host fits that is not stalled, because it probably still serves.

use std::collections::BTreeSet;

use shoal_common::{NodeId, task::TaskState};
use shoal_state::{Preparation, TaskChange};

use super::{Replacer, Standing};
use crate::{
    board::{Replaced, TaskView},
    orchestrator::goal::Goal,
    scheduler::Wish,
};

/// The hosts that are not tried again when a preparation leaves its stalled host, because the pull itself may stall each.
/// The old task's host is not among them: only that may have the images.
pub(super) fn tried(begun: &Preparation, old: TaskView<'_>) -> BTreeSet<NodeId> {
    let stalled = Some(begun.node).filter(|node| old.task.node != Some(*node));
    begun.refused.iter().copied().chain(stalled).collect()
}

impl<'r, 'a: 'r> Replacer<'r, 'a> {
    /// Whether the stall of its host is reason enough to replace the task.
    pub(super) fn leaves_stalled_host(&self, task: TaskView<'a>) -> bool {
        task.stalled_node(self.state).is_some_and(|node| !self.state.keeps_tasks(node))
    }

    /// `None` if the task is no such replica, or no host can take its successor.
    pub(super) fn succeed_stalled(&mut self, old: TaskView<'a>, goal: &Goal<'r>) -> Option<Standing> {
        old.stalled_node(self.state).filter(|_| self.may_run_twice(old, goal))?;
        let avoids = &(&self.stalled_hosts() | &self.unreached(old, None, goal));
        let wish =
            Wish { old: Some(Replaced { task: old.task, ends_first: false }), avoids, ..Wish::of(old.task.slot) };
        // Only the stalled host may have the image, and a failed preparation does not count against an update.
        if let Some((spec_version, node)) = self.prepared_for(old, goal, wish).ok()? {
            self.create_successor(old, spec_version, node);
        }
        Some(Standing::Moving)
    }

    /// Tries another host, if that of a successor has stalled before the start, and the old task cannot be relied on.
    pub(super) fn instead_of_stalled_successor(
        &mut self,
        old: TaskView<'a>,
        next: TaskView<'a>,
        goal: &Goal<'r>,
    ) -> Option<Standing> {
        let is_urgent = !old.serves() || self.leaves_stalled_host(old);
        next.stalled_node(self.state).filter(|_| is_urgent && next.task.status.state < TaskState::Running)?;
        let wish = Wish { avoids: &self.stalled_hosts(), ..Wish::of(old.task.slot) };
        let (spec_version, node) = self.choose(goal, wish).ok()?;
        self.draft.push(TaskChange::GiveUp { task: next.task.id, state: next.task.status.state });
        let (old, node) = (old.task.id, Some(node));
        self.draft.push(TaskChange::CreateSuccessor { old, spec_version, node, why_pending: String::new() });
        Some(Standing::Moving)
    }

    pub(super) fn stalled_hosts(&self) -> BTreeSet<NodeId> {
        self.state.nodes.values().filter(|node| self.state.is_stalled(node)).map(|node| node.id).collect()
    }
}
