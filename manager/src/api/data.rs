//! The data of slots: lists where it is, abandons it, and runs the steps of a move.

use shoal_common::{
    Invalid, NodeId,
    data::{SlotName, Storage},
    service::VolumeName,
};
use shoal_control::Reason;
use shoal_diagnosis::mounts;
use shoal_proto::{
    Call, convert,
    pb::{self, move_data_request::Step},
};
use shoal_rt::clock;
use shoal_state::{Claim, Command, Data, DataChange, State, Task};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    caller::{Caller, CallerState},
    find, plan,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListClaimsRequest,
) -> Result<pb::ListClaimsReply, Refusal> {
    let state = caller.read(manager).await?;
    let mut claims: Vec<(&Claim, &Data)> = match asked.node.as_str() {
        "" => state.claims.values().filter_map(|claim| Some((claim, claim.data.as_ref()?))).collect(),
        node => state.claims_on(find::node(&state, node)?.id).collect(),
    };
    claims.sort_by_key(|(claim, data)| (&claim.of, &data.storage));
    Ok(pb::ListClaimsReply { claims: claims.into_iter().map(|(claim, data)| shown(&state, claim, data)).collect() })
}

pub(super) async fn list_mounts(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListMountsRequest,
) -> Result<pb::ListMountsReply, Refusal> {
    let (state, mut reply) = (caller.read(manager).await?, pb::ListMountsReply::default());
    for name in BTreeSet::from_iter(&asked.services) {
        let (service, whole) = (find::service(&state, name)?, state.whole());
        reply.mounts.extend(mounts::rows(whole, service));
        reply.notes.extend(mounts::notes(whole, service));
        reply.notes.extend(shoal_control::on_mount_points(service, whole));
        reply.notes.extend(mounts::of_schedule(whole, service));
    }
    Ok(reply)
}

fn shown(state: &State, claim: &Claim, data: &Data) -> pb::Claim {
    let condition = match (state.is_present(data), data.lease) {
        (false, _) if is_unchecked(state, data) => "unchecked",
        (false, _) => "missing",
        (true, Some(_)) => "moving",
        (true, None) => "present",
    };
    let used = state.is_used(claim);
    pb::Claim {
        slot: claim.of.to_string(),
        volume: data.storage.to_string(),
        copy: data.instance.map(|instance| instance.0),
        node: data.node.0,
        host: data.host.clone(),
        state: condition.to_owned(),
        used,
        global: claim.of.is_global(),
        for_rollback: used && !is_mounted(state, claim),
    }
}

/// Whether the data is a directory of which its host says nothing. Hosts check only the paths that services mount.
fn is_unchecked(state: &State, data: &Data) -> bool {
    let Storage::Directory(path) = &data.storage else { return false };
    state.nodes.get(&data.node).is_some_and(|node| !node.left)
        && state.paths.get(&data.node).is_none_or(|paths| !paths.contains_key(path))
}

/// Whether a version that the service's slots have mounts the claim's data.
fn is_mounted(state: &State, claim: &Claim) -> bool {
    state.find_service(claim.of.service.as_str()).is_some_and(|it| it.specs().any(|spec| claim.counts_for(spec)))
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
    let state = caller.read(manager).await?;
    let lease = |renews| DataChange::Lease { token, node: from, volumes: volumes.clone(), renews, to: Some(to) };
    let change = match asked.step() {
        Step::Unspecified => return Err(Invalid::new("step", asked.step, "begin, renew, cancel or finish").into()),
        Step::Begin => {
            check_move(&state, from, to, &volumes)?;
            let (leased, _) =
                plan::try_for(&state, caller, Command::ChangeData { change: lease(false) }, clock::now())?;
            waiting(&caller.knowing(leased.into()), from, token)?;
            lease(false)
        }
        Step::Renew => lease(true),
        Step::Cancel => DataChange::Release { token, node: from },
        Step::Finish => DataChange::Move { token, from, to, instances: convert::instances(&asked.copies)? },
    };
    write(manager, caller, request, Command::ChangeData { change }).await?;
    let state = caller.read(manager).await?;
    let names = |slots: BTreeSet<&SlotName>| slots.into_iter().map(ToString::to_string).collect();
    let leased = || leased(&state, from, token).map(|(claim, _)| claim);
    Ok(pb::MoveDataReply {
        slots: names(leased().map(|claim| &claim.of).collect()),
        stopping: names(leased().filter(|it| users(&state, from, it).next().is_some()).map(|it| &it.of).collect()),
        waiting: match asked.step() {
            Step::Renew => waiting(&state, from, token)?,
            Step::Unspecified | Step::Begin | Step::Cancel | Step::Finish => Vec::new(),
        },
    })
}

fn is_among(data: &Data, volumes: &BTreeSet<VolumeName>) -> bool {
    data.storage.volume().is_some_and(|volume| volumes.contains(volume))
}

/// The claims whose slots the move stops.
fn leased(state: &State, from: NodeId, token: u64) -> impl Iterator<Item = (&Claim, &Data)> {
    let is_leased = move |data: &Data| data.lease.is_some_and(|lease| lease.token == token);
    state.claims_on(from).filter(move |(claim, data)| is_leased(data) && is_mounted(state, claim))
}

/// The tasks that have not ended, and mount the claim's data on this node.
fn users<'a>(state: &'a State, node: NodeId, claim: &'a Claim) -> impl Iterator<Item = &'a Task> {
    state.tasks_of_node(node).filter(|task| {
        (&task.service_name, task.slot) == (&claim.of.service, claim.of.slot)
            && !task.status.state.is_terminal()
            && task.uses(&claim.source)
    })
}

/// Says why tasks of the move still run. Refuses the move if one of them is blocked.
fn waiting(state: &CallerState, from: NodeId, token: u64) -> Result<Vec<String>, Refusal> {
    let (mut said, mut explained) = (BTreeSet::new(), BTreeMap::new());
    for (claim, data) in leased(state, from, token) {
        for task in users(state, from, claim).filter(|task| task.is_live()) {
            let Some(service) = state.services.get(&task.service) else { continue };
            let explain = || shoal_control::explain(service, state.whole(), clock::now());
            let Some(Reason { text, is_blocked }) = explained.entry(service.id).or_insert_with(explain).get(&task.id)
            else {
                continue;
            };
            let mut why = format!("{} {text}", claim.of);
            state.redact([&mut why]);
            if *is_blocked {
                return Err(Refusal::Immovable { volume: data.storage.to_string(), why });
            }
            said.insert(why);
        }
    }
    Ok(said.into_iter().collect())
}

/// Refuses a move after which a slot could not run. A slot without a running task has no preparation that would show this.
fn check_move(state: &State, from: NodeId, to: NodeId, volumes: &BTreeSet<VolumeName>) -> Result<(), Refusal> {
    let target = find::node(state, &to.to_string())?;
    let host = &target.description.hostname;
    for (claim, data) in state.claims_on(from).filter(|(_, data)| is_among(data, volumes)) {
        let service = state.find_service(claim.of.service.as_str());
        let Some(service) = service.filter(|_| is_mounted(state, claim) && state.is_present(data)) else { continue };
        let stays = |other: &&Data| other.node != to && !(other.node == from && is_among(other, volumes));
        let why = match state.data_of(claim.of.clone(), &service.spec).find(stays).map(|other| &other.storage) {
            _ if claim.of.is_global() => "belongs to a global service, so it stays on its host".to_owned(),
            Some(Storage::Volume(other)) => format!("also has volume {other}; move them together"),
            Some(Storage::Directory(path)) => format!(
                "also has directory {path}; scale its service to 0, copy the directory to {host}, and run 'shoal volume \
                 abandon {} {path}' first",
                claim.of
            ),
            None if !target.is_schedulable() => format!("could not start on {host}, which is not ready and active"),
            None if !shoal_control::meets_constraints(target, &service.spec.placement) => {
                format!("could not start on {host}, which does not meet its constraints")
            }
            None => continue,
        };
        return Err(Refusal::Immovable { volume: data.storage.to_string(), why: format!("{} {why}", claim.of) });
    }
    Ok(())
}
