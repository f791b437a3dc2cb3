//! Moves tasks off their nodes while their service keeps running: off a node that is drained or fails a constraint, or
//! to rebalance them.
//!
//! The next tasks move when the previous ones run. Moves use the parallelism and the order of the service's updates. A
//! rebalance moves one task at a time, and always starts the new task first.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use shoal_common::{NodeId, TaskId, Timestamp, node::Availability, service::UpdateOrder};
use shoal_state::{Service, TaskChange};

use super::{
    evict,
    restart::{self, Replace},
    update::waits,
};
use crate::{
    board::{Board, TaskView},
    draft::Draft,
    history::SlotHistory,
    scheduler::uneven,
};

/// A new task that needs longer than this to start no longer holds up the others.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a new task with published ports runs before the old task ends. Without this overlap, the old host could
/// learn of both changes before the new host learns of either. Each host would then forward connections to the other.
const OVERLAP: Duration = Duration::from_secs(1);

/// The tasks of one service that move now.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The tasks that end, each with its reason.
    pub(super) end: BTreeMap<TaskId, String>,
    /// The tasks that get a successor beside them, on the given node or on any.
    pub(super) succeed: BTreeMap<TaskId, Option<NodeId>>,
    /// The tasks whose successor is about to run.
    pub(super) followed: BTreeSet<TaskId>,
}

pub(super) fn next(
    service: &Service,
    histories: &[SlotHistory<'_, '_>],
    board: &Board<'_>,
    now: Timestamp,
    draft: &mut Draft,
) -> Moves {
    let mut moves = Moves::default();
    if service.spec.job.is_some() {
        return moves;
    }
    let placed: Vec<(&SlotHistory<'_, '_>, TaskView<'_>)> = histories
        .iter()
        .filter_map(|history| Some((history, history.current().filter(|view| !view.is_pending())?)))
        .collect();
    let (leaving, staying): (Vec<_>, Vec<_>) =
        placed.into_iter().partition(|(_, view)| reason(service, view).is_some());
    if leaving.is_empty() && service.rebalances_after.is_none() {
        return moves;
    }
    let mut starting = 0;
    for view in staying.iter().map(|(_, view)| *view).chain(histories.iter().filter_map(SlotHistory::successor)) {
        let patience = view.task.created + START_TIMEOUT;
        if !view.is_running() && !view.is_pending() && now < patience {
            draft.wake(patience);
            starting += 1;
        } else if view.is_running() && !has_taken_over(service, &view, now, draft) {
            starting += 1;
        }
    }
    let mut free = match service.spec.update.parallelism {
        0 => usize::MAX,
        n => (n as usize).saturating_sub(starting),
    };
    for (history, view) in &leaving {
        let why = || reason(service, view).unwrap_or_default();
        let next = history.successor().filter(|next| next.task.spec_version == service.spec_version);
        match next {
            // The task ends at once if it serves nobody, if its successor has taken over, or if no node fits a successor.
            _ if !view.is_running() => drop(moves.end.insert(view.task.id, why())),
            Some(next) if has_taken_over(service, &next, now, draft) || next.is_pending() => {
                drop(moves.end.insert(view.task.id, why()))
            }
            Some(_) => drop(moves.followed.insert(view.task.id)),
            None if free == 0 => {}
            None => {
                free -= 1;
                match service.spec.update.order {
                    UpdateOrder::StopFirst => drop(moves.end.insert(view.task.id, why())),
                    // An earlier successor may have failed.
                    UpdateOrder::StartFirst => match restart::when_to_replace(service, history, now) {
                        Replace::Now | Replace::AfterItsEnd => drop(moves.succeed.insert(view.task.id, None)),
                        Replace::At(at) => draft.wake(at),
                        Replace::Never => drop(moves.end.insert(view.task.id, why())),
                    },
                }
            }
        }
    }
    if let Some(after) = service.rebalances_after.filter(|_| leaving.is_empty()) {
        spread(service, after, &staying, starting, board, &mut moves, draft);
    }
    moves
}

/// Why a task has to leave its node. A task of an older version that fails a constraint is left to the update, which
/// pulls first and stops at failures.
pub(super) fn reason(service: &Service, view: &TaskView<'_>) -> Option<String> {
    match view.node? {
        node if node.availability == Availability::Drain => Some(format!("{} is drained", node.description.hostname)),
        _ if view.task.spec_version != service.spec_version => None,
        _ => evict::unmet(service, view),
    }
}

fn has_taken_over(service: &Service, view: &TaskView<'_>, now: Timestamp, draft: &mut Draft) -> bool {
    let since = view.task.started.unwrap_or(view.task.status.since);
    view.is_running() && (service.ingress.is_empty() || !waits(since, OVERLAP, now, draft))
}

/// Takes the next step of a rebalance. Tasks with an id above `after` were created since the user asked for it.
fn spread(
    service: &Service,
    after: TaskId,
    histories: &[(&SlotHistory<'_, '_>, TaskView<'_>)],
    starting: usize,
    board: &Board<'_>,
    moves: &mut Moves,
    draft: &mut Draft,
) {
    let done = TaskChange::Rebalanced { service: service.id, version: service.version };
    let is_old = |view: &TaskView<'_>| view.task.spec_version != service.spec_version;
    if histories.iter().any(|(_, view)| is_old(view)) {
        // An update takes precedence over a rebalance.
        return;
    }
    let followed = histories.iter().find_map(|(history, view)| Some((view, history.successor()?)));
    let has_failed = |(history, view): &(&SlotHistory<'_, '_>, TaskView<'_>)| {
        let newest = history.newest();
        newest.task.id > after && newest.task.id > view.task.id && newest.ended_by_itself()
    };
    match followed {
        Some((view, next)) if next.is_running() && starting == 0 => {
            moves.end.insert(view.task.id, "moved to spread the tasks evenly".to_owned());
        }
        // The successor got no address, so the main loop ends it.
        Some((_, next)) if next.is_pending() => draft.push(done),
        Some((view, _)) => drop(moves.followed.insert(view.task.id)),
        None if starting > 0 => {}
        None if histories.iter().any(has_failed) => draft.push(done),
        None => match uneven::next(service, histories.iter().map(|(_, view)| *view), board) {
            Some(step) => drop(moves.succeed.insert(step.task, Some(step.to))),
            None => draft.push(done),
        },
    }
}
