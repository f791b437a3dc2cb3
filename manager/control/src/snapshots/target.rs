//! Chooses the host on which a slot is restored.

use shoal_common::{
    NodeId,
    data::{SlotName, VolumeInstances},
};
use shoal_state::{Node, Service, State};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    board::{Board, Replaced},
    scheduler::{
        filter::{self, Refusal},
        sentence::{Tally, clause},
    },
};

/// The host that the user has named, else the slot's own if that is up, else the least loaded one that fits. An error
/// says why there is none.
pub fn restore_target(state: &State, slot: &SlotName, named: Option<NodeId>) -> Result<NodeId, String> {
    let volumes = state.snapshot_volumes(slot);
    if volumes.is_empty() {
        return Err("it has no volume that a snapshot includes".to_owned());
    }
    let own = state.snapshot_data(slot).map(|(_, data, _)| data.node).find(|node| state.is_up(*node));
    if let Some(own) = own.filter(|own| named.is_none_or(|named| named == *own)) {
        return state.check_restore_target(slot, own).map(|()| own);
    }
    let mut board = Board::of(state);
    for ((node, _), order) in state.snapshots.orders.iter().filter(|(_, order)| order.assigned.is_fetch()) {
        if let Some(service) = state.services.named(order.assigned.slot.service.as_str()) {
            board.place(*node, service, None);
        }
    }
    let check =
        |node: &Node| takes_users(&board, node, &volumes).and_then(|()| state.check_restore_target(slot, node.id));
    if let Some(named) = named {
        return check(state.nodes.get(&named).ok_or("that host has left the cluster")?).map(|()| named);
    }
    let failed_on = state.snapshots.slots.get(slot).and_then(|record| record.failed_on);
    let mut nodes = Vec::from_iter(state.nodes.values().filter(|node| !node.left));
    let load = |node| board.live(node) as usize + count_waiting(state, node);
    nodes.sort_by_cached_key(|node| (!node.is_schedulable(), Some(node.id) == failed_on, load(node.id)));
    let mut first = None;
    for node in nodes {
        match check(node) {
            Ok(()) => return Ok(node.id),
            Err(why) => drop(first.get_or_insert(why)),
        }
    }
    Err(format!("no host can take it: {}", first.unwrap_or_default()))
}

/// How many slots have their data on the node, and no task there. One that has just been restored is about to get one.
fn count_waiting(state: &State, node: NodeId) -> usize {
    let used = state.claims_on(node).filter(|(claim, _)| state.is_used(claim));
    let mut slots: BTreeSet<&SlotName> = used.map(|(claim, _)| &claim.of).collect();
    for task in state.tasks_of_node(node).filter(|task| task.is_live()) {
        slots.remove(&task.slot_name());
    }
    slots.len()
}

/// Checks that the slot's last restore can be undone, and that its tasks could then run. The error is a sentence.
pub fn check_undo(state: &State, slot: &SlotName) -> Result<(), String> {
    let (undo, back) = state.plan_undo(slot)?;
    let moves =
        state.claims_of_instances(&undo.claimed).filter_map(|it| it.data.as_ref()).any(|data| data.node != back);
    state.nodes.get(&back).filter(|_| moves).map_or(Ok(()), |node| takes_users(&Board::of(state), node, &undo.claimed))
}

/// Checks that all slots which use these volumes could run on the node.
fn takes_users(board: &Board<'_>, node: &Node, volumes: &VolumeInstances) -> Result<(), String> {
    let state = board.state;
    let used = state.claims_of_instances(volumes).filter(|claim| state.is_used(claim));
    let users: BTreeMap<&SlotName, &Service> =
        used.filter_map(|claim| Some((&claim.of, state.services.named(claim.of.service.as_str())?))).collect();
    users.into_iter().try_for_each(|(user, service)| {
        fits(board, node, user, service).map_err(|refusal| {
            let why = clause(refusal, Tally { nodes: 1, most_left: board.left(node, None) }, service);
            format!("{} {why}", node.description.hostname)
        })
    })
}

/// Whether the slot's next task could start on the node, once its present one has ended.
fn fits(board: &Board<'_>, node: &Node, slot: &SlotName, service: &Service) -> Result<(), Refusal> {
    let (state, spec) = (board.state, &service.spec);
    filter::standing(state, node, &spec.placement)?;
    let there = || state.tasks_of_node(node.id).filter(|task| task.service == service.id && task.is_live());
    let others = there().filter(|task| task.slot != slot.slot).count() + board.placed(service.id, node.id) as usize;
    if (1..=others).contains(&(spec.placement.max_replicas_per_node as usize)) {
        return Err(Refusal::Full);
    }
    let old = there().find(|task| task.slot == slot.slot).map(|task| Replaced { task, ends_first: true });
    filter::check_capacity(board, node, spec, old)
}
