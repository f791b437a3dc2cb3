//! Services with one task on every node that fits.
//!
//! On a node that is down, the slot stays empty. A node that is paused or has not sent a heartbeat yet keeps its task.
//! A node that is drained, does not meet a constraint or cannot run the image has none. A node without enough resources
//! still has a slot: its task is pending and says why.

use shoal_common::{
    node::{Availability, Liveness},
    task::Slot,
};
use shoal_state::{Service, State};

use super::Slots;
use crate::{place::Place, scheduler::filter};

pub(super) fn slots<'s, 'a>(
    service: &Service,
    places: impl Iterator<Item = Place<'s, 'a>>,
    state: &State,
) -> Slots<'s, 'a> {
    let mut slots = Slots::default();
    let mut places = places.peekable();
    // Slots sort replicas first.
    while let Some(place) = places.next_if(|place| matches!(place.slot(), Slot::Replica(_))) {
        slots.surplus.push((place, "the service is global now".to_owned()));
    }
    for node in state.nodes.values() {
        let slot = Slot::Node(node.id);
        while let Some(gone) = places.next_if(|place| place.slot() < slot) {
            slots.surplus.push((gone, NODE_GONE.to_owned()));
        }
        let place = places.next_if(|place| place.slot() == slot);
        let unmet = filter::unmet(node, &service.spec.placement);
        let usable = node.liveness == Liveness::Ready && node.availability == Availability::Active;
        // A task that has its node stays: an update to an image for another platform fails there before it stops the task.
        let is_placed = place.and_then(|place| place.current()).is_some_and(|seen| !seen.is_pending());
        if !is_placed && !node.description.runs_any(&service.spec.placement.platforms) {
            slots.vacated.extend(place.map(|place| (place, format!("{} cannot run its image", node.id))));
            continue;
        }
        match (place, unmet) {
            (None, None) if usable => slots.fresh.push(slot),
            (None, _) => {}
            (Some(place), Some(index)) => {
                let what = service.spec.placement.constraints.get(index);
                let what = what.map_or_else(String::new, |constraint| constraint.to_string());
                slots.vacated.push((place, format!("{} does not meet {what}", node.id)));
            }
            (Some(place), None) if node.availability == Availability::Drain => {
                slots.vacated.push((place, format!("{} is drained", node.id)));
            }
            (Some(place), None) if usable => slots.filled.push(place),
            // Its task is lost, and a pending one must not go on waiting for the node.
            (Some(place), None) if node.liveness == Liveness::Down && place.current().is_some() => {
                slots.vacated.push((place, format!("{} is down", node.id)));
            }
            (Some(place), None) => slots.held.push(place),
        }
    }
    slots.surplus.extend(places.map(|place| (place, NODE_GONE.to_owned())));
    slots
}

const NODE_GONE: &str = "its node was removed from the cluster";
