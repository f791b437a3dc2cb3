//! Stops the tasks that a drain cannot move. The orchestrator moves the others, and ends those that they may need until then.

use shoal_common::{NodeId, node::Availability};
use shoal_control::drain::{Stopped, commands, starts_once, stopped};
use shoal_proto::pb;
use shoal_rt::clock;
use shoal_state::{Node, Proposal, State};
use std::collections::{BTreeMap, BTreeSet};

use crate::{Manager, refusal::Refusal};

/// Which tasks of a drained node stop at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stops {
    /// Those that data, constraints or a global service tie to the node.
    Tied,
    /// Also those that no other host can take now. A host that leaves cannot wait for a repair.
    Unmovable,
    All,
}

/// Follows every entry that drains a node, also if the node was drained before.
pub(crate) async fn stop_tasks(manager: &Manager, node: NodeId, stops: Stops) -> Result<Vec<pb::StoppedTask>, Refusal> {
    let state = manager.consensus.read().await?;
    // Another user may have ended the drain already.
    let Some(node) = state.nodes.get(&node).filter(|node| node.availability == Availability::Drain) else {
        return Ok(Vec::new());
    };
    let tasks = match stops {
        Stops::Tied => stopped(&state, node, false),
        Stops::Unmovable => unmovable(&state, node),
        Stops::All => stopped(&state, node, true),
    };
    for command in commands(node, &tasks) {
        manager.consensus.propose(Proposal { by: None, at: clock::now(), request: None, command }).await?.1?;
    }
    Ok(tasks.into_iter().map(|it| pb::StoppedTask { id: it.task.id.0, name: it.task.name(), why: it.why }).collect())
}

/// The tasks of the node that start once, so that its leave would fail them. This needs no quorum, because a leave needs none.
pub(crate) fn running_jobs(manager: &Manager, node: NodeId) -> Vec<String> {
    let state = manager.consensus.state().borrow().clone();
    state
        .tasks_of_node(node)
        .filter(|task| task.is_live() && starts_once(&state, task))
        .map(|task| task.name())
        .collect()
}

fn unmovable<'a>(state: &'a State, node: &Node) -> Vec<Stopped<'a>> {
    let mut tasks = Vec::from_iter(stopped(state, node, false).into_iter().map(|it| Stopped { is_last: false, ..it }));
    let live = || state.tasks_of_node(node.id).filter(|task| task.is_live());
    let services: BTreeSet<_> = live().map(|task| task.service).collect();
    let services = services.iter().filter_map(|id| state.services.get(id));
    let reasons = services.flat_map(|service| shoal_control::explain(service, state, clock::now()));
    let mut blocked: BTreeMap<_, _> = reasons.filter(|(_, reason)| reason.is_blocked).collect();
    tasks.iter().for_each(|tied| drop(blocked.remove(&tied.task.id)));
    tasks.extend(live().filter_map(|task| {
        Some(Stopped { task, why: blocked.remove(&task.id)?.text, is_last: false, is_final: false })
    }));
    tasks
}
