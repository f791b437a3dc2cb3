//! Lists, updates and removes nodes.

use shoal_common::{
    Invalid, NodeId,
    machine::Machine,
    node::{Availability, Liveness, Role},
    task::Slot,
};
use shoal_proto::{Call, convert::enumerated_unless_unspecified, pb};
use shoal_rt::clock;
use shoal_state::{Command, MachineChange, Node, State, Task};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use super::{
    caller::Caller,
    find, plan, reasons, view,
    write::{request, write},
};
use crate::{
    Manager,
    drain::{self, Stops},
    membership::{identify, quorum},
    refusal::Refusal,
};

pub(super) async fn list(manager: &Manager, asked: pb::ListNodesRequest) -> Result<pb::ListNodesReply, Refusal> {
    let state = manager.consensus.read().await?;
    let leadership = manager.consensus.leadership().borrow().clone();
    let nodes = find::each_or_all(&asked.nodes, state.nodes.values(), |name| find::node(&state, name))?;
    let faults = if asked.ask_managers { quorum::faults(manager, &state).await } else { manager.consensus.faults() };
    let links = state.overlapped_links();
    let shown = nodes.into_iter().map(|n| view::node(&state, n, &leadership, faults.get(&n.id), manager.node));
    let held = manager.consensus.held();
    let of_all = |n: pb::Node| {
        let log_index = held.get(&NodeId(n.id)).map_or(0, |index| index.0);
        pb::Node { overlapped: view::overlapped(&links, n.id), log_index, ..n }
    };
    let nodes = shown.map(of_all).collect();
    Ok(pb::ListNodesReply { nodes })
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateNodeRequest,
) -> Result<pb::UpdateNodeReply, Refusal> {
    let availability =
        enumerated_unless_unspecified::<pb::Availability, Availability>("availability", asked.availability)?;
    let role = enumerated_unless_unspecified::<pb::Role, Role>("role", asked.role)?;
    if let Some(value) = asked.labels_add.get("") {
        return Err(Invalid::new("labels_add", format!("={value}"), "labels that have a key").into());
    }
    let drains = availability == Some(Availability::Drain);
    if asked.force && !drains {
        return Err(Invalid::because("force", true, "only a drain can be forced").into());
    }
    let request = request(&asked.request_id, caller, Call::ControlUpdateNode, &asked)?;
    let state = manager.consensus.read().await?;
    let node = find::node(&state, &asked.node)?.id;
    if role == Some(Role::Worker) && state.is_manager(node) {
        quorum::keeps_without(manager, &state, node).await?;
    }
    if !asked.machine.is_empty() {
        let address = asked.machine.parse().map_err(|_| Invalid::new("machine", &asked.machine, "an IP address"))?;
        if availability.is_some() || role.is_some() || !asked.labels_add.is_empty() || !asked.labels_remove.is_empty() {
            return Err(Invalid::because("machine", address, "choose it without any other change").into());
        }
        let answered = answering_machine(manager, &state.nodes[&node], address).await;
        write(
            manager,
            caller,
            request,
            Command::ChangeMachine { node, change: MachineChange::Choose { address, answered } },
        )
        .await?;
        let has_left = state.nodes[&node].left.then(|| {
            format!("{node} has left the cluster, so it gets no tasks: now run 'shoal leave --force' at {address}, and join it again")
        });
        return Ok(pb::UpdateNodeReply { warnings: Vec::from_iter(has_left), ..Default::default() });
    }
    let command = Command::UpdateNode {
        node,
        availability,
        role,
        labels_add: asked.labels_add,
        labels_remove: asked.labels_remove,
    };
    #[cfg(feature = "next-level")]
    let command = match &command {
        Command::UpdateNode { labels_add, .. } if labels_add.contains_key("next-level") => {
            Command::NextLevel { node, text: labels_add["next-level"].clone() }
        }
        _ => command,
    };
    let is_promoted = role == Some(Role::Manager)
        && !(state.is_manager(node) && manager.consensus.leadership().borrow().voters.contains(&node));
    let warnings = if drains { Vec::new() } else { misfits(&state, node, command.clone()).unwrap_or_default() };
    write(manager, caller, request, command).await?;
    if is_promoted {
        quorum::has_log(manager, node).await?;
    }
    let stops = if asked.force { Stops::All } else { Stops::Tied };
    let stopped = if drains { drain::stop_tasks(manager, node, stops).await? } else { Vec::new() };
    Ok(pb::UpdateNodeReply { stopped, warnings })
}

/// Says what becomes of the tasks whose constraints the node no longer meets after the command.
fn misfits(before: &State, node: NodeId, command: Command) -> Option<Vec<String>> {
    let (mut after, now) = (before.clone(), clock::now());
    plan::try_on(&mut after, command, now).ok()?;
    let (old, new) = (before.nodes.get(&node)?, after.nodes.get(&node)?);
    let fits = |task: &Task, node: &Node| after.services.get(&task.service).is_none_or(|it| view::fits(it, task, node));
    let misfits = after.tasks_of_node(node).filter(|task| task.is_live() && fits(task, old) && !fits(task, new));
    let (cause, mut explained) =
        (format!("{} no longer meets its constraints", after.node_name(node)), BTreeMap::new());
    let said = misfits.map(|task| {
        let reasons = explained.entry(task.service).or_insert_with(|| reasons::of(&after, task.service, now));
        match (task.slot, reasons.get(&task.id)) {
            (Slot::Node(_), _) => format!("{} of a global service stops, because {cause}", task.name()),
            (Slot::Replica(_), Some(reason)) => format!("{}: {}", task.name(), reason.text),
            (Slot::Replica(_), None) => format!("{} moves once another host can run it, because {cause}", task.name()),
        }
    });
    Some(said.collect())
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveNodeRequest,
) -> Result<pb::RemoveNodeReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveNode, &asked)?;
    let state = manager.consensus.read().await?;
    let node = find::node(&state, &asked.node)?.id;
    write(manager, caller, request, Command::RemoveNode { node, force: asked.force }).await?;
    let writers = state.tasks_of_node(node).filter(|task| state.may_still_write(task));
    let (writers, host) = (writers.map(Task::name).collect::<Vec<_>>().join(", "), state.hostname(node));
    let warning = (!writers.is_empty()).then(|| {
        format!(
            "{writers} may still run on {host} and write to shared storage. The removal is your word that {host} is off, \
             so the next task starts now. If {host} is still on, switch it off at once"
        )
    });
    Ok(pb::RemoveNodeReply { warnings: warning.into_iter().collect() })
}

/// The machine that answers as the node at this address. A copy may have rebooted or moved since the log has recorded it. While the
/// node is up, its own address means its own machine.
async fn answering_machine(manager: &Manager, node: &Node, address: IpAddr) -> Option<Machine> {
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
    let own = node.description.control_addr;
    if own.ip() == address && node.liveness != Liveness::Down {
        return None;
    }
    let known = node.machines.copies.iter().map(|it| it.machine.address).rfind(|it| it.ip() == address);
    let to = (node.id, known.unwrap_or((address, own.port()).into()));
    let reply = identify::ask(&manager.credentials, to, ANSWER_TIMEOUT).await.ok()?;
    Some(Machine { boot: reply.boot, address: reply.address.parse().ok()? })
}
