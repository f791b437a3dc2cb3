//! A running task is stopped only when the node of its replacement has the new images. So a failing registry costs no
//! replica.
//!
//! That node has to be chosen while the old task still runs. The scheduler places the batch on a copy of the board on
//! which the old tasks have ended, and the log records the result ([`shoal_state::Pull`]). If the node has no free
//! capacity by then, the task goes to another node, and pulls there. If the node cannot get the images, the node of the
//! old task tries, because in a rollback it may still have them.

use std::collections::BTreeSet;

use shoal_common::{Level, NodeId, TaskId, Timestamp, pull::PullStatus, service::UpdatePolicy};
use shoal_state::{Pull, Service, State, Task, TaskChange};

use crate::{
    board::{Board, TaskView},
    draft::Draft,
    history::SlotHistory,
    scheduler::{Data, Spread, filter},
};

/// The pull for the task that replaces `old`.
pub(crate) fn of<'a>(service: &Service, old: &Task, state: &'a State) -> Option<&'a Pull> {
    let pull = state.pulls.get(&(service.id, old.slot))?;
    (pull.old == old.id && pull.spec_version == service.spec_version).then_some(pull)
}

/// Why the task cannot be replaced: the pull has failed, or takes longer than the policy allows.
pub(super) fn failure(
    service: &Service,
    old: &Task,
    policy: &UpdatePolicy,
    board: &Board<'_>,
    now: Timestamp,
    draft: &mut Draft,
) -> Option<String> {
    let state = board.state;
    let pull = of(service, old, state)?;
    let why = match &pull.status {
        PullStatus::Done => return None,
        PullStatus::Failed(_) if old.node != Some(pull.node) && fits_in_place(service, old, board) => return None,
        PullStatus::Failed(why) => why.clone(),
        PullStatus::UnderWay(_) if policy.timeout.is_zero() => return None,
        PullStatus::UnderWay(_) if now < pull.created + policy.timeout => {
            draft.wake(pull.created + policy.timeout);
            return None;
        }
        PullStatus::UnderWay(progress) => {
            let colon = if progress.is_empty() { "" } else { ": " };
            format!("the pull is not complete after {:?}{colon}{progress}", policy.timeout)
        }
    };
    Some(format!("{} keeps its old version, because {} lacks the new image: {why}", old.name(), host(pull, state)))
}

fn fits_in_place(service: &Service, old: &Task, board: &Board<'_>) -> bool {
    let Some(node) = old.node.and_then(|node| board.state.nodes.get(&node)) else { return false };
    let mut board = board.clone();
    board.suppose_ended(old);
    filter::standing(board.state, node, &service.spec.placement).is_ok()
        && filter::check_capacity(&board, node, &service.spec).is_ok()
}

/// Describes a pull that has taken a while: `w1 is pulling web:2: 12 of 80 MB`.
pub fn pulling(service: &Service, state: &State) -> Option<String> {
    state.pulls_of_service(service.id).find_map(|(_, pull)| match &pull.status {
        PullStatus::UnderWay(progress) if !progress.is_empty() => Some(format!("{} is {progress}", host(pull, state))),
        PullStatus::UnderWay(_) | PullStatus::Done | PullStatus::Failed(_) => None,
    })
}

fn host(pull: &Pull, state: &State) -> String {
    state.nodes.get(&pull.node).map_or_else(|| pull.node.to_string(), |node| node.description.hostname.clone())
}

/// Whether the old tasks of the batch may stop. Asks for the pulls that are missing.
pub(super) fn are_done<'a>(
    service: &Service,
    histories: &[SlotHistory<'_, 'a>],
    batch: &[TaskView<'a>],
    board: &Board<'a>,
    draft: &mut Draft,
) -> bool {
    let state = board.state;
    if state.level < Level::PULLS_FIRST {
        return true;
    }
    let takes_tasks = |pull: &&Pull| {
        let node = state.nodes.get(&pull.node);
        node.is_some_and(|node| filter::standing(state, node, &service.spec.placement).is_ok())
    };
    let (mut planned, mut open) = (Vec::new(), Vec::new());
    // Only running tasks wait for a pull, because stopping a task that serves nobody costs nothing.
    for old in batch.iter().filter(|old| old.is_running()) {
        match of(service, old.task, state).filter(takes_tasks) {
            Some(pull) => planned.push((*old, pull)),
            None => open.push(*old),
        }
    }
    let mut are_done = planned.iter().all(|(_, pull)| pull.status == PullStatus::Done);
    // No pull of the batch has failed finally, so retry each failed pull on the node of the old task.
    for (old, _) in planned.iter().filter(|(_, pull)| matches!(pull.status, PullStatus::Failed(_))) {
        let (node, spec_version) = (old.task.node.expect("a task that runs has a node"), service.spec_version);
        draft.push(TaskChange::Pull { old: old.task.id, spec_version, node, has_images: false });
    }
    if open.is_empty() {
        return are_done;
    }
    let with_images = with_images(service, histories);
    for (old, node) in choose(service, histories, &planned, &open, board.clone()) {
        are_done &= match of(service, old, state).filter(|pull| pull.node == node) {
            Some(same) => same.status == PullStatus::Done,
            None => {
                let has_images = with_images.contains(&node);
                draft.push(TaskChange::Pull { old: old.id, spec_version: service.spec_version, node, has_images });
                has_images
            }
        };
    }
    are_done
}

/// Chooses the nodes for the replacements of the `open` tasks. A replacement that would fit nowhere gets the node of
/// the old task, which may have capacity once that task has ended.
fn choose<'a>(
    service: &Service,
    histories: &[SlotHistory<'_, 'a>],
    planned: &[(TaskView<'a>, &Pull)],
    open: &[TaskView<'a>],
    mut board: Board<'a>,
) -> Vec<(&'a Task, NodeId)> {
    let state = board.state;
    let leaving = || planned.iter().map(|(old, _)| old).chain(open).map(|old| old.task);
    leaving().for_each(|task| board.suppose_ended(task));
    planned.iter().for_each(|(_, pull)| board.place(pull.node, &service.spec));
    let gone: BTreeSet<TaskId> = leaving().map(|task| task.id).collect();
    let moved = planned.iter().map(|(old, pull)| TaskView { node: state.nodes.get(&pull.node), ..*old });
    let staying =
        histories.iter().flat_map(SlotHistory::live).filter(|view| !gone.contains(&view.task.id)).chain(moved);
    let staying: Vec<TaskView<'a>> = staying.collect();
    let unstarted =
        histories.iter().flat_map(|history| history.unstarted(service)).filter_map(|view| Some(view.node?.id));
    let data = Data::of(service, histories.iter(), state);
    let mut spread = Spread::new(&mut board, service, staying.iter().copied(), &BTreeSet::new(), unstarted, data);
    open.iter().filter_map(|old| Some((old.task, spread.place(old.task.slot).ok().or(old.task.node)?))).collect()
}

/// The nodes on which a task with the new images runs already.
fn with_images(service: &Service, histories: &[SlotHistory<'_, '_>]) -> BTreeSet<NodeId> {
    let has_them = |view: &TaskView<'_>| {
        let spec = &view.task.spec;
        let sidecars = spec.sidecars.iter().map(|sidecar| &sidecar.container.image);
        view.is_running() && [&spec.container.image].into_iter().chain(sidecars).eq(service.spec.images())
    };
    histories.iter().flat_map(SlotHistory::live).filter(has_them).filter_map(|view| view.task.node).collect()
}
