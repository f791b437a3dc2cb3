//! Which tasks a drain stops although no other host can take them.
//!
//! The orchestrator only moves tasks. Those that cannot move end because the user's command says so, and that command
//! names them first.

use shoal_common::task::Slot;
use shoal_state::{Command, Node, State, Task, TaskChange};

use crate::{draft::entries, scheduler::filter};

/// A task that a drain of its node stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopped<'a> {
    pub task: &'a Task,
    /// Why it cannot move, as in `its volume data is on w1`.
    pub why: String,
}

/// The live tasks that data, constraints or a global service tie to the node. With `force`: all of its live tasks.
pub fn stopped<'a>(state: &'a State, node: &Node, force: bool) -> Vec<Stopped<'a>> {
    let live = state.tasks_of_node(node.id).filter(|task| task.is_live());
    let why = |task| tie(state, node, task).or_else(|| force.then(|| "the drain is forced".to_owned()));
    live.filter_map(|task| Some(Stopped { task, why: why(task)? })).collect()
}

/// The commands that end these tasks. They follow the entry that drains the node.
pub fn commands(node: &Node, stopped: &[Stopped<'_>]) -> Vec<Command> {
    let why = format!("{} is drained", node.description.hostname);
    let end = |stopped: &Stopped<'_>| TaskChange::Shutdown { task: stopped.task.id, why: why.clone() };
    entries(stopped.iter().map(end))
}

fn tie(state: &State, node: &Node, task: &Task) -> Option<String> {
    let service = state.services.get(&task.service)?;
    let (spec, host) = (service.spec_at(task.spec_version).unwrap_or(&service.spec), &node.description.hostname);
    if matches!(task.slot, Slot::Node(_)) {
        return Some("its service is global".to_owned());
    }
    if let Some(data) = state.data_of(task.slot_name(), spec).find(|data| data.node == node.id) {
        return Some(format!("its {} is on {host}", data.storage.described()));
    }
    let meets = |node: &Node| filter::unmet(node, &spec.placement).is_none();
    let has_other = state.nodes.values().any(|other| other.id != node.id && !other.left && meets(other));
    (!spec.placement.constraints.is_empty() && !has_other).then(|| "no other host meets its constraints".to_owned())
}
