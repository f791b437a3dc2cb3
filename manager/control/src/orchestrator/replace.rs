//! Takes a slot to its goal, and replaces its task in these steps:
//!
//! 1. **Reserve** a host for the next task. If none fits, the old task goes on.
//! 2. **Prepare** there. If that fails on the hosts that fit, the old task goes on.
//! 3. **Switch**, if the [`Budget`] has room. With stop-first, the next task starts when the old one is known to have
//!    ended. With start-first, it starts beside the old one.
//! 4. **Prove** the next task: it has to run for the monitor time. Until then it uses the budget, and with start-first
//!    the old task goes on.
//!
//! No step is remembered: the tasks of the slot and its preparation show how far it has come.

mod empty;
mod serving;
mod stalled;

use std::{collections::BTreeSet, time::Duration};

use shoal_common::{
    LogIndex, NodeId, Timestamp,
    task::{Slot, TaskState},
};
use shoal_state::{Service, State, TaskChange};

use super::{
    budget::Budget,
    goal::{Cause, Goal},
    hosts::Hosts,
    preparation, silence,
};
use crate::{
    board::{Replaced, TaskView},
    draft::Draft,
    drain,
    history::SlotHistory,
    release::time_to_prove,
    restart::{self, Replace},
    scheduler::Wish,
    slot_data,
};

/// How long a new task with published ports runs before the old task ends. Without this overlap, the old host could
/// learn of both changes before the new host learns of either. Each host would then forward connections to the other.
const OVERLAP: Duration = Duration::from_secs(1);

pub(super) const STARTS_ONCE: &str = "a job without a restart policy starts only once";
const LONE_RUN: &str = "a single task with the restart condition none starts only once";

/// How a slot stands after a decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Standing {
    /// Its task meets the goal, although it may still be starting. Or it needs no task.
    Settled,
    /// It is on its way.
    Moving,
    /// It waits for the budget.
    Queued,
    /// Its next task is prepared, and it waits for the host of its old task to recover. The text names that host.
    Stalled(String),
    /// It waits for a repair or for a user, for this reason.
    Blocked(String),
    /// Like `Blocked`, for a slot that does not serve and that no decision can bring back: its host is silent, or none fits.
    Stranded(String),
    /// No host could prepare for its next task, for this reason.
    Unprepared(String),
}

/// Decides on the slots of one service.
#[derive(Debug)]
pub(super) struct Replacer<'r, 'a> {
    pub(super) service: &'r Service,
    pub(super) state: &'a State,
    pub(super) now: Timestamp,
    /// Why no task of the newest version may start yet.
    pub(super) awaits: Option<&'r str>,
    pub(super) hosts: Hosts<'r, 'a>,
    pub(super) budget: Budget,
    /// How many more tasks a job may have.
    pub(super) concurrency: usize,
    pub(super) draft: Draft,
}

impl<'r, 'a: 'r> Replacer<'r, 'a> {
    /// Takes the next step towards the goal. `history` is `None` for a slot that has no task on record.
    pub(super) fn advance(&mut self, slot: Slot, history: Option<&SlotHistory<'r, 'a>>, goal: &Goal<'r>) -> Standing {
        let Some((history, task)) = history.and_then(|history| Some((history, history.current()?))) else {
            return self.refill(slot, history, goal);
        };
        if let Some(next) = history.successor() {
            return self.prove(task, next, goal);
        }
        let is_only_start = |view: &TaskView<'_>| restart::is_only_start(self.service, goal.version, view.task);
        if task.is_pending() {
            // A restart policy has asked for this task, and is gone now. Or a leader of 0.4 has created it after a drain.
            if history.tasks().iter().any(is_only_start) {
                self.draft.push(TaskChange::Shutdown { task: task.task.id, why: STARTS_ONCE.to_owned() });
                return Standing::Moving;
            }
            return self.assign(task, goal);
        }
        let newest = history.newest();
        let cause = goal.missed_by(self.service, &task);
        let is_lone_run = matches!(cause, None | Some(Cause::Drained(_) | Cause::Unmet(..) | Cause::Unreached(_)))
            && task.task.spec_version == goal.version
            && drain::is_lone_run(self.state, task.task);
        match cause {
            None if !task.silent && !self.leaves_stalled_host(task) => Standing::Settled,
            _ if (is_only_start(&task) || is_lone_run) && task.silent => {
                let host = task.task.node.map(|node| self.state.node_name(node)).unwrap_or_default();
                let rule = if is_lone_run { LONE_RUN } else { STARTS_ONCE };
                self.block(task, None, format!("{rule}; if the host is lost, 'shoal node rm {host}' fails the task"))
            }
            // It has the version of its goal, so no update or rollback waits for it.
            _ if is_lone_run => {
                self.draft.explain(task.task.id, false, || stays(task, cause, LONE_RUN));
                Standing::Settled
            }
            // The move is refused, so that no server stops and then waits for this task.
            Some(Cause::DataMoves(_)) if is_only_start(&task) => self.block(task, cause, STARTS_ONCE.to_owned()),
            _ if is_only_start(&task) => {
                self.draft.explain(task.task.id, false, || stays(task, cause, STARTS_ONCE));
                Standing::Moving
            }
            _ if task.task.awaits_stop() && !task.silent => {
                self.draft.explain(task.task.id, false, || "it is unhealthy, and its host has to stop it".to_owned());
                Standing::Moving
            }
            _ if newest.task.id > task.task.id && restart::is_complete(self.service, &newest) => {
                self.end(task, cause, goal)
            }
            _ if !matches!(cause, Some(Cause::Uneven)) && self.pauses_after_failure(history, task, goal) => {
                let why = format!("its last successor has failed: {}", newest.task.status.message);
                self.block(task, cause, why)
            }
            _ if task.silent => self.succeed(task, goal),
            _ if let Some(standing) = self.succeed_stalled(task, goal) => standing,
            Some(cause) => self.replace(task, cause, goal),
            None => Standing::Settled,
        }
    }

    /// Decides between two live tasks. The old one ends when the next has proven itself. The next one ends if it is not
    /// needed any more, because the drain is over or the silent host is back.
    fn prove(&mut self, old: TaskView<'a>, next: TaskView<'a>, goal: &Goal<'r>) -> Standing {
        let [cause, flaw] = [old, next].map(|view| goal.missed_by(self.service, &view));
        // A host that others do not reach is only worse than one on which the old task serves them.
        let flaw =
            flaw.filter(|flaw| !matches!(flaw, Cause::Unreached(_)) || (old.serves() && !goal.is_unreached(&old)));
        // Beside a task that does not serve, or may hang with its host, the last good version is better than none.
        let is_sound = old.serves() && !self.leaves_stalled_host(old);
        let flaw =
            flaw.filter(|flaw| is_sound || next.task.spec_version != goal.good || !matches!(flaw, Cause::Outdated));
        let is_flawed = flaw.is_some() || (next.is_pending() && next.task.spec_version != goal.version);
        let may_stay = cause.is_none() && is_sound;
        if old.serves() && (may_stay || is_flawed || next.silent) {
            return self.end(next, flaw, goal);
        }
        if next.silent {
            return match self.is_held(next, goal) {
                Some(why) => self.block(next, None, why),
                None => self.end(next, None, goal),
            };
        }
        if !next.serves() {
            if let Some(standing) = self.instead_of_stalled_successor(old, next, goal) {
                return standing;
            }
            if is_flawed || old.task.status.state < TaskState::Running && !old.silent && next.is_pending() {
                return self.end(next, flaw, goal);
            }
            self.draft.explain(old.task.id, false, || stays(old, cause, "its successor does not serve yet"));
            return if next.is_pending() { self.assign(next, goal) } else { Standing::Moving };
        }
        let overlap = if self.service.all_ingress().next().is_some() { OVERLAP } else { Duration::ZERO };
        let time = time_to_prove(self.service, next.task, self.state).max(overlap);
        if old.is_running() && self.draft.waits(next.started(), time, self.now) {
            self.draft.explain(old.task.id, false, || stays(old, cause, "its successor has yet to prove itself"));
            return Standing::Moving;
        }
        // The managers may be the ones who are cut off. Other hosts then still lead their clients to the old task.
        let is_in_outage = old.node.is_some_and(|node| old.silent && self.hosts.board.are_most_silent_with(node));
        if is_in_outage && old.is_running() && cause.is_none() && !is_flawed {
            return self.block(old, None, "so are most hosts, so it is kept beside its successor".to_owned());
        }
        self.end(old, cause, goal)
    }

    /// Starts another task for one on a silent host, if the service allows that and a host fits.
    fn succeed(&mut self, old: TaskView<'a>, goal: &Goal<'r>) -> Standing {
        let (slot, service) = (old.task.slot, self.hosts.at(goal.version));
        let is_tied = slot_data::is_claimed_on(old.task.node, service, slot, self.state);
        if !is_tied && let Some(why) = self.is_held(old, goal).or_else(|| silence::still_writes(old.task, self.state)) {
            return self.block(old, None, why);
        }
        // Keep the task for the return of its host, unless there is nothing to keep, or the two cannot coexist.
        let gives_up = !old.is_running() || !self.may_run_twice(old, goal);
        let wish = Wish { old: Some(Replaced { task: old.task, ends_first: gives_up }), ..Wish::of(slot) };
        // The old task may be serving without its daemon, and its successor cuts it off.
        let takes_address = service.spec.networks.iter().any(|it| self.state.follows_slot(self.service, it.network));
        let chosen = if takes_address && old.is_running() {
            self.prepared_for(old, goal, wish)
        } else {
            self.choose(goal, wish).map(Some)
        };
        let (spec_version, node) = match chosen {
            Ok(Some((version, node))) => (version, Some(node)),
            Ok(None) => return Standing::Moving,
            Err(why) => return self.block(old, None, why),
        };
        let why_pending = String::new();
        if gives_up {
            self.draft.push(TaskChange::Orphan { task: old.task.id });
            self.draft.push(TaskChange::Create { service: self.service.id, spec_version, slot, node, why_pending });
        } else {
            self.draft.push(TaskChange::CreateSuccessor { old: old.task.id, spec_version, node, why_pending });
        }
        Standing::Moving
    }

    /// Like [`Self::choose`], but `None` until that host has prepared for the task.
    fn prepared_for(
        &mut self,
        old: TaskView<'a>,
        goal: &Goal<'r>,
        wish: Wish<'_>,
    ) -> Result<Option<(LogIndex, NodeId)>, String> {
        let (state, mut refused) = (self.state, BTreeSet::new());
        let replaced = Replaced { task: old.task, ends_first: true };
        let (mut why_not, mut failed) = (None, None);
        if let Some(begun) =
            state.preparations.get(&(self.service.id, old.task.slot)).filter(|it| it.old == old.task.id)
        {
            let host = state.hostname(begun.node);
            match preparation::failure(self.service, begun, begun.node, self.now, &mut self.draft) {
                Some(failure)
                    if self.draft.waits(begun.since, preparation::PAUSE, self.now) || begun.status.is_under_way() =>
                {
                    refused.extend(begun.refused.iter().chain([&begun.node]));
                    why_not = Some(format!("{host} cannot run the new task: {}", failure.why));
                    failed = Some(begun.spec_version).filter(|it| [goal.version, goal.good].contains(it));
                }
                None if wish.avoids.contains(&begun.node) => refused = stalled::tried(begun, old),
                None if [goal.version, goal.good].contains(&begun.spec_version)
                    && self.hosts.accepts(begun.spec_version, begun.node, replaced, false) =>
                {
                    self.draft
                        .explain(old.task.id, false, || stays(old, None, &format!("{host} prepares for the new task")));
                    return Ok((!begun.status.is_under_way()).then_some((begun.spec_version, begun.node)));
                }
                Some(_) | None => {}
            }
        }
        let untried = Wish { avoids: &(&refused | wish.avoids), ..wish };
        // If no host can prepare the newest version, all are tried with the last good one.
        let chosen = match failed {
            None => self.choose(goal, untried),
            Some(version) => self.hosts.choose(version, untried).map(|node| (version, node)).or_else(|why| {
                refused.clear();
                let node = (version != goal.good).then(|| self.hosts.choose(goal.good, wish).ok());
                node.flatten().map(|node| (goal.good, node)).ok_or(why)
            }),
        };
        let (spec_version, node) = match (chosen, why_not) {
            // The preparation stays on record, so that the next attempt comes after a pause.
            (Err(_), Some(why)) => {
                self.draft.explain(old.task.id, true, || stays(old, None, &why));
                return Ok(None);
            }
            (chosen, _) => chosen?,
        };
        let is_ready = self.hosts.is_ready(spec_version, node);
        self.draft.push(TaskChange::Prepare { old: old.task.id, spec_version, node, is_ready, refused });
        Ok(None)
    }

    fn may_run_twice(&mut self, silent: TaskView<'a>, goal: &Goal<'r>) -> bool {
        slot_data::may_run_twice(silent.task, self.hosts.at(goal.version), self.state)
            && self.hosts.check_addresses(goal.version, silent.task.slot, None).is_ok()
    }

    fn is_held(&mut self, silent: TaskView<'a>, goal: &Goal<'r>) -> Option<String> {
        let is_harmless = self.may_run_twice(silent, goal) && !self.state.may_still_write(silent.task);
        silence::holds(self.service, silent.node?, is_harmless, self.hosts.board, self.now, &mut self.draft)
    }

    /// Whether a successor of the task has failed, and the next has to wait. Where the restart policy allows no further
    /// attempt, the cause of the replacement is still there, so the slot tries again after a long pause.
    fn pauses_after_failure(&mut self, history: &SlotHistory<'r, 'a>, task: TaskView<'a>, goal: &Goal<'r>) -> bool {
        let failed = history.newest();
        match restart::after(failed, self.service, goal.version, history, self.now) {
            _ if failed.task.id == task.task.id => false,
            Replace::Now => false,
            Replace::At(at) => {
                self.draft.wake(at);
                true
            }
            Replace::Never => self.draft.waits(failed.task.status.since, restart::MAX_BACKOFF, self.now),
        }
    }

    fn end(&mut self, view: TaskView<'a>, cause: Option<Cause<'_>>, goal: &Goal<'r>) -> Standing {
        let task = view.task.id;
        if view.silent && !self.state.may_still_write(view.task) {
            self.draft.push(TaskChange::Orphan { task });
        } else {
            let why = cause.map(|cause| cause.ending(goal.version == self.service.spec_version));
            let why = why.unwrap_or_else(|| "its slot keeps its other task".to_owned());
            self.draft.push(TaskChange::Shutdown { task, why });
            self.hosts.board.leave(&view);
        }
        Standing::Moving
    }

    fn block(&mut self, view: TaskView<'a>, cause: Option<Cause<'_>>, why: String) -> Standing {
        let why = stays(view, cause, &why);
        self.draft.explain(view.task.id, true, || why.clone());
        Standing::Blocked(format!("{}: {why}", view.task.name()))
    }
}

/// Says why a task that should be replaced is still there.
fn stays(view: TaskView<'_>, cause: Option<Cause<'_>>, why: &str) -> String {
    match (view.node.filter(|_| view.silent), cause) {
        // The scheduler's sentence names the host already.
        (Some(_), _) if why.starts_with("waits for host") => why.to_owned(),
        (Some(node), _) if view.task.frozen_after().is_some_and(|time| node.silent_for >= time) => {
            format!("{} is silent, and the task is frozen since its lease ran out; {why}", node.description.hostname)
        }
        (Some(node), _) => format!("{} is silent; {why}", node.description.hostname),
        (None, Some(cause)) => format!("stays although {cause}: {why}"),
        (None, None) => why.to_owned(),
    }
}
