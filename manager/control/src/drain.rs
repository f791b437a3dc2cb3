//! Which tasks a drain stops although no other host can take them.
//!
//! The user's command names them first, and ends most of them. A task that others may need for their move, such as their database,
//! is left to the orchestrator, which ends it when those have gone. The log records which these are: a task that only a later
//! change ties to the node stays, because nobody was told that it would stop.

use shoal_common::{
    NodeId,
    task::{DesiredState, Slot, TaskState},
};
use shoal_state::{Command, Node, State, Task, TaskChange};

use crate::{board::TaskView, draft::entries, scheduler::filter};

/// A task that a drain of its node stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopped<'a> {
    pub task: &'a Task,
    /// Why it cannot move, as in `its volume data is on w1`.
    pub why: String,
    /// Whether it ends only after the tasks that may need it have moved.
    pub is_last: bool,
    /// Whether its slot gets no other task until a user asks for one.
    pub is_final: bool,
}

/// The live tasks that data, constraints or a global service tie to the node, but for those that start once, which finish
/// there. With `force`: all of its live tasks.
pub fn stopped<'a>(state: &'a State, node: &Node, force: bool) -> Vec<Stopped<'a>> {
    let live = state.tasks_of_node(node.id).filter(|task| task.is_live());
    let is_final = |task| is_lone_run(state, task);
    let forced =
        |task| if is_final(task) { "the drain is forced, and it starts only once" } else { "the drain is forced" };
    let why = |task| tie(state, node, task).or_else(|| force.then(|| forced(task).to_owned()));
    let is_last = |task| !force && may_wait(state, node, task) && is_needed(state, node, task);
    live.filter_map(|task| Some(Stopped { task, why: why(task)?, is_last: is_last(task), is_final: is_final(task) }))
        .collect()
}

/// The commands that end these tasks, now or later. They follow the entry that drains the node.
pub fn commands(node: &Node, stopped: &[Stopped<'_>]) -> Vec<Command> {
    let why = format!("{} is drained", node.description.hostname);
    entries(stopped.iter().flat_map(|it| {
        let mark = (it.is_last || it.is_final).then_some(TaskChange::EndWithDrain { task: it.task.id });
        mark.into_iter().chain((!it.is_last).then(|| TaskChange::Shutdown { task: it.task.id, why: why.clone() }))
    }))
}

/// Whether a drain lets this task finish where it is.
pub fn starts_once(state: &State, task: &Task) -> bool {
    state.services.get(&task.service).is_some_and(|it| it.spec.starts_once()) || is_lone_run(state, task)
}

/// Whether this task may be a migration that is no job. Neither a drain nor the loss of its host repeats it. It may also be a
/// worker, so an update, a rollback and a restore replace it like any other.
pub(crate) fn is_lone_run(state: &State, task: &Task) -> bool {
    let service = state.services.get(&task.service);
    task.node.is_some()
        && service.is_some_and(|it| it.spec.may_be_migration() && it.spec_version == task.spec_version)
        && !state.may_have_snapshots(&task.slot_name())
}

/// Whether this is [such a task](is_lone_run) that a forced drain has ended, or that is lost with its host.
pub(crate) fn is_cut_short(state: &State, view: &TaskView<'_>) -> bool {
    let is_lost = view.lost || view.task.status.state == TaskState::Orphaned;
    let is_wanted = view.task.desired == DesiredState::Running;
    (if is_wanted { is_lost } else { view.task.ends_with_drain }) && is_lone_run(state, view.task)
}

/// Whether the orchestrator ends this task of a drained node without a successor, once it is not [needed](is_needed).
pub(crate) fn may_end_last(state: &State, node: &Node, task: &Task) -> bool {
    task.ends_with_drain && may_wait(state, node, task)
}

/// Whether this is a tied task whose end may wait for others.
fn may_wait(state: &State, node: &Node, task: &Task) -> bool {
    is_lasting_replica(state, task) && tie(state, node, task).is_some()
}

/// Whether a task that is to move shares a network with this one. Its successor has to answer before it ends, and may not be
/// able to without this task. A job that finishes where it is counts too.
pub(crate) fn is_needed(state: &State, node: &Node, task: &Task) -> bool {
    let moves =
        |other: &Task| other.is_serving() && is_lasting_replica(state, other) && tie(state, node, other).is_none();
    let finishes = |other: &Task| other.is_live() && starts_once(state, other);
    task.has_run() && neighbours(state, node.id, task).any(|other| moves(other) || finishes(other))
}

/// The tasks of the node that share a network with this one, which may be among them.
pub(crate) fn neighbours<'a>(state: &'a State, node: NodeId, task: &'a Task) -> impl Iterator<Item = &'a Task> {
    // The default bridge has no names, so tasks do not find each other there.
    let default_bridge = state.default_bridge(node);
    let is_own = move |network| Some(network) != default_bridge && task.networks.iter().any(|it| it.network == network);
    state.tasks_of_node(node).filter(move |other| other.networks.iter().any(|it| is_own(it.network)))
}

fn is_lasting_replica(state: &State, task: &Task) -> bool {
    matches!(task.slot, Slot::Replica(_)) && state.services.get(&task.service).is_some_and(|it| it.spec.job.is_none())
}

fn tie(state: &State, node: &Node, task: &Task) -> Option<String> {
    let service = state.services.get(&task.service)?;
    let (spec, host) = (service.spec_at(task.spec_version).unwrap_or(&service.spec), &node.description.hostname);
    if starts_once(state, task) {
        return None;
    }
    if matches!(task.slot, Slot::Node(_)) {
        return Some("its service is global".to_owned());
    }
    if let Some(data) = state.data_of(task.slot_name(), spec).find(|data| data.node == node.id) {
        return Some(format!("its {} is on {host}", data.storage.described()));
    }
    let meets = |node: &Node| filter::unmet(node, &spec.placement).is_none();
    let has_other = || state.nodes.values().any(|other| other.id != node.id && !other.left && meets(other));
    // Constraints that no host meets are probably a mistake, and the task could not return after the drain.
    let is_tied = !spec.placement.constraints.is_empty() && meets(node) && !has_other();
    is_tied.then(|| "no other host meets its constraints".to_owned())
}
