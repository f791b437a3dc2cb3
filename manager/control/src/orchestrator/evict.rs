//! Which tasks must leave their node.

use shoal_common::node::Availability;
use shoal_state::{Service, State};

use crate::{board::TaskView, scheduler::filter};

/// Why a live task must leave its node at once: its data is being moved, or it is on the wrong node and serves nobody.
/// Tasks that serve leave a few at a time ([`super::moves`]).
pub(super) fn reason(service: &Service, view: &TaskView<'_>, state: &State) -> Option<String> {
    let node = view.node?;
    if view.task.has_claimed || !view.task.instances.is_empty() {
        let mut data = state.claims_of_slot(view.task.slot_name()).filter(|c| c.counts_for(&service.spec));
        if let Some(leased) = data.find_map(|claim| claim.data.as_ref().filter(|data| data.lease.is_some())) {
            return Some(format!("its volume {} is being moved", leased.volume));
        }
    }
    if node.availability == Availability::Drain && service.spec.job.is_some() {
        return Some(format!("{} is drained", node.description.hostname));
    }
    unmet(service, view).filter(|_| service.spec.job.is_some() || !view.is_running())
}

/// The constraint that the task's node fails. Reservations and `max_replicas_per_node` only count when a task is placed.
pub(super) fn unmet(service: &Service, view: &TaskView<'_>) -> Option<String> {
    let node = view.node?;
    let constraint = service.spec.placement.constraints.get(filter::unmet(node, &service.spec.placement)?)?;
    Some(format!("{} does not meet {constraint}", node.description.hostname))
}
