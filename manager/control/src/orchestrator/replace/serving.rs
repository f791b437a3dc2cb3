//! The steps up to the switch, for a slot whose task is on a host that answers.

use std::collections::BTreeSet;

use shoal_common::{LogIndex, NodeId, data::SlotName, preparation::PreparationStatus, service::UpdateState};
use shoal_state::{Data, Node, Preparation, TaskChange};

use super::{Replacer, Standing, stalled::tried, stays};
use crate::{
    board::{Replaced, TaskView},
    drain,
    orchestrator::{
        goal::{Cause, Goal},
        preparation::{self, Failure, PAUSE},
    },
    scheduler::Wish,
};

impl<'r, 'a: 'r> Replacer<'r, 'a> {
    /// Reserves a host, lets it prepare, and switches.
    pub(super) fn replace(&mut self, old: TaskView<'a>, cause: Cause<'r>, goal: &Goal<'r>) -> Standing {
        // The task of a job serves nobody. A move that names no host comes from a cluster that cannot prepare for it.
        let Some(own) = old.task.node.filter(|_| self.service.spec.job.is_none()) else {
            return self.end(old, Some(cause), goal);
        };
        if goal.moved.is_some() && goal.node.is_none() {
            return self.end(old, Some(cause), goal);
        }
        if let Cause::Drained(node) = cause
            && drain::may_end_last(self.state, node, old.task)
        {
            if !drain::is_needed(self.state, node, old.task) {
                return self.end(old, Some(cause), goal);
            }
            let why = "it stops when the other tasks of its networks have moved";
            self.draft.explain(old.task.id, false, || stays(old, Some(cause), why));
            return Standing::Moving;
        }
        let replaced = self.replaced(old, goal);
        let begun = self.state.preparations.get(&(self.service.id, old.task.slot)).filter(|it| {
            (it.old, it.spec_version) == (old.task.id, goal.version) && goal.node.is_none_or(|node| node == it.node)
        });
        let Some(begun) = begun else { return self.reserve(old, cause, goal) };
        let Some(failure) = preparation::failure(self.service, begun, own, self.now, &mut self.draft) else {
            if !self.hosts.accepts(goal.version, begun.node, replaced, goal.moved.is_some()) {
                self.cancel_preparation(old.task.slot);
                return self.reserve(old, cause, goal);
            }
            if let Some(node) = self.instead_of_stalled(begun, old, cause, goal) {
                return self.prepare(old, cause, goal, node, tried(begun, old));
            }
            return self.follow(old, cause, goal, begun.node, begun.status == PreparationStatus::Done);
        };
        let refused: BTreeSet<NodeId> = begun.refused.iter().copied().chain([begun.node]).collect();
        let avoided = &refused | &self.unreached(old, Some(cause), goal);
        if let Some(node) = self.next_to_try(replaced, own, goal, &avoided, &failure) {
            return self.prepare(old, cause, goal, node, refused);
        }
        let is_update = self.service.update_under_way().is_some();
        if !is_update && !self.draft.waits(begun.since, PAUSE, self.now) {
            return self.reserve(old, cause, goal);
        }
        let why = format!("{} cannot run the new task: {}", self.state.hostname(begun.node), failure.why);
        self.block(old, Some(cause), why.clone());
        Standing::Unprepared(format!("{} keeps its old version, because {why}", old.task.name()))
    }

    fn replaced(&self, old: TaskView<'a>, goal: &Goal<'r>) -> Replaced<'a> {
        let replaced = Replaced::of(self.service, old, self.state);
        Replaced { ends_first: replaced.ends_first || goal.moved.is_some(), ..replaced }
    }

    fn reserve(&mut self, old: TaskView<'a>, cause: Cause<'r>, goal: &Goal<'r>) -> Standing {
        let ends_first = self.replaced(old, goal).ends_first;
        if old.serves() && !self.budget.may_prepare(goal, ends_first, &mut self.draft) {
            return self.queue(old, cause, ends_first);
        }
        if let Some(why) = self.awaits.filter(|_| goal.version == self.service.spec_version) {
            return self.block(old, Some(cause), why.to_owned());
        }
        if self.hosts.are_checking(self.now, &mut self.draft) {
            self.draft.explain(old.task.id, false, || stays(old, Some(cause), "hosts are checking its mounts"));
            return Standing::Moving;
        }
        let (only, moves_data) = (goal.node, goal.moved.is_some());
        let avoids = &self.unreached(old, Some(cause), goal);
        let wish = Wish { old: Some(self.replaced(old, goal)), only, moves_data, avoids, slot: old.task.slot };
        match self.hosts.choose(goal.version, wish) {
            Ok(node) => self.prepare(old, cause, goal, node, BTreeSet::new()),
            Err(_) if !avoids.is_empty() => {
                self.block(old, Some(cause), "no host fits whose overlays the others reach".to_owned())
            }
            Err(why) => self.block(old, Some(cause), why),
        }
    }

    /// The hosts on which the next task would be of no use, although they fit.
    pub(super) fn unreached(&self, old: TaskView<'a>, cause: Option<Cause<'r>>, goal: &Goal<'r>) -> BTreeSet<NodeId> {
        let networks = &self.hosts.at(goal.version).spec.networks;
        let matters = goal.node.is_none() && (matches!(cause, Some(Cause::Unreached(_))) || !goal.is_unreached(&old));
        let nodes = matters.then(|| self.state.nodes.values()).into_iter().flatten();
        let broken = nodes.filter(|node| node.data_path.is_broken());
        broken
            .filter(|node| self.state.is_unreachable_on(node, self.service.id, networks))
            .map(|node| node.id)
            .collect()
    }

    /// Another host for a preparation whose host has stalled, and so would neither answer nor start the task. If none fits,
    /// the preparation stays, because the host may recover.
    fn instead_of_stalled(
        &mut self,
        begun: &Preparation,
        old: TaskView<'a>,
        cause: Cause<'r>,
        goal: &Goal<'r>,
    ) -> Option<NodeId> {
        let state = self.state;
        state.nodes.get(&begun.node).filter(|node| goal.node.is_none() && state.is_stalled(node))?;
        if self.awaited_host(old, cause, goal).is_some() {
            return None;
        }
        let mut avoids = &begun.refused | &self.unreached(old, Some(cause), goal);
        avoids.extend(self.stalled_hosts());
        let wish = Wish { old: Some(self.replaced(old, goal)), avoids: &avoids, ..Wish::of(old.task.slot) };
        self.hosts.choose(goal.version, wish).ok()
    }

    /// The stalled host of the old task, if its replacement has to wait for it. Such a host confirms no end, so the slot
    /// would be down.
    fn awaited_host(&self, old: TaskView<'a>, cause: Cause<'r>, goal: &Goal<'r>) -> Option<&'a Node> {
        let node = old.node.filter(|node| self.state.is_stalled(node))?;
        let must_end = matches!(cause, Cause::DataMoves(_) | Cause::LacksData(_));
        (!must_end && old.serves() && self.replaced(old, goal).ends_first).then_some(node)
    }

    fn is_rollback(&self) -> bool {
        self.service.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackStarted)
    }

    /// The next host to try after a failed preparation: first that of the old task, then any other.
    fn next_to_try(
        &mut self,
        old: Replaced<'a>,
        own: NodeId,
        goal: &Goal<'r>,
        refused: &BTreeSet<NodeId>,
        failure: &Failure,
    ) -> Option<NodeId> {
        if failure.is_final || goal.node.is_some() {
            return None;
        }
        let wish = Wish { old: Some(old), avoids: refused, ..Wish::of(old.task.slot) };
        let in_place = self.hosts.accepts(goal.version, own, old, false);
        let in_place = in_place.then(|| self.hosts.choose(goal.version, Wish { only: Some(own), ..wish }).ok());
        in_place.flatten().or_else(|| self.hosts.choose(goal.version, wish).ok())
    }

    fn prepare(
        &mut self,
        old: TaskView<'a>,
        cause: Cause<'r>,
        goal: &Goal<'r>,
        node: NodeId,
        refused: BTreeSet<NodeId>,
    ) -> Standing {
        let (spec_version, is_ready) = (goal.version, self.hosts.is_ready(goal.version, node));
        self.draft.push(TaskChange::Prepare { old: old.task.id, spec_version, node, is_ready, refused });
        // Switch in the next decision, which sees the preparations of all slots on the board.
        self.follow(old, cause, goal, node, false)
    }

    /// Waits for the preparation on `node`, and then switches.
    fn follow(
        &mut self,
        old: TaskView<'a>,
        cause: Cause<'r>,
        goal: &Goal<'r>,
        node: NodeId,
        is_done: bool,
    ) -> Standing {
        if !is_done || goal.moved.is_some_and(|data| !self.is_move_prepared(data)) {
            let why = || format!("{} prepares for the new task", self.state.hostname(node));
            self.draft.explain(old.task.id, false, || stays(old, Some(cause), &why()));
            if old.serves() {
                self.budget.prepare(goal);
            }
            return Standing::Moving;
        }
        if let Some(node) = self.awaited_host(old, cause, goal) {
            let host = &node.description.hostname;
            let why =
                stays(old, Some(cause), &format!("{host} is stalled, and would not confirm its end; repair {host}"));
            // The host may recover by itself, so a waiting command does not give up before the update does.
            self.draft.explain(old.task.id, self.service.update_under_way().is_none(), || why.clone());
            return Standing::Stalled(format!("{}: {why}", old.task.name()));
        }
        let ends_first = self.replaced(old, goal).ends_first;
        if old.serves() && !self.budget.switch(goal, ends_first, &mut self.draft) {
            self.budget.prepare(goal);
            return self.queue(old, cause, ends_first);
        }
        if ends_first {
            return self.end(old, Some(cause), goal);
        }
        self.create_successor(old, goal.version, node);
        Standing::Moving
    }

    /// Starts the next task beside the old one, on the host that has prepared for it.
    pub(super) fn create_successor(&mut self, old: TaskView<'a>, spec_version: LogIndex, node: NodeId) {
        let (old, spec) = (old.task.id, &self.hosts.at(spec_version).spec);
        self.hosts.board.redeem(node, spec, old);
        self.draft.push(TaskChange::CreateSuccessor {
            old,
            spec_version,
            node: Some(node),
            why_pending: String::new(),
        });
    }

    /// Whether the other host has prepared for all slots whose data one command moves. They end together, because the
    /// copy begins only when none of them runs.
    fn is_move_prepared(&self, moved: &Data) -> bool {
        let token = |data: &Data| data.lease.map(|lease| lease.token);
        let same = self.state.claims_on(moved.node).filter(|(_, data)| token(data) == token(moved));
        let slots: BTreeSet<&SlotName> = same.map(|(claim, _)| &claim.of).collect();
        let mut tasks = self.state.tasks_of_node(moved.node).filter(|it| it.is_live() && it.service == self.service.id);
        tasks.all(|task| {
            let preparation = self.state.preparations.get(&(task.service, task.slot));
            !slots.contains(&task.slot_name()) || preparation.is_some_and(|it| it.status == PreparationStatus::Done)
        })
    }

    fn queue(&mut self, old: TaskView<'a>, cause: Cause<'r>, ends_first: bool) -> Standing {
        let (name, blocker) = (&self.service.spec.name, self.budget.blocker(ends_first));
        let policy = if self.is_rollback() { "rollback" } else { "update" };
        self.draft.explain(old.task.id, blocker.is_some(), || match blocker {
            Some((slot, count)) => {
                let flag = format!("--{policy}-parallelism {}", count + 1);
                let why = format!(
                    "{name}.{slot} does not serve, and the update parallelism lets no further replica stop; '{flag}' allows that"
                );
                stays(old, Some(cause), &why)
            }
            None => stays(old, Some(cause), "it waits for its turn"),
        });
        Standing::Queued
    }
}
