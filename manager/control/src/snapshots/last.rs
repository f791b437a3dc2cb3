//! The last snapshot of a slot that a drain or a scale has stopped. It follows the stop, so it can never block it.

use shoal_common::{LogIndex, data::SlotName, node::Availability, service::Mode};
use shoal_state::{State, Task};

/// The entry in which the slot has stopped, if it stays stopped and lacks a snapshot since. An update needs none, because
/// the next task follows at once.
pub fn awaited(state: &State, slot: &SlotName) -> Option<LogIndex> {
    let stopped = state.snapshots.slots.get(slot)?.stopped?;
    let service = state.services.named(slot.service.as_str()).filter(|it| it.spec.snapshots.interval().is_some())?;
    let is_drained = |node| state.nodes.get(node).is_some_and(|node| node.availability == Availability::Drain);
    let live = || state.tasks_of_service(service.id).filter(|task| task.is_live());
    let is_surplus = match service.spec.mode {
        Mode::Replicated { replicas } => live().count() >= replicas as usize && live().all(|it| it.slot != slot.slot),
        Mode::Global => false,
    };
    (is_surplus || state.snapshot_data(slot).any(|(_, data, _)| is_drained(&data.node))).then_some(stopped)
}

/// The slot's task that may still write on a drained host. A drain does not wait for it if that host is silent.
pub fn writer<'s>(state: &'s State, slot: &SlotName) -> Option<&'s Task> {
    let service = state.services.named(slot.service.as_str())?;
    let is_drained = |node| state.nodes.get(&node).is_some_and(|node| node.availability == Availability::Drain);
    let has_data = |node| state.snapshot_data(slot).any(|(_, data, _)| data.node == node);
    state.tasks_of_service(service.id).find(|task| {
        task.slot == slot.slot
            && !task.status.state.is_terminal()
            && task.node.is_some_and(|node| is_drained(node) && has_data(node))
    })
}
