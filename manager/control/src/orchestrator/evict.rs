//! Which tasks must leave their node.

use shoal_common::node::Availability;
use shoal_state::{Service, State};

use crate::{board::Seen, scheduler::filter};

/// Why a live task must leave its node at once: its data is moved, or the node does not meet a constraint. Reservations
/// and `max_replicas_per_node` only count when a task is placed. Tasks leave a drained node in turn ([`super::moves`]), except
/// those of jobs.
pub(super) fn reason(service: &Service, seen: &Seen<'_>, state: &State) -> Option<String> {
    let node = seen.node?;
    if seen.task.has_claimed || !seen.task.copies.is_empty() {
        let mut data = state.claims_of_slot(seen.task.slot_name()).filter(|c| c.counts_for(&service.spec));
        if let Some(held) = data.find_map(|claim| claim.data.as_ref().filter(|data| data.hold.is_some())) {
            return Some(format!("its volume {} is moved", held.volume));
        }
    }
    if node.availability == Availability::Drain && service.spec.job.is_some() {
        return Some(format!("{} is drained", node.id));
    }
    let constraint = service.spec.placement.constraints.get(filter::unmet(node, &service.spec.placement)?)?;
    Some(format!("{} does not meet {constraint}", node.id))
}
