//! Which tasks there should be: compares the slots of each service with the tasks in them.
//!
//! [`replicated`] and [`global`] say which slots there should be, [`restart`] when an empty one is filled again,
//! [`update`] which tasks are replaced because of a newer spec, and [`evict`] which ones must leave their node.

pub(crate) mod claim;
mod evict;
mod global;
mod hostname;
pub(crate) mod job;
mod moves;
pub(crate) mod order;
mod replicated;
pub(crate) mod restart;
pub(crate) mod update;

use std::collections::BTreeSet;

use shoal_common::{NodeId, TaskId, Timestamp, service::Mode, task::Slot};
use shoal_state::{Service, State, TaskChange};

use crate::{
    board::{Board, TaskView},
    draft::Draft,
    history::SlotHistory,
    reaper,
    scheduler::{Data, Spread, data::has_data},
};
use order::Turn;
use restart::Replace;
use update::Batch;

/// A slot that should be filled now.
#[derive(Debug, Clone, Copy)]
struct Want<'a> {
    slot: Slot,
    /// The pending task in it, if there is one.
    pending: Option<TaskView<'a>>,
    /// The live task that the new task will replace later.
    beside: Option<TaskId>,
    /// The node, if it is chosen already.
    on: Option<NodeId>,
    /// The node that has pulled the images for the new task.
    pulled: Option<NodeId>,
}

impl Want<'_> {
    fn empty(slot: Slot) -> Self {
        Self { slot, pending: None, beside: None, on: None, pulled: None }
    }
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
    /// Whether more slots are wanted, but the cluster has reached its limit of tasks.
    are_too_few: bool,
}

/// Decides on one service. Returns whether it has slots that wait for a node, which depends on the free capacity of all
/// nodes.
pub(crate) fn decide<'a>(
    service: &Service,
    tasks: &mut [TaskView<'a>],
    board: &mut Board<'a>,
    now: Timestamp,
    draft: &mut Draft,
) -> bool {
    if claim::claim(tasks, board.state, draft) {
        return false;
    }
    claim::end_move_leases(service, board.state, now, draft);
    hostname::name(tasks, board.state, draft);
    match order::turn(service, tasks, board.state, draft) {
        Turn::Now => adapt(service, None, tasks, board, now, draft),
        Turn::Next | Turn::Idle => false,
        Turn::Later(why) => adapt(service, Some(why), tasks, board, now, draft),
        Turn::AsBefore(former) => adapt(&former, None, tasks, board, now, draft),
    }
}

/// Whether a decision on the service depends on how far its tasks have started. Updates and moves continue when new
/// tasks run, and running tasks claim their volumes.
pub(crate) fn follows_starts(service: &Service, tasks: &[TaskView<'_>], state: &State) -> bool {
    let leaves =
        |view: &TaskView<'_>| view.task.spec_version != service.spec_version || moves::reason(service, view).is_some();
    service.rebalances_after.is_some()
        || service.update.as_ref().is_some_and(|update| update.state.is_under_way())
        || tasks.iter().any(|view| view.is_live() && (leaves(view) || claim::is_unclaimed(view.task, state)))
}

/// Adapts the tasks to the slots. `waits` is the reason why no task of the service may start yet, if there is one.
fn adapt<'a>(
    service: &Service,
    waits: Option<String>,
    tasks: &mut [TaskView<'a>],
    board: &mut Board<'a>,
    now: Timestamp,
    draft: &mut Draft,
) -> bool {
    tasks.sort_by_key(|view| (view.task.slot, view.task.id));
    let histories = tasks.chunk_by(|a, b| a.task.slot == b.task.slot).map(SlotHistory::new);
    let slots = match service.spec.mode {
        Mode::Replicated { replicas } => replicated::slots(service, histories, replicas, board.state, now),
        Mode::Global => global::slots(service, histories, board.state),
    };

    let mut ending: Vec<(TaskView<'a>, String)> = Vec::new();
    let mut wants: Vec<Want<'a>> = Vec::new();
    for (history, why) in slots.surplus.iter().chain(&slots.vacated) {
        ending.extend(history.live().map(|view| (view, why.clone())));
    }
    for history in &slots.pinned {
        // A pending task is examined anyway, to keep its message up to date.
        let waiting = history.live().filter(TaskView::is_pending);
        wants.extend(waiting.map(|view| Want { pending: Some(view), ..Want::empty(history.slot()) }));
    }
    // A new slot may replace a slot above the replica count, so the update waits until the new slot runs.
    let settled = slots.fresh.is_empty() || service.spec.update.parallelism == 0;
    let update = if service.spec.job.is_some() {
        job::all_old(service, &slots.filled)
    } else if settled {
        update::next_batch(service, &slots.filled, board, now, draft)
    } else {
        Batch::default()
    };
    let moves = moves::next(service, &slots.filled, board, now, draft);
    let state = board.state;
    let pulled =
        |history: &SlotHistory<'_, '_>| update::pull::of(service, history.newest().task, state).map(|pull| pull.node);
    for history in &slots.filled {
        match history.current() {
            Some(view) => {
                let stale = view.task.spec_version != service.spec_version;
                let moved = moves.end.get(&view.task.id).cloned();
                if let Some(why) = moved.or_else(|| evict::reason(service, &view, state)) {
                    ending.push((view, why));
                    // A task of an older version stops before its replacement starts, as in an update.
                    if !stale && history.successor().is_none() {
                        wants.push(Want::empty(history.slot()));
                    }
                } else if view.is_pending() && stale {
                    ending.push((view, UPDATED.to_owned()));
                    if history.successor().is_none() {
                        wants.push(Want::empty(history.slot()));
                    }
                } else if view.is_pending() {
                    wants.push(Want { pending: Some(view), ..Want::empty(history.slot()) });
                } else if let Some(on) = moves.succeed.get(&view.task.id) {
                    wants.push(Want { beside: Some(view.task.id), on: *on, ..Want::empty(history.slot()) });
                } else if update.end.contains(&view.task.id) {
                    ending.push((view, UPDATED.to_owned()));
                } else if update.succeed.contains(&view.task.id) {
                    wants.push(Want { beside: Some(view.task.id), ..Want::empty(history.slot()) });
                }
                match history.successor() {
                    Some(_) if moves.end.contains_key(&view.task.id) || moves.followed.contains(&view.task.id) => {}
                    Some(next) if !stale || next.task.spec_version != service.spec_version => {
                        ending.push((next, UPDATED.to_owned()));
                    }
                    Some(next) => match evict::reason(service, &next, state) {
                        Some(why) => ending.push((next, why)),
                        None if next.is_pending() => {
                            let beside = Some(view.task.id);
                            wants.push(Want { pending: Some(next), beside, ..Want::empty(history.slot()) });
                        }
                        None => {}
                    },
                    None => {}
                }
            }
            None => match restart::when_to_replace(service, history, now) {
                Replace::Now => wants.push(Want { pulled: pulled(history), ..Want::empty(history.slot()) }),
                Replace::At(at) => draft.wake(at),
                Replace::AfterItsEnd | Replace::Never => {}
            },
        }
    }
    // A task whose number is above the replica count is replaced in a new slot.
    let mut renumbered = slots.surplus.iter().filter_map(|(history, _)| pulled(history));
    wants.extend(slots.fresh.iter().map(|slot| Want { pulled: renumbered.next(), ..Want::empty(*slot) }));
    wants.retain(|want| want.pending.is_some() || want.beside.is_some() || is_open(service, want.slot, state));
    wants.sort_by_key(|want| want.slot);
    if let Some(job) = &service.spec.job {
        job::limit(job, tasks, &mut wants);
    }

    for (view, why) in &ending {
        draft.push(TaskChange::Shutdown { task: view.task.id, why: why.clone() });
        board.leave(view);
    }
    if !wants.is_empty() && !draft.is_full() {
        let gone: BTreeSet<TaskId> = ending.iter().map(|(view, _)| view.task.id).collect();
        let staying = tasks.iter().filter(|view| view.is_live() && !gone.contains(&view.task.id)).copied();
        let has_successor = slots.filled.iter().filter_map(|history| history.successor().and(history.current()));
        let replaced =
            wants.iter().filter_map(|want| want.beside).chain(has_successor.map(|view| view.task.id)).collect();
        let refused = tasks
            .chunk_by(|a, b| a.task.slot == b.task.slot)
            .flat_map(|slot| SlotHistory::new(slot).unstarted(service))
            .filter_map(|view| Some(view.node?.id));
        // A slot whose number is reused continues the history of that number.
        let again =
            slots.surplus.iter().map(|(history, _)| history).filter(|history| slots.fresh.contains(&history.slot()));
        let data = Data::of(service, slots.filled.iter().chain(&slots.pinned).chain(again), board.state);
        let spread = Spread::new(board, service, staying, &replaced, refused, data);
        fill(service, waits, &wants, spread, draft);
    }

    let kept = slots.filled.iter().chain(&slots.pinned).chain(slots.vacated.iter().map(|(history, _)| history));
    let limit = board.state.cluster.as_ref().and_then(|cluster| cluster.history_limit);
    reaper::clear(service, limit, kept, slots.surplus.iter().map(|(history, _)| history), draft);
    if wants.is_empty() {
        job::end_run(service, state, now, draft);
    }
    !wants.is_empty() || slots.are_too_few
}

/// Whether the state accepts a new task in the slot.
fn is_open(service: &Service, slot: Slot, state: &State) -> bool {
    match service.spec.mode {
        Mode::Replicated { replicas } => replicated::is_within(slot, replicas) || has_data(service, slot, state),
        Mode::Global => matches!(slot, Slot::Node(_)),
    }
}

/// The message of a task that an update has ended.
const UPDATED: &str = "replaced by a newer version of its service";

/// Gives each slot a node, or the reason why no node fits.
fn fill<'a>(
    service: &Service,
    waits: Option<String>,
    wants: &[Want<'a>],
    mut spread: Spread<'_, 'a>,
    draft: &mut Draft,
) {
    let may_start =
        || spread.state().check_free_addresses(&service.spec.networks).map_err(|rejection| rejection.to_string());
    let may_start = waits.map_or_else(may_start, Err);
    for want in wants {
        if draft.is_full() {
            return;
        }
        let placed = may_start.clone().and_then(|()| match (want.on, want.pulled) {
            (Some(node), _) => {
                spread.put_on(node);
                Ok(node)
            }
            (None, Some(node)) => spread.place_preferring(want.slot, node),
            (None, None) => spread.place(want.slot),
        });
        match (want.pending, placed) {
            (None, placed) => {
                let (node, why_pending) = match placed {
                    Ok(node) => (Some(node), String::new()),
                    Err(why) => (None, why),
                };
                let (spec_version, slot) = (service.spec_version, want.slot);
                draft.push(match want.beside {
                    Some(old) => TaskChange::CreateSuccessor { old, spec_version, node, why_pending },
                    None => TaskChange::Create { service: service.id, spec_version, slot, node, why_pending },
                });
            }
            (Some(view), Ok(node)) => draft.push(TaskChange::Assign { task: view.task.id, node }),
            (Some(view), Err(why)) => {
                if view.task.status.message != why {
                    draft.push(TaskChange::Pend { task: view.task.id, why });
                }
            }
        }
    }
}
