//! Which tasks there should be: compares the slots of each service with the tasks in them.
//!
//! [`replicated`] and [`global`] say which slots there should be, and [`goal`] what each should have. [`replace`] takes
//! a slot there, within the service's [`budget`]. [`update`] judges the new version by the results.

mod budget;
pub(crate) mod claim;
mod global;
mod goal;
mod health;
mod hostname;
mod hosts;
pub(crate) mod job;
pub(crate) mod order;
pub(crate) mod preparation;
mod rebalance;
mod replace;
mod replicated;
mod sidecar;
pub(crate) mod silence;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    LogIndex, TaskId, Timestamp,
    service::Mode,
    task::{Slot, TaskState},
};
use shoal_state::{Service, State, TaskChange};

use crate::{
    board::{Board, TaskView},
    draft::Draft,
    history::SlotHistory,
    reaper, release, restart,
};
use budget::Budget;
use goal::{Cause, Goal, at_version};
use hosts::Hosts;
use order::Turn;
use rebalance::Next;
use replace::{Replacer, STARTS_ONCE, Standing};
use update::{Progress, Trial, Update};

/// What the next decision on a service depends on, besides its spec, the ends of its tasks and their nodes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Interest {
    /// Whether a slot is not at its goal, so that all nodes and their free capacity matter.
    pub(crate) waits: bool,
    /// Whether it matters how far its tasks have started.
    pub(crate) follows_starts: bool,
}

/// The slots of a service, as its mode wants them.
#[derive(Debug, Default)]
struct Slots<'s, 'a> {
    /// The slots that should have a task.
    filled: Vec<SlotHistory<'s, 'a>>,
    /// The slots that stay as they are: an existing task stays, and no new one is created.
    pinned: Vec<SlotHistory<'s, 'a>>,
    /// The slots that should be empty for now, each with the reason. Their history stays.
    vacated: Vec<(SlotHistory<'s, 'a>, String)>,
    /// The slots that should not exist, each with the reason.
    surplus: Vec<(SlotHistory<'s, 'a>, String)>,
    /// The slots that should have a task, and have none on record.
    fresh: Vec<Slot>,
    /// The slots in `filled` whose hosts failed before the present update began. They neither hold it up nor count against it.
    broken: BTreeSet<Slot>,
    /// Whether more slots are wanted, but the cluster has reached its limit of tasks.
    are_too_few: bool,
}

/// Decides on one service.
pub(crate) fn decide<'a>(
    service: &Service,
    tasks: &mut [TaskView<'a>],
    board: &mut Board<'a>,
    now: Timestamp,
    draft: &mut Draft,
) -> Interest {
    let state = board.state;
    silence::follow(Some(service), tasks, state, now, draft);
    if claim::claim(tasks, state, draft) || sidecar::reject_failed(service, tasks, draft) {
        return Interest::default();
    }
    claim::end_move_leases(service, state, now, draft);
    hostname::name(tasks, draft);
    retire(service, tasks, state, draft);
    let waits = match order::turn(service, tasks, state, draft) {
        Turn::Now | Turn::Later(_) if release::awaits_precedents(service, now, draft) => false,
        Turn::Now if release::awaits_old_answers(service, state, now, draft) => false,
        Turn::Now => adapt(service, None, tasks, board, now, draft),
        Turn::Next => false,
        Turn::Idle => {
            // Nothing would ever place the pending task of a run that a new version has overtaken.
            let pending = tasks.iter().filter(|view| view.is_live() && view.is_pending());
            pending.for_each(|view| end(view, "its job has changed before it could start", board, draft));
            tasks.iter().for_each(|view| explain_silence(view, draft));
            false
        }
        Turn::Later(why) => adapt(service, Some(&why), tasks, board, now, draft),
        Turn::AsBefore(former) => adapt(&former, None, tasks, board, now, draft),
        Turn::Done => {
            tasks
                .iter()
                .filter(|view| view.is_live())
                .for_each(|view| end(view, "its job was rolled back", board, draft));
            false
        }
    };
    let is_judged = |view: &TaskView<'_>| {
        view.silent
            || view.task.may_recover
            || view.is_live() && (view.task.spec_version != service.spec_version || claim::is_unclaimed(view.task))
    };
    let follows_starts =
        service.rebalances_after.is_some() || service.unfinished_update().is_some() || tasks.iter().any(is_judged);
    Interest { waits, follows_starts }
}

/// Forgets the former versions that no task has and no slot may return to.
fn retire(service: &Service, tasks: &[TaskView<'_>], state: &State, draft: &mut Draft) {
    let wanted = state.wanted_versions(service);
    for version in service.former.keys().filter(|version| !wanted.contains(version)) {
        if tasks.iter().all(|view| view.task.spec_version != *version || view.task.status.state.is_terminal()) {
            draft.push(TaskChange::Retire { service: service.id, spec_version: *version });
        }
    }
}

fn end(view: &TaskView<'_>, why: &str, board: &mut Board<'_>, draft: &mut Draft) {
    draft.push(TaskChange::Shutdown { task: view.task.id, why: why.to_owned() });
    board.leave(view);
}

fn explain_silence(view: &TaskView<'_>, draft: &mut Draft) {
    if let Some(node) = view.node.filter(|_| view.silent) {
        draft.explain(view.task.id, true, || format!("{} is silent", node.description.hostname));
    }
}

/// Adapts the tasks to the slots. `awaits` is the reason why no task of the newest version may start yet, if there is
/// one. Returns whether any slot is not at its goal.
fn adapt<'a>(
    service: &Service,
    awaits: Option<&str>,
    tasks: &mut [TaskView<'a>],
    board: &mut Board<'a>,
    now: Timestamp,
    draft: &mut Draft,
) -> bool {
    let state = board.state;
    tasks.sort_by_key(|view| (view.task.slot, view.task.id));
    let histories = tasks.chunk_by(|a, b| a.task.slot == b.task.slot).map(SlotHistory::new);
    let slots = match service.spec.mode {
        Mode::Replicated { replicas } => replicated::slots(service, histories, replicas, state),
        Mode::Global => global::slots(service, histories, state),
    };
    for (history, why) in &slots.surplus {
        history.live().for_each(|view| end(&view, why, board, draft));
    }
    for (view, why) in slots.vacated.iter().flat_map(|(history, why)| history.live().map(move |view| (view, why))) {
        if !service.spec.is_stopped() && restart::is_only_start(service, service.spec_version, view.task) {
            draft.explain(view.task.id, view.silent, || format!("stays although {why}: {STARTS_ONCE}"));
        } else {
            end(&view, why, board, draft);
        }
    }
    let update = Update::of(service, now);
    let trial = |history: &SlotHistory<'_, '_>| {
        let mut trial = update.map(|update| update.trial(history, state, draft)).unwrap_or_default();
        trial.was_broken = slots.broken.contains(&history.slot());
        trial
    };
    let trials: Vec<Trial> = slots.filled.iter().map(trial).collect();
    let former: BTreeMap<LogIndex, Service> =
        service.former.iter().map(|(version, it)| (*version, at_version(service, *version, &it.spec))).collect();
    let staying: Vec<SlotHistory<'_, 'a>> = slots.filled.iter().chain(&slots.pinned).copied().collect();
    health::restart_next(service, &staying, now, draft);
    let mut replacer = Replacer {
        service,
        state,
        now,
        awaits,
        hosts: Hosts::new(board, service, &former, &staying),
        budget: Budget::new(service, slots.fresh.len(), state),
        concurrency: job::free_concurrency(service, tasks),
        draft: draft.tentative(),
    };
    let (standings, others_wait) = advance(&mut replacer, &slots, &trials);
    let waits = others_wait || slots.are_too_few || standings.iter().any(|it| *it != Standing::Settled);

    let Replacer { draft: mut tentative, budget, .. } = replacer;
    if tentative.asked == 0 && state.preparations_of_service(service.id).next().is_none() {
        health::explain_kept(service, &staying, draft);
    }
    let judged: Vec<(&Trial, Standing)> = trials.iter().zip(standings).collect();
    let update = update.filter(Update::is_under_way);
    match update.and_then(|update| update.stop_for_failures(&judged)) {
        // The goals change with this step, so no slot may go on towards its present one.
        Some(stop) => draft.push(stop),
        None => {
            let may_end = slots.fresh.is_empty()
                && !tentative.is_full()
                && !release::awaits_pages(service, state, now, &mut tentative);
            let end = update.filter(|_| may_end).and_then(|it| it.end(&judged, budget.frees_at, &mut tentative));
            draft.accept(tentative);
            end.into_iter().for_each(|end| draft.push(end));
        }
    }

    let failed = trials.iter().flat_map(|trial| &trial.failures).map(|(task, _)| *task);
    let needed: BTreeSet<TaskId> =
        failed.chain(state.preparations_of_service(service.id).map(|(_, it)| it.old)).collect();
    let kept = staying.iter().chain(slots.vacated.iter().map(|(history, _)| history));
    let limit = state.cluster.as_ref().and_then(|cluster| cluster.history_limit);
    reaper::clear(service, limit, &needed, kept, slots.surplus.iter().map(|(history, _)| history), draft);
    job::end_run(service, state, now, draft);
    waits
}

/// Whether a blocked slot is without a host that answers, and the present update is not the cause of that.
fn is_stranded(service: &Service, history: &SlotHistory<'_, '_>) -> bool {
    let is_of_update = |view: &TaskView<'_>| {
        service.update_under_way().is_some_and(|it| view.task.status.since >= it.started && view.task.node.is_some())
    };
    match history.current() {
        Some(task) if task.is_pending() => !history.tasks().iter().any(is_of_update),
        Some(_) => history.live().all(|view| view.silent),
        None => false,
    }
}

/// Whether the slot's tasks have yet to start on a host that applies no assignments, apart from one whose host is silent.
fn waits_on_stalled_host(history: &SlotHistory<'_, '_>, state: &State) -> bool {
    let waits = |view: TaskView<'_>| {
        view.task.status.state < TaskState::Running && view.node.is_some_and(|node| state.is_stalled(node))
    };
    history.live().any(waits) && history.live().all(|view| view.silent || waits(view))
}

/// Gives each slot its goal, and takes its next step. Returns how the slots in `filled` stand, and whether any other
/// slot waits.
fn advance<'r, 'a: 'r>(
    replacer: &mut Replacer<'r, 'a>,
    slots: &Slots<'r, 'a>,
    trials: &[Trial],
) -> (Vec<Standing>, bool) {
    let (service, state, now) = (replacer.service, replacer.state, replacer.now);
    let goal = |slot, trial: &Trial| Goal::of(service, slot, trial.progress == Progress::Left, state);
    let mut goals: Vec<_> = slots.filled.iter().zip(trials).map(|(it, trial)| (it, goal(it.slot(), trial))).collect();
    for (history, goal) in goals.iter().filter(|(history, _)| !slots.broken.contains(&history.slot())) {
        replacer.budget.count(service, history, goal, now);
    }
    let next = rebalance::next(service, &goals, &replacer.budget, replacer.hosts.board, &mut replacer.draft);
    let mut is_rebalanced = next == Some(Next::Done);

    // Slots that do not serve go first, and then those that have begun.
    let prepared: BTreeMap<Slot, TaskId> =
        state.preparations_of_service(service.id).map(|(slot, it)| (slot, it.old)).collect();
    let mut order: Vec<usize> = (0..goals.len()).collect();
    order.sort_by_cached_key(|at| {
        (goals[*at].0.live().any(|view| view.serves()), !prepared.contains_key(&goals[*at].0.slot()))
    });
    let (mut standings, mut unneeded) = (vec![Standing::Moving; goals.len()], prepared);
    for at in order {
        if replacer.draft.is_full() {
            return (standings, true);
        }
        let (history, goal) = &mut goals[at];
        let (slot, moves) =
            (history.slot(), next.filter(|next| matches!(next, Next::Move(slot, _) if *slot == history.slot())));
        if let Some(Next::Move(_, node)) = moves {
            goal.node = Some(node);
        }
        let standing = match replacer.advance(slot, Some(history), goal) {
            Standing::Blocked(why) if replacer.awaits.is_none() && is_stranded(service, history) => {
                Standing::Stranded(why)
            }
            standing => standing,
        };
        let is_blocked = matches!(standing, Standing::Blocked(_) | Standing::Stranded(_));
        let (is_settled, is_moving) = (standing == Standing::Settled, standing == Standing::Moving);
        is_rebalanced |= moves.is_some() && !is_moving && !is_settled;
        if !slots.broken.contains(&slot) {
            let is_hung = waits_on_stalled_host(history, state);
            if is_hung || (is_blocked && !history.live().any(|view| view.serves())) {
                replacer.budget.note_failing(slot);
            }
            if is_hung || matches!(standing, Standing::Stranded(_)) {
                replacer.budget.note_stranded(history);
            }
        }
        if !is_settled && !is_blocked {
            unneeded.remove(&slot);
        }
        standings[at] = standing;
    }
    unneeded.into_keys().for_each(|slot| replacer.cancel_preparation(slot));
    let mut others_wait = !slots.fresh.is_empty();
    for slot in &slots.fresh {
        if !replacer.draft.is_full() {
            replacer.advance(*slot, None, &goal(*slot, &Trial::default()));
        }
    }
    for view in slots.pinned.iter().flat_map(SlotHistory::live) {
        if view.is_pending() {
            others_wait = true;
            replacer.assign(view, &goal(view.task.slot, &Trial::default()));
        } else if view.silent {
            explain_silence(&view, &mut replacer.draft);
        } else if let Some(node) = view.node {
            let own = service.spec_at(view.task.spec_version).and_then(|spec| Cause::unmet(node, &spec.placement));
            let newest = Cause::unmet(node, &service.spec.placement).map(|it| (it, "the update is not complete"));
            if let Some((cause, why)) = newest.or(own.map(|it| (it, "that host takes no new task"))) {
                replacer.draft.explain(view.task.id, false, || format!("stays although {cause}: {why}"));
            }
        }
    }
    if is_rebalanced {
        replacer.draft.push(TaskChange::Rebalanced { service: service.id, version: service.version });
    }
    (standings, others_wait)
}
