//! The start of a task in a slot that has none, or only a pending one.

use std::time::Duration;

use shoal_common::{
    LogIndex, NodeId,
    node::Liveness,
    preparation::PreparationStatus,
    task::{Slot, TaskState},
};
use shoal_state::{Node, Task, TaskChange};

use super::{LONE_RUN, Replacer, Standing};
use crate::{
    board::{Replaced, TaskView},
    drain,
    history::SlotHistory,
    orchestrator::{
        goal::{Cause, Goal},
        silence,
    },
    restart::{self, Replace},
    scheduler::Wish,
    slot_data::{is_claimed, starts_first},
    unnamed,
};

/// A host that returns reports its ended tasks before its first heartbeat. Their slots wait this long for the heartbeat,
/// or the hosts that returned earlier would get all tasks.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a slot waits for the host of its last task to confirm that the task is gone. On another host, the next task then gets
/// new addresses.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

impl<'r, 'a: 'r> Replacer<'r, 'a> {
    /// Creates the slot's next task, when the restart policy allows it and the last task is known to have ended.
    pub(super) fn refill(&mut self, slot: Slot, history: Option<&SlotHistory<'r, 'a>>, goal: &Goal<'r>) -> Standing {
        if let Some(waits) = history.and_then(|history| self.waits_before_next(history, goal)) {
            return waits;
        }
        let Some(fewer) = self.concurrency.checked_sub(1) else { return Standing::Queued };
        self.concurrency = fewer;
        let placed = self.check_predecessor(slot).and_then(|()| match self.prepared_node(slot, goal) {
            Some(node) => Ok((goal.version, node)),
            None => self.choose(goal, Wish::of(slot)),
        });
        let (spec_version, node, why_pending) = match placed {
            Ok((version, node)) => (version, Some(node), String::new()),
            Err(why) => (goal.version, None, why),
        };
        self.draft.push(TaskChange::Create { service: self.service.id, spec_version, slot, node, why_pending });
        Standing::Moving
    }

    /// Gives a pending task its node, or the reason why no node fits.
    pub(in crate::orchestrator) fn assign(&mut self, pending: TaskView<'a>, goal: &Goal<'r>) -> Standing {
        let task = pending.task;
        if task.spec_version != goal.version {
            return self.end(pending, Some(Cause::Outdated), goal);
        }
        if self.awaits_confirmation(task.slot) {
            return Standing::Moving;
        }
        match self.check_predecessor(task.slot).and_then(|()| self.choose(goal, Wish::of(task.slot))) {
            Ok((version, node)) if version == task.spec_version => {
                self.draft.push(TaskChange::Assign { task: task.id, node })
            }
            Ok(_) => return self.end(pending, Some(Cause::Outdated), &Goal { version: goal.good, ..*goal }),
            Err(why) => {
                if task.status.message != why {
                    self.draft.push(TaskChange::Pend { task: task.id, why: why.clone() });
                }
                return Standing::Blocked(format!("{} is pending: {why}", task.name()));
            }
        }
        Standing::Moving
    }

    /// Chooses the host for a slot that does not serve. If the goal's version fits nowhere, the last good one is better
    /// than none.
    pub(super) fn choose(&mut self, goal: &Goal<'r>, wish: Wish<'_>) -> Result<(LogIndex, NodeId), String> {
        let is_newest = goal.version == self.service.spec_version;
        if let Some(why) = self.awaits.filter(|_| is_newest) {
            return Err(why.to_owned());
        }
        if is_newest && self.hosts.are_checking(self.now, &mut self.draft) {
            return Err("waits for hosts to check the paths of its mounts".to_owned());
        }
        self.hosts.choose(goal.version, wish).map(|node| (goal.version, node)).or_else(|why| {
            let good = (goal.good != goal.version).then(|| self.hosts.choose(goal.good, wish).ok());
            good.flatten().map(|node| (goal.good, node)).ok_or(why)
        })
    }

    pub(in crate::orchestrator) fn cancel_preparation(&mut self, slot: Slot) {
        self.draft.push(TaskChange::CancelPreparation { service: self.service.id, slot });
    }

    /// How the slot stands if it gets no task now.
    fn waits_before_next(&mut self, history: &SlotHistory<'r, 'a>, goal: &Goal<'r>) -> Option<Standing> {
        let last = history.last();
        if last.task.spec_version == goal.version && drain::is_cut_short(self.state, &last) {
            let again = format!("'shoal service update --force {}' starts it again", self.service.spec.name);
            return Some(self.block(last, None, format!("{LONE_RUN}; {again}")));
        }
        match restart::when_to_replace(self.service, goal.version, history, self.now) {
            Replace::Now => {}
            Replace::At(at) => {
                self.draft.wake(at);
                self.budget.note_failing(history.slot());
                self.draft.explain(last.task.id, false, || "its slot waits for the restart delay".to_owned());
                return Some(Standing::Moving);
            }
            Replace::Never if restart::is_complete(self.service, &last) => return Some(Standing::Settled),
            Replace::Never => {
                let again = format!("; 'shoal service update --force {}' runs the job again", self.service.spec.name);
                let again = if self.service.spec.job.is_some() { &again } else { "" };
                return Some(self.block(last, None, format!("its restart policy allows no further attempt{again}")));
            }
        }
        let is_returning =
            |node: &Node| node.liveness == Liveness::Down && last.task.status.since > node.liveness_since;
        if last.ended_by_itself()
            && last.task.status.state != TaskState::Orphaned
            && last.node.is_some_and(is_returning)
            && self.draft.waits(last.task.status.since, RETURN_TIMEOUT, self.now)
        {
            self.draft.explain(last.task.id, false, || "its host is returning".to_owned());
            return Some(Standing::Moving);
        }
        // A task whose end cannot be known now gets a pending successor, which says why it waits.
        let ends_soon = |view: &&TaskView<'a>| view.task.is_stopping() && !view.lost && !view.silent;
        let stopping = history
            .tasks()
            .iter()
            .find(|view| ends_soon(view) || (view.silent && self.awaits_end(view.task).is_none()));
        let may_overlap = starts_first(self.service, last.task, self.state) && self.service.spec.job.is_none();
        if let Some(stopping) = stopping.filter(|_| !may_overlap) {
            self.draft.explain(stopping.task.id, false, || "the next task starts when this one has ended".to_owned());
            return Some(Standing::Moving);
        }
        if self.awaits_confirmation(history.slot()) {
            self.draft
                .explain(last.task.id, false, || "its host has yet to confirm that its address is free".to_owned());
            return Some(Standing::Moving);
        }
        // A pending task would end the preparation, which keeps the place on the host that the data moves to.
        let moved = goal.moved.filter(|_| self.state.preparations.contains_key(&(self.service.id, history.slot())))?;
        self.draft
            .explain(last.task.id, false, || format!("waits for {}, which is being moved", moved.storage.described()));
        Some(Standing::Moving)
    }

    /// Whether the slot waits until its addresses may pass to any host. It need not if it has prepared on the host that had them.
    fn awaits_confirmation(&mut self, slot: Slot) -> bool {
        let prepared = self.state.preparations.get(&(self.service.id, slot)).map(|it| it.node);
        let end = self.state.unconfirmed_end(self.service, slot).filter(|end| Some(end.node) != prepared);
        end.is_some_and(|end| self.draft.waits(end.since, CONFIRMATION_TIMEOUT, self.now))
    }

    fn awaits_end(&mut self, task: &Task) -> Option<String> {
        silence::awaits_end(Some(self.service), task, self.state, self.now, &mut self.draft)
    }

    fn check_predecessor(&mut self, slot: Slot) -> Result<(), String> {
        let Some(task) = self.state.predecessor(self.service, slot) else { return Ok(()) };
        let host = task.node.map(|node| self.state.hostname(node)).unwrap_or_default();
        Err(match self.awaits_end(task) {
            Some(why) => format!("waits for the end of {} on {host}, which is silent: {why}", task.id),
            None => format!("waits for the end of {} on {host}", task.id),
        })
    }

    /// The node that has prepared for the slot's next task, if the task still fits there. It is counted there.
    fn prepared_node(&mut self, slot: Slot, goal: &Goal<'r>) -> Option<NodeId> {
        let prepared = self.state.preparations.get(&(self.service.id, slot))?;
        let old = Replaced { task: self.state.tasks.get(&prepared.old)?, ends_first: false };
        let is_held = !matches!(prepared.status, PreparationStatus::Failed(_));
        let may_start = self.awaits.is_none() || goal.version != self.service.spec_version;
        // A host that shuts down starts nothing, so the scheduler has to look for a better one.
        let may_start = may_start && !self.state.nodes.get(&prepared.node)?.description.shuts_down();
        // The old task's host may have reported a volume since. Until a claim says so, only the scheduler knows it.
        let other = old.task.node.filter(|own| *own != prepared.node && !is_claimed(self.service, slot, self.state));
        let may_start = may_start && !other.is_some_and(|own| unnamed::is_on(own, self.service, slot, self.state));
        (is_held && may_start && self.hosts.accepts(goal.version, prepared.node, old, false)).then(|| {
            let spec = &self.hosts.at(goal.version).spec;
            self.hosts.board.redeem(prepared.node, spec, prepared.old);
            prepared.node
        })
    }
}
