//! Registers and releases a host's containers of other runtimes.

use shoal_common::{Invalid, Mtu, NodeId, WorkloadId};
use shoal_proto::{convert::guest_spec, pb};
use shoal_state::{Command, Reply, State, network_mtu};

use super::container::CONTAINERS;
use crate::{
    Manager,
    api::{
        caller::{Caller, CallerState},
        find,
        write::{new_request, reused, write, write_on},
    },
    refusal::Refusal,
};

pub(super) async fn take(
    manager: &Manager,
    caller: Caller,
    asked: pb::TakeGuestRequest,
) -> Result<pb::TakeGuestReply, Refusal> {
    let (node, request) = (caller.node, new_request());
    let spec = asked.spec.ok_or_else(|| Invalid::new("spec", "", "the spec of a guest"))?;
    let make = |state: &CallerState| {
        if state.guests_of_node(node).count() >= CONTAINERS {
            let node = state.node_name(node);
            return Err(Refusal::TooMuch(format!("{node} already has {CONTAINERS} containers of other runtimes")));
        }
        let spec = guest_spec(spec.clone(), |name| find::network(state, name, node).map(|n| n.id))?;
        Ok((Command::TakeGuest { node, spec: Box::new(spec) }, ()))
    };
    let (Reply::Guest(id), ()) = write_on(manager, caller, request, Some(caller.read_here(manager)), 1, make).await?
    else {
        return Err(reused(request));
    };
    let state = manager.consensus.state().borrow().clone();
    let network = state.guests.get(&id).and_then(|g| state.networks.get(&g.assigned.endpoint.network));
    let mtu = network.and_then(|network| network_mtu(&state, network));
    Ok(pb::TakeGuestReply { id: id.0, mtu: mtu.map_or(0, Mtu::get) })
}

pub(super) async fn release(
    manager: &Manager,
    caller: Caller,
    asked: pb::ReleaseGuestsRequest,
) -> Result<pb::ReleaseGuestsReply, Refusal> {
    let node = caller.node;
    let mut guests: Vec<WorkloadId> = asked.ids.iter().copied().map(WorkloadId).collect();
    if !asked.container.is_empty() {
        guests.extend(named(&*manager.consensus.read().await?, node, &asked));
    }
    if guests.is_empty() {
        return Ok(pb::ReleaseGuestsReply { released: 0 });
    }
    let request = new_request();
    let Reply::Made(released) = write(manager, caller, request, Command::ReleaseGuests { node, guests }).await? else {
        return Err(reused(request));
    };
    Ok(pb::ReleaseGuestsReply { released: u32::try_from(released).unwrap_or(u32::MAX) })
}

fn named(state: &State, node: NodeId, asked: &pb::ReleaseGuestsRequest) -> Vec<WorkloadId> {
    let is_named = |guest: &&shoal_state::Guest| {
        let key = &guest.assigned.spec.key;
        key.container.as_str() == asked.container && (asked.link.is_empty() || key.link.as_str() == asked.link)
    };
    state.guests_of_node(node).filter(is_named).map(|guest| guest.id).collect()
}
