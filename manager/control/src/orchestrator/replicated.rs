//! Services of N replicas: which slots they have.
//!
//! A slot belongs to the service while it has a live task, after its task ended by itself (it may be restarted, or is
//! complete), and while it is between a replaced task and the next. If there are too few slots, the lowest free
//! numbers are added, so a new service has 1 to N. If there are too many, the order of preference is:
//!
//! 1. running tasks, then tasks that do not run yet, then empty slots;
//! 2. the first task in each branch of the placement preferences, then the second, then the third …
//! 3. the same for each node: the most crowded nodes lose tasks first;
//! 4. the lower slot number.
//!
//! So after scaling down, some numbers may be above the replica count.
//!
//! A slot's number is part of what identifies its data. So a service with data loses its highest slots, and a slot
//! with data keeps its number.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    NodeId,
    limits::tasks_max,
    task::{DesiredState, Slot},
};
use shoal_state::{Service, State};

use super::Slots;
use crate::{
    board::TaskView,
    drain,
    history::SlotHistory,
    restart,
    scheduler::branch::{self, Path},
    slot_data::is_tied,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Running,
    OnItsWay,
    Empty,
}

pub(super) fn slots<'s, 'a>(
    service: &Service,
    histories: impl Iterator<Item = SlotHistory<'s, 'a>>,
    replicas: u32,
    state: &State,
) -> Slots<'s, 'a> {
    let mut slots = Slots::default();
    let wanted = replicas as usize;
    let mut ours: Vec<(Rank, SlotHistory<'s, 'a>)> = Vec::new();
    for history in histories {
        match (history.slot(), rank(service, &history, state)) {
            (Slot::Replica(_), Some(rank)) => ours.push((rank, history)),
            (Slot::Replica(_), None) => slots.surplus.push((history, String::new())),
            (Slot::Node(_), _) => slots.surplus.push((history, "the service is not global any more".to_owned())),
        }
    }
    if ours.len() > wanted {
        for history in surplus(service, &mut ours, wanted, state) {
            slots.surplus.push((history, format!("the service was scaled down to {replicas}")));
        }
    }
    let taken: BTreeSet<Slot> =
        if ours.len() < wanted { ours.iter().map(|(_, history)| history.slot()).collect() } else { BTreeSet::new() };
    // The API refuses more tasks than the limit, but the log of an earlier release may ask for millions.
    let (missing, free_capacity) =
        (wanted.saturating_sub(ours.len()), tasks_max(state.nodes.len()).saturating_sub(state.filled_slots()));
    slots.are_too_few = missing > free_capacity;
    slots.fresh = (1..=u32::MAX)
        .map(Slot::Replica)
        .filter(|slot| !taken.contains(slot))
        .take(missing.min(free_capacity))
        .collect();
    slots.filled = ours.into_iter().map(|(_, history)| history).collect();
    // A number that is used again continues its history.
    let again = slots.surplus.extract_if(.., |(history, _)| slots.fresh.binary_search(&history.slot()).is_ok());
    let again: BTreeMap<Slot, SlotHistory<'s, 'a>> = again.map(|(history, _)| (history.slot(), history)).collect();
    slots.fresh.retain(|slot| !again.contains_key(slot));
    slots.filled.extend(again.into_values());
    slots.filled.sort_by_key(SlotHistory::slot);
    slots
}

/// Ranks a slot for a scale-down. `None` if the slot does not belong to the service (any more).
fn rank(service: &Service, history: &SlotHistory<'_, '_>, state: &State) -> Option<Rank> {
    if history.current().is_some() {
        return Some(if history.live().any(|view| view.serves()) { Rank::Running } else { Rank::OnItsWay });
    }
    let is_replaced = state.preparations.contains_key(&(service.id, history.slot()));
    // The history is what keeps such a job from starting again.
    let has_started =
        history.tasks().iter().any(|view| restart::is_only_start(service, service.spec_version, view.task))
            || drain::is_cut_short(state, &history.last());
    let awaits = history.last().task.desired == DesiredState::Running || is_replaced || has_started;
    awaits.then_some(Rank::Empty)
}

/// Cuts `ours` down to the best `wanted` and returns the rest.
fn surplus<'s, 'a>(
    service: &Service,
    ours: &mut Vec<(Rank, SlotHistory<'s, 'a>)>,
    wanted: usize,
    state: &State,
) -> Vec<SlotHistory<'s, 'a>> {
    let writes_shared = |view: TaskView<'_>| {
        view.task.node.is_some_and(|node| view.task.spec.mounts().any(|mount| state.writes_shared(node, mount)))
    };
    let has_own_part = service.spec.has_single_writers() && ours.iter().any(|(_, it)| writes_shared(it.newest()));
    if is_tied(service, state) || has_own_part {
        ours.sort_by_key(|(_, history)| history.slot());
        return ours.split_off(wanted).into_iter().map(|(_, history)| history).collect();
    }
    ours.sort_by_key(|(rank, history)| (*rank, history.slot()));
    let mut on_node: BTreeMap<Option<NodeId>, usize> = BTreeMap::new();
    let mut ordered: Vec<(Rank, usize, SlotHistory<'s, 'a>)> = ours
        .drain(..)
        .map(|(rank, history)| {
            let nth = on_node.entry(history.current().and_then(|view| view.node).map(|node| node.id)).or_default();
            *nth += 1;
            (rank, *nth, history)
        })
        .collect();
    ordered.sort_by_key(|(rank, nth, history)| (*rank, *nth, history.slot()));
    let placement = &service.spec.placement;
    if !placement.preferences.is_empty() {
        let mut in_branch: BTreeMap<Option<Path>, usize> = BTreeMap::new();
        for (_, nth, history) in &mut ordered {
            let node = history.current().and_then(|view| view.node);
            let in_this = in_branch.entry(node.map(|node| branch::path(node, placement))).or_default();
            *in_this += 1;
            *nth = *in_this;
        }
        // The sort is stable, so the order within a branch stays.
        ordered.sort_by_key(|(rank, nth, _)| (*rank, *nth));
    }
    let rest = ordered.split_off(wanted);
    ours.extend(ordered.into_iter().map(|(rank, _, history)| (rank, history)));
    rest.into_iter().map(|(_, _, history)| history).collect()
}
