//! Registers and releases a host's containers of other runtimes.

use shoal_common::{
    Invalid, Mtu, NodeId, WorkloadId,
    guest::{GuestKey, GuestSpec, NO_MOVED_MACVLAN, Wiring},
    network::Driver,
    port::PortSpec,
};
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
    if asked.only_ports {
        return publish(manager, caller, spec).await;
    }
    let make = |state: &CallerState| {
        if state.guests_of_node(node).count() >= CONTAINERS {
            let node = state.node_name(node);
            return Err(Refusal::TooMuch(format!("{node} already has {CONTAINERS} containers of other runtimes")));
        }
        let mut spec = guest_spec(spec.clone(), |name| find::network(state, name, node).map(|n| n.id))?;
        if spec.wiring == Wiring::Moved {
            let network = state.networks.get(&spec.attachment.network);
            if let Some(network) = network.filter(|it| matches!(it.spec.driver, Driver::Macvlan(_))) {
                return Err(Invalid::because("network", network.name(), NO_MOVED_MACVLAN).into());
            }
            // Docker repeats a container's ports for each of its networks, and does not say which container it means.
            // It names them again for the endpoint that should have them, and a real conflict shows then.
            let has_them =
                |other: &GuestSpec| other.wiring == spec.wiring && other.ports == spec.ports && other.key != spec.key;
            if state.guests_of_node(node).any(|it| has_them(&it.assigned.spec)) {
                spec.ports.clear();
            }
        }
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

async fn publish(manager: &Manager, caller: Caller, spec: pb::GuestSpec) -> Result<pb::TakeGuestReply, Refusal> {
    let key = GuestKey { container: spec.container.parse()?, link: spec.link.parse()? };
    let ports = spec.ports.into_iter().map(PortSpec::try_from).collect::<Result<Vec<_>, _>>()?;
    let state = caller.read(manager).await?;
    let guest = state.find_guest(caller.node, &key).ok_or_else(|| find::unknown("guest", &key.to_string()))?;
    let id = guest.id;
    if guest.assigned.spec.ports != ports {
        let make = |_: &CallerState| Ok((Command::PublishGuest { guest: id, ports: ports.clone() }, ()));
        write_on(manager, caller, new_request(), Some(caller.read_here(manager)), 1, make).await?;
    }
    Ok(pb::TakeGuestReply { id: id.0, mtu: 0 })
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
