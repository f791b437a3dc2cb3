//! The slots that are between two tasks. The host of the last one keeps their memory, CPU, generic resources and host ports, or a
//! pending task would take a place that may be the slot's only one.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    LogIndex, NodeId, ServiceId,
    task::{Slot, TaskState},
};
use shoal_state::{Service, State, Task};

use super::filter;
use crate::{
    board::{TaskView, reserves},
    history::SlotHistory,
    restart::{self, Replace},
    slot_data::is_claimed_on,
};

/// The slots that rest on one node, each with the version of its last task.
pub(super) type Slots = BTreeMap<(ServiceId, Slot), LogIndex>;

/// The resting slots of one state. Each node and each service is examined once, when it first matters.
#[derive(Debug, Default)]
pub(super) struct Resting {
    nodes: BTreeSet<NodeId>,
    services: BTreeSet<ServiceId>,
    slots: BTreeMap<NodeId, Slots>,
}

impl Resting {
    pub(super) fn on(&mut self, node: NodeId, state: &State) -> &Slots {
        if self.nodes.insert(node) {
            let ended = state.tasks_of_node(node).filter(|task| awaits_next(task, state));
            for service in ended.filter_map(|task| state.services.get(&task.service)) {
                if may_rest(service) && self.services.insert(service.id) {
                    self.examine(service, state);
                }
            }
        }
        self.slots.entry(node).or_default()
    }

    fn examine(&mut self, service: &Service, state: &State) {
        let placed = state.tasks_of_service(service.id).filter(|task| task.node.is_some());
        let mut tasks = Vec::from_iter(placed.map(|task| TaskView::of(state, task)));
        tasks.sort_by_key(|view| (view.task.slot, view.task.id));
        for history in tasks.chunk_by(|a, b| a.task.slot == b.task.slot).map(SlotHistory::new) {
            if let Some(node) = host_of(service, &history, state) {
                let version = history.last().task.spec_version;
                self.slots.entry(node).or_default().insert((service.id, history.slot()), version);
            }
        }
    }
}

/// Whether a slot of the service may keep anything. A job serves nobody, so its next task can wait.
pub(crate) fn may_rest(service: &Service) -> bool {
    service.spec.job.is_none() && service.specs().chain(service.earlier.iter().map(|it| &it.spec)).any(reserves)
}

/// Whether the task has ended by itself, and no task of its slot has a host.
fn awaits_next(task: &Task, state: &State) -> bool {
    let is_pending = |next: &Task| next.status.state == TaskState::Pending;
    task.status.state.is_terminal()
        && TaskView::of(state, task).ended_by_itself()
        && state.task_of_slot(task.service, task.slot).is_none_or(is_pending)
}

/// The node on which the slot rests. A slot that cannot start there again keeps nothing, because it would keep it for ever.
fn host_of(service: &Service, history: &SlotHistory<'_, '_>, state: &State) -> Option<NodeId> {
    let (last, slot) = (history.last(), history.slot());
    let (task, node) = (last.task, last.node?);
    let placement = &service.spec_at(task.spec_version).unwrap_or(&service.spec).placement;
    let suits = filter::unmet(node, placement).is_none() && node.description.runs_any(&placement.platforms);
    // A pending task may wait for anything, so only its data can hold a place for it.
    let is_unplaced = state.task_of_slot(service.id, slot).is_some() && !is_claimed_on(task.node, service, slot, state);
    // A preparation has reserved a place already.
    let has_place = history.current().is_some() || state.preparations.contains_key(&(service.id, slot));
    let restarts =
        || restart::when_to_replace(service, task.spec_version, history, task.status.since) != Replace::Never;
    (last.ended_by_itself() && suits && !is_unplaced && !has_place && restarts()).then_some(node.id)
}
