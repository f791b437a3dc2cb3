//! Which tasks would have to move for an even spread.
//!
//! Nodes come and go, and tasks stay where they are. A step takes a task from the fullest branch (or node) to the
//! emptiest one that accepts it, if they differ by two or more. So each step makes the spread more even, and the steps
//! come to an end.

use std::{cmp::Reverse, collections::BTreeMap};

use shoal_common::{NodeId, TaskId, service::Mode};
use shoal_state::{Service, State};

use super::{
    branch::{self, Path},
    filter,
};
use crate::{
    board::{Board, TaskView},
    slot_data::is_tied,
    unnamed,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub task: TaskId,
    pub from: NodeId,
    pub to: NodeId,
}

/// A node, with its tasks of the service.
#[derive(Debug)]
struct Spot {
    node: NodeId,
    path: Path,
    tasks: Vec<TaskId>,
    /// How many more tasks the node accepts.
    free_capacity: usize,
}

pub(crate) fn next<'a>(
    service: &Service,
    tasks: impl Iterator<Item = TaskView<'a>>,
    board: &Board<'_>,
) -> Option<Step> {
    step(&spots(service, tasks, board))
}

/// All steps of a rebalance, assuming that nothing else changes.
pub fn steps(service: &Service, state: &State) -> Vec<Step> {
    let board = Board::of(state);
    let tasks = state.tasks_of_service(service.id).map(|task| TaskView::of(state, task)).filter(TaskView::is_live);
    let mut spots = spots(service, tasks, &board);
    let mut all = Vec::new();
    while let Some(next) = step(&spots) {
        for spot in &mut spots {
            if spot.node == next.from {
                spot.tasks.retain(|task| *task != next.task);
            } else if spot.node == next.to {
                spot.tasks.push(next.task);
                spot.free_capacity -= 1;
            }
        }
        all.push(next);
    }
    all
}

/// The nodes that may have tasks of the service.
fn spots<'a>(service: &Service, tasks: impl Iterator<Item = TaskView<'a>>, board: &Board<'_>) -> Vec<Spot> {
    let has_dump = || unnamed::volumes(service, board.state).next().is_some();
    if service.spec.mode == Mode::Global || is_tied(service, board.state) || has_dump() {
        return Vec::new();
    }
    let mut on: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
    for view in tasks {
        on.entry(view.node.map_or(NodeId(0), |node| node.id)).or_default().push(view.task.id);
    }
    let (spec, state) = (&service.spec, board.state);
    let fits = state.nodes.values().filter(|node| filter::standing(state, node, &spec.placement).is_ok());
    let spot = |node: &shoal_state::Node| {
        let tasks = on.remove(&node.id).unwrap_or_default();
        let free_capacity = match spec.placement.max_replicas_per_node {
            _ if node.is_avoided() || filter::check_capacity(board, node, spec, None).is_err() => 0,
            0 => usize::MAX,
            most => (most as usize).saturating_sub(tasks.len()),
        };
        Spot { node: node.id, path: branch::path(node, &spec.placement), tasks, free_capacity }
    };
    fits.map(spot).collect()
}

fn step(spots: &[Spot]) -> Option<Step> {
    let (from, to) = differ(&spots.iter().collect::<Vec<_>>(), 0)?;
    Some(Step { task: *from.tasks.iter().max()?, from: from.node, to: to.node })
}

/// The fullest and the emptiest node, at the first level of placement preferences whose branches are uneven.
fn differ<'s>(spots: &[&'s Spot], level: usize) -> Option<(&'s Spot, &'s Spot)> {
    let most = |spots: &[&'s Spot]| spots.iter().copied().max_by_key(|spot| (spot.tasks.len(), Reverse(spot.node)));
    let least = |spots: &[&'s Spot]| {
        spots.iter().copied().filter(|spot| spot.free_capacity > 0).min_by_key(|spot| (spot.tasks.len(), spot.node))
    };
    if spots.first().is_none_or(|spot| spot.path.len() == level) {
        let (from, to) = (most(spots)?, least(spots)?);
        return (from.tasks.len() >= to.tasks.len() + 2).then_some((from, to));
    }
    let mut branches: BTreeMap<&Option<String>, Vec<&'s Spot>> = BTreeMap::new();
    for spot in spots {
        branches.entry(&spot.path[level]).or_default().push(spot);
    }
    let load = |spots: &[&Spot]| spots.iter().map(|spot| spot.tasks.len()).sum::<usize>();
    let fullest = branches.values().max_by_key(|spots| load(spots))?;
    // Nodes without the label only get what fits nowhere else.
    let open = branches.iter().filter(|(value, spots)| value.is_some() && least(spots).is_some());
    let emptiest = open.map(|(_, spots)| spots).min_by_key(|spots| load(spots));
    match emptiest {
        Some(emptiest) if load(fullest) >= load(emptiest) + 2 => Some((most(fullest)?, least(emptiest)?)),
        Some(_) | None => branches.values().find_map(|spots| differ(spots, level + 1)),
    }
}
