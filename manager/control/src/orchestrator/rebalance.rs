//! Rebalancing: gives one slot at a time another node as its goal, until the tasks are spread evenly.

use shoal_common::{NodeId, preparation::PreparationStatus, task::Slot};
use shoal_state::Service;

use super::{budget::Budget, goal::Goal};
use crate::{
    board::{Board, TaskView},
    draft::Draft,
    history::SlotHistory,
    scheduler::uneven,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Move(Slot, NodeId),
    Wait,
    /// The tasks are spread evenly, or cannot be.
    Done,
}

/// `None` if the service is not being rebalanced. An update and any other replacement take precedence.
pub(super) fn next<'a>(
    service: &'a Service,
    slots: &[(&SlotHistory<'_, 'a>, Goal<'a>)],
    budget: &Budget,
    board: &Board<'_>,
    draft: &mut Draft,
) -> Option<Next> {
    // Tasks with a higher id were created since the user asked for it.
    let after = service.rebalances_after?;
    let has_cause = |(history, goal): &(&SlotHistory<'_, 'a>, Goal<'a>)| {
        history.live().any(|view| view.silent || goal.missed_by(service, &view).is_some())
    };
    if service.update_under_way().is_some() || slots.iter().any(has_cause) {
        return Some(Next::Wait);
    }
    let tasks = || slots.iter().flat_map(|(history, _)| history.tasks());
    if tasks().any(|view| view.task.id > after && view.ended_by_itself()) {
        return Some(Next::Done);
    }
    if let Some((slot, preparation)) = board.state.preparations_of_service(service.id).next() {
        let has_failed = matches!(preparation.status, PreparationStatus::Failed(_));
        return Some(if has_failed { Next::Done } else { Next::Move(slot, preparation.node) });
    }
    let mut successors = slots.iter().filter_map(|(history, _)| history.successor()).filter(|it| it.task.id > after);
    if let Some(next) = successors.next() {
        return Some(next.task.node.map_or(Next::Done, |node| Next::Move(next.task.slot, node)));
    }
    let is_on_its_way =
        |view: &TaskView<'_>| view.node.is_some() && !view.task.status.state.is_terminal() && !view.serves();
    let placed = slots.iter().filter_map(|(history, _)| history.current()).filter(|view| !view.is_pending());
    let step = uneven::next(service, placed, board);
    Some(match step.and_then(|step| Some((board.state.tasks.get(&step.task)?.slot, step.to))) {
        _ if tasks().any(is_on_its_way) => Next::Wait,
        None => Next::Done,
        Some((slot, node)) => match budget.frees_at.filter(|_| !budget.is_unused()) {
            Some(at) => {
                draft.wake(at);
                Next::Wait
            }
            None => Next::Move(slot, node),
        },
    })
}
