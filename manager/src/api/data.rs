//! The data of slots: lists where it is, abandons it, and runs the steps of a move.

use shoal_common::{Invalid, NodeId, service::VolumeName};
use shoal_proto::{
    Call, convert,
    pb::{self, move_data_request::Step},
};
use shoal_state::{Claim, Command, Data, DataChange, State};
use std::collections::BTreeSet;

use super::{
    caller::Caller,
    find,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListClaimsRequest,
) -> Result<pb::ListClaimsReply, Refusal> {
    let state = manager.consensus.read().await?;
    let mut claims: Vec<(&Claim, &Data)> = match asked.node.as_str() {
        "" => state.claims.values().filter_map(|claim| Some((claim, claim.data.as_ref()?))).collect(),
        node => state.claims_on(find::node(&state, node)?.id).collect(),
    };
    claims.retain(|(claim, _)| caller.rights(&state).sees(state.object_of_service(claim.of.service.as_str())));
    claims.sort_by_key(|(claim, data)| (&claim.of, &data.volume));
    Ok(pb::ListClaimsReply { claims: claims.into_iter().map(|(claim, data)| shown(&state, claim, data)).collect() })
}

fn shown(state: &State, claim: &Claim, data: &Data) -> pb::Claim {
    let condition = match (state.is_present(data), data.lease) {
        (false, _) => "missing",
        (true, Some(_)) => "moving",
        (true, None) => "present",
    };
    pb::Claim {
        slot: claim.of.to_string(),
        volume: data.volume.to_string(),
        copy: data.instance.map(|instance| instance.0),
        node: data.node.0,
        host: data.host.clone(),
        state: condition.to_owned(),
        used: state.is_used(claim),
        global: claim.of.is_global(),
    }
}

pub(super) async fn abandon(
    manager: &Manager,
    caller: Caller,
    asked: pb::AbandonDataRequest,
) -> Result<pb::AbandonDataReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlAbandonData, &asked)?;
    let volume = (!asked.volume.is_empty()).then(|| asked.volume.parse()).transpose()?;
    write(
        manager,
        caller,
        request,
        Command::ChangeData { change: DataChange::Abandon { slot: asked.slot.parse()?, volume } },
    )
    .await?;
    Ok(pb::AbandonDataReply {})
}

pub(super) async fn step(
    manager: &Manager,
    caller: Caller,
    asked: pb::MoveDataRequest,
) -> Result<pb::MoveDataReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlMoveData, &asked)?;
    let (token, from, to) = (asked.token, NodeId(asked.from), NodeId(asked.to));
    let volumes = asked.volumes.iter().map(|name| name.parse()).collect::<Result<BTreeSet<VolumeName>, _>>()?;
    let lease = |renews| DataChange::Lease { token, node: from, volumes: volumes.clone(), renews };
    let change = match asked.step() {
        Step::Unspecified => return Err(Invalid::new("step", asked.step, "begin, renew, cancel or finish").into()),
        Step::Begin => {
            check_move(&*manager.consensus.read().await?, from, to, &volumes)?;
            lease(false)
        }
        Step::Renew => lease(true),
        Step::Cancel => DataChange::Release { token, node: from },
        Step::Finish => DataChange::Move { token, from, to, instances: convert::instances(&asked.copies)? },
    };
    write(manager, caller, request, Command::ChangeData { change }).await?;
    let state = manager.consensus.read().await?;
    let leased = state.claims_on(from).filter(|(_, data)| data.lease.is_some_and(|lease| lease.token == token));
    let slots: BTreeSet<_> = leased.filter(|(claim, _)| state.is_used(claim)).map(|(claim, _)| &claim.of).collect();
    let up = state.tasks_of_node(from).filter(|task| !task.status.state.is_terminal()).map(|task| task.slot_name());
    let up: BTreeSet<_> = up.collect();
    Ok(pb::MoveDataReply {
        stopping: slots.iter().filter(|slot| up.contains(**slot)).map(ToString::to_string).collect(),
        slots: slots.iter().map(ToString::to_string).collect(),
    })
}

/// Refuses a move after which a slot could not run, before anything is stopped.
fn check_move(state: &State, from: NodeId, to: NodeId, volumes: &BTreeSet<VolumeName>) -> Result<(), Refusal> {
    let target = find::node(state, &to.to_string())?;
    let host = &target.description.hostname;
    for (claim, data) in state.claims_on(from).filter(|(_, data)| volumes.contains(&data.volume)) {
        let service = state.find_service(claim.of.service.as_str());
        let Some(service) = service.filter(|_| state.is_used(claim) && state.is_present(data)) else { continue };
        let stays = |other: &&Data| other.node != to && !(other.node == from && volumes.contains(&other.volume));
        let why = match state.data_of(claim.of.clone(), &service.spec).find(stays) {
            _ if claim.of.is_global() => "belongs to a global service, so it stays on its host".to_owned(),
            Some(other) => format!("also has volume {}; move them together", other.volume),
            None if !target.is_schedulable() => format!("could not start on {host}, which is not ready and active"),
            None if !shoal_control::meets_constraints(target, &service.spec.placement) => {
                format!("could not start on {host}, which does not meet its constraints")
            }
            None => continue,
        };
        return Err(Refusal::Immovable { volume: data.volume.to_string(), why: format!("{} {why}", claim.of) });
    }
    Ok(())
}
