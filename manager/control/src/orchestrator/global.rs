//! Services with one task on every node that fits.
//!
//! A node that is down, is paused or has not sent a heartbeat yet keeps its task, and gets no new one, except that a
//! paused node restarts a task that has ended by itself.
//! A node that is drained, does not meet a constraint or cannot run the image has none. A node without enough resources
//! still has a slot: its task is pending and says why. A node that only the newest version excludes keeps its task until
//! the update is complete.

use shoal_common::{
    node::{Availability, Liveness},
    task::Slot,
};
use shoal_state::{Node, Service, State};

use super::Slots;
use crate::{history::SlotHistory, scheduler::filter, slots::excused_nodes};

pub(super) fn slots<'s, 'a>(
    service: &Service,
    histories: impl Iterator<Item = SlotHistory<'s, 'a>>,
    state: &State,
) -> Slots<'s, 'a> {
    let mut slots = Slots::default();
    let mut histories = histories.peekable();
    // Replica slots sort before those of nodes.
    while let Some(history) = histories.next_if(|history| matches!(history.slot(), Slot::Replica(_))) {
        slots.surplus.push((history, "the service is global now".to_owned()));
    }
    for node in state.nodes.values() {
        let slot = Slot::Node(node.id);
        while let Some(gone) = histories.next_if(|history| history.slot() < slot) {
            slots.surplus.push((gone, NODE_GONE.to_owned()));
        }
        let history = histories.next_if(|history| history.slot() == slot);
        let unmet = filter::unmet(node, &service.spec.placement);
        let usable = node.liveness == Liveness::Ready && node.availability == Availability::Active;
        // The platform check skips a task that already has its node. An update to an image for another platform fails
        // on that node before it stops the task.
        let is_placed = history.and_then(|history| history.current()).is_some_and(|view| !view.is_pending());
        if !is_placed && !node.description.runs_any(&service.spec.placement.platforms) {
            slots.vacated.extend(
                history.map(|history| (history, format!("{} cannot run its image", node.description.hostname))),
            );
            continue;
        }
        match (history, unmet) {
            (None, None) if usable => slots.fresh.push(slot),
            (None, _) => {}
            (Some(history), Some(_)) if keeps_good_version(service, node, state) => {
                let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
                if is_paused && usable { slots.filled.push(history) } else { slots.pinned.push(history) }
            }
            (Some(history), Some(index)) => {
                let what = service.spec.placement.constraints.get(index);
                let what = what.map_or_else(String::new, |constraint| constraint.to_string());
                slots.vacated.push((history, format!("{} does not meet {what}", node.description.hostname)));
            }
            (Some(history), None) if node.availability == Availability::Drain => {
                slots.vacated.push((history, format!("{} is drained", node.description.hostname)));
            }
            (Some(history), None) if usable || (service.spec.job.is_none() && restarts(&history, node)) => {
                slots.filled.push(history)
            }
            // A pending task must not keep waiting for the node.
            (Some(history), None) if node.liveness == Liveness::Down && history.current().is_some() && !is_placed => {
                slots.vacated.push((history, format!("{} is down", node.description.hostname)));
            }
            (Some(history), None) => slots.pinned.push(history),
        }
    }
    slots.surplus.extend(histories.map(|history| (history, NODE_GONE.to_owned())));
    if service.unfinished_update().is_some() {
        slots.broken = excused_nodes(state, service).into_iter().map(Slot::Node).collect();
    }
    slots
}

fn restarts(history: &SlotHistory<'_, '_>, node: &Node) -> bool {
    node.liveness == Liveness::Ready && history.current().is_none() && history.last().ended_by_itself()
}

/// Whether the node suits the last good version of an unfinished update. A writer of shared storage makes way at once, because
/// the new hosts start without waiting for it.
fn keeps_good_version(service: &Service, node: &Node, state: &State) -> bool {
    let good = service.spec_at(state.good_version(service, Slot::Node(node.id)));
    node.availability != Availability::Drain
        && node.liveness != Liveness::Down
        && good.is_some_and(|spec| {
            filter::unmet(node, &spec.placement).is_none() && !spec.mounts().any(|it| state.writes_shared(node.id, it))
        })
}

const NODE_GONE: &str = "its node was removed from the cluster";
