//! Whether a slot would survive the loss of its host: what the log says of that, and the dry run of its restore.

use shoal_common::{
    Name, NodeId,
    data::SlotName,
    node::Liveness,
    snapshot::{Listing, Part},
};
use shoal_state::{SnapshotChange, State};

use super::{
    catalog::{Catalog, Undecided},
    choice::{Occasion, choose},
    target::restore_target,
};
use crate::meets_constraints;

/// Why a slot with a schedule could not be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// The names of the volumes that its newest snapshot lacks.
    Unsaved(String),
    /// No other host could take it, for this reason.
    NoHost(String),
}

/// What the log alone can tell. A cluster of one host, and a global service, have no other host by design.
pub fn gap(state: &State, slot: &SlotName) -> Option<Gap> {
    let unsaved = Vec::from_iter(state.unsaved_volumes(slot).into_iter().map(String::from));
    if !unsaved.is_empty() {
        return Some(Gap::Unsaved(unsaved.join(", ")));
    }
    restore_target(&without_own_host(state, slot)?, slot, None).err().map(Gap::NoHost)
}

/// Whether the user has chosen that the slot's data has only its own host: no other meets the constraints of all that mount it.
pub fn is_bound_by_constraints(state: &State, slot: &SlotName) -> bool {
    let (volumes, own) = (state.snapshot_volumes(slot), state.snapshot_source(slot).ok());
    let used = state.claims_of_instances(&volumes).filter(|claim| state.is_used(claim));
    let users = Vec::from_iter(used.filter_map(|claim| state.services.named(claim.of.service.as_str())));
    let mut others = state.nodes.values().filter(|node| !node.left && Some(node.id) != own).peekable();
    others.peek().is_some() && others.all(|node| users.iter().any(|it| !meets_constraints(node, &it.spec.placement)))
}

/// Whether other hosts could take the slot, and none of these has room for its data.
pub fn lacks_room(state: &State, slot: &SlotName, has_room: &dyn Fn(NodeId) -> bool) -> bool {
    let Some(mut after) = without_own_host(state, slot) else { return false };
    if restore_target(&after, slot, None).ok().is_none_or(has_room) {
        return false;
    }
    for id in state.nodes.keys().filter(|id| !has_room(**id)) {
        after.nodes.get_mut(id).into_iter().for_each(|node| node.liveness = Liveness::Down);
    }
    restore_target(&after, slot, None).is_err()
}

fn without_own_host(state: &State, slot: &SlotName) -> Option<State> {
    let own = state.snapshot_source(slot).ok().filter(|_| state.nodes.len() > 1 && !slot.is_global())?;
    let mut after = state.clone();
    after.nodes.get_mut(&own)?.liveness = Liveness::Down;
    Some(after)
}

/// What the restores of all slots of the service would read. It is refused if one of them would be.
pub fn dry_run(state: &State, service: &Name, catalog: &Catalog) -> Result<Vec<Part>, Undecided> {
    let mut parts = Vec::new();
    for slot in state.services.named(service.as_str()).into_iter().flat_map(|it| state.snapshot_slots(it)) {
        // Its first snapshot asks for another check.
        let (unsaved, mut saved) = (state.unsaved_volumes(&slot), state.snapshot_volumes(&slot));
        saved.retain(|name, _| !unsaved.contains(name));
        if saved.is_empty() {
            continue;
        }
        let refused = |why| Undecided::Refused(format!("{slot} could not be restored: {why}"));
        let plan = match choose(state, &slot, Occasion::Check, catalog) {
            Ok(choice) => choice.plan,
            Err(Undecided::Refused(why)) => return Err(refused(why)),
            Err(lacking) => return Err(lacking),
        };
        if let Some(volume) = saved.keys().find(|name| !plan.volumes.contains_key(*name)) {
            return Err(refused(format!("no snapshot has volume {volume}; run 'shoal snapshot create {slot}'")));
        }
        parts.extend(plan.parts);
        restore_target(state, &slot, None).map_err(refused)?;
    }
    Ok(parts)
}

/// Notes the slots of which the log knows a snapshot, and the repository none. `state` must be older than the listing.
pub fn missing(state: &State, service: &Name, listing: &Listing) -> Vec<SnapshotChange> {
    let has_none = |slot: &SlotName| {
        let host = slot.to_string();
        listing.unreadable.is_empty() && listing.snapshots.iter().all(|it| it.host != host)
    };
    let slots = state.snapshots.slots.iter().filter(|(slot, _)| slot.service == *service && has_none(slot));
    let known = slots.filter_map(|(slot, record)| Some((slot.clone(), record.newest.as_ref()?.0.id.clone())));
    known.map(|(slot, snapshot)| SnapshotChange::NoteMissing { slot, snapshot }).collect()
}
