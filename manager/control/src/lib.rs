//! What to propose next: a pure function of the state and the time.
//!
//! The leader calls [`decide`] when the state has changed or [`Decision::wake_at`] has come, proposes the result, and
//! calls it again. The result depends only on the state and the time, so a new leader continues where the old one
//! stopped, and a command that was lost or refused is decided again. A [`Survey`] gives the same result, but only
//! examines what has changed since its last decision. Only [`Liveness`], [`Leases`] and [`deadlines`] have a memory of their
//! own: how long each node has been silent or idle, by this leader's clock.
//!
//! Start reading at [`decide`], then `survey` (which services to examine), `orchestrator` (which tasks there should be)
//! and `scheduler` (on which node).

#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(test)]
extern crate self as shoal_control;

mod board;
pub mod certificates;
mod consequences;
pub mod deadlines;
mod draft;
pub mod drain;
pub mod floating;
mod history;
#[cfg(test)]
#[path = "../tests/decide/lab.rs"]
mod lab;
mod leases;
pub mod liveness;
pub mod one_off;
mod orchestrator;
mod reaper;
pub mod release;
mod restart;
mod scheduler;
mod selection;
mod slot_data;
mod slot_state;
mod slots;
pub mod snapshots;
mod survey;
mod unnamed;

use shoal_common::{TaskId, Timestamp, preparation::PreparationStatus, service::Placement};
use shoal_state::{Command, Node, Service, State};
use std::collections::BTreeMap;

pub use consequences::{
    Consequences, Intent, Rollback,
    images::refusals as image_refusals,
    networks::{of_network as network_warnings, of_silent_hosts as silent_hosts_warning},
};
pub use draft::{BATCH_CHANGES, ENTRY_CHANGES, Reason};
pub use leases::Leases;
pub use liveness::Liveness;
pub use orchestrator::{
    job::{may_run_again, run_is_over},
    order::waits_for,
    preparation::preparing,
};
pub use reaper::HISTORY_PER_SLOT;
pub use scheduler::{check_spare_capacity, on_mount_points, sharers, sharing, uneven};
pub use slot_data::may_convert_any;
pub use slot_state::{SlotState, slot_states};
pub use slots::{completed_slots, excused_nodes, wanted_slots};
pub use survey::Survey;

/// What the leader should propose now, and when to decide again if nothing changes until then.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// The commands to propose, in this order. Each has at most [`ENTRY_CHANGES`] changes, and together they have at
    /// most [`BATCH_CHANGES`]. If there is more to do, the next call returns it.
    pub commands: Vec<Command>,
    /// The end of the first delay, proof or timeout that a decision waits for.
    pub wake_at: Option<Timestamp>,
}

/// Whether the node meets every constraint.
pub fn meets_constraints(node: &Node, placement: &Placement) -> bool {
    scheduler::filter::unmet(node, placement).is_none()
}

/// Decides which tasks are created, placed, ended and forgotten.
///
/// `now` is the wall clock, because it is compared with times in the log. The order matters where the batch is cut off:
/// first lost tasks, then the services by age, then the tasks of removed services, then the tasks to forget.
pub fn decide(state: &State, now: Timestamp) -> Decision {
    Survey::default().decide(state, now)
}

/// Says why the slots of a service are not at their goals. Each reason belongs to the task that stays, or that was the
/// last of its slot. A pending task has none, because its status says why it waits.
///
/// The reasons are those of the present decision, so they need no entry in the log and are never out of date.
pub fn explain(service: &Service, state: &State, now: Timestamp) -> BTreeMap<TaskId, Reason> {
    let mut tasks: Vec<_> = state.tasks_of_service(service.id).map(|task| board::TaskView::of(state, task)).collect();
    let mut draft = draft::Draft::explaining();
    orchestrator::decide(service, &mut tasks, &mut board::Board::of(state), now, &mut draft);
    draft.into_reasons()
}

/// Why a task stays on a stalled host although its successor is prepared, unless that counts as blocked.
pub fn stalled_switch(service: &Service, state: &State, now: Timestamp) -> Option<String> {
    let prepared = state.preparations_of_service(service.id).filter(|(_, it)| it.status == PreparationStatus::Done);
    let mut old = prepared.filter_map(|(_, it)| state.tasks.get(&it.old));
    let task = old.find(|task| task.node.and_then(|id| state.nodes.get(&id)).is_some_and(|it| state.is_stalled(it)))?;
    let reason = explain(service, state, now).remove(&task.id).filter(|it| !it.is_blocked)?;
    Some(format!("{} {}", task.name(), reason.text))
}
