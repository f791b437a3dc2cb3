//! Creates, lists and removes floating addresses.

use shoal_common::{
    Invalid,
    floating::{self, FloatingSpec},
};
use shoal_proto::{Call, pb};
use shoal_state::Command;

use super::{
    caller::Caller,
    find,
    write::{request, write, write_on},
};
use crate::{Manager, refusal::Refusal};

/// The size limit for all constraints of one address. The leader checks each against every host.
const CONSTRAINTS_MAX_BYTES: usize = 4096;

pub(super) async fn create(
    manager: &Manager,
    caller: Caller,
    asked: pb::CreateAddressRequest,
) -> Result<pb::CreateAddressReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlCreateAddress, &asked)?;
    let address = floating::address(&asked.address)?;
    let bytes: usize = asked.constraints.iter().map(String::len).sum();
    if bytes > CONSTRAINTS_MAX_BYTES {
        let expected = format!("at most {CONSTRAINTS_MAX_BYTES} bytes in all");
        return Err(Invalid::new("constraints", format!("{bytes} bytes"), expected).into());
    }
    let constraints: Vec<_> = asked.constraints.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    write_on(manager, caller, request, Some(caller.read_here(manager)), 1, |state| {
        let service = (!asked.service.is_empty()).then(|| find::service(state, &asked.service)).transpose()?;
        let spec = FloatingSpec { service: service.map(|it| it.spec.name.clone()), constraints: constraints.clone() };
        Ok((Command::CreateAddress { address, spec }, ()))
    })
    .await?;
    Ok(pb::CreateAddressReply {})
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    _: pb::ListAddressesRequest,
) -> Result<pb::ListAddressesReply, Refusal> {
    let state = caller.read(manager).await?;
    Ok(pb::ListAddressesReply { addresses: shoal_diagnosis::floating::addresses(state.whole(), state.rights()) })
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveAddressRequest,
) -> Result<pb::RemoveAddressReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveAddress, &asked)?;
    write(manager, caller, request, Command::RemoveAddress { address: floating::address(&asked.address)? }).await?;
    Ok(pb::RemoveAddressReply {})
}
