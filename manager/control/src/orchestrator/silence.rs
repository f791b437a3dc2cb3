//! Tasks on silent hosts. Silence is not death: such a task gets no traffic, but is given up only when another has
//! taken its place. The same holds for the stateless replicas of a stalled host.

use std::time::Duration;

use shoal_common::{
    Timestamp,
    node::{Availability, Liveness},
    service::{ReplaceAfter, UpdateOrder},
    task::Slot,
};
use shoal_state::{Contact, Node, Service, State, Task, TaskChange};

use crate::{
    board::{Board, TaskView},
    draft::Draft,
    liveness::TIMEOUT,
};

/// How long the other hosts may take to return, after most hosts were silent or have booted.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long stateless tasks wait while most hosts are silent.
const MOST_SILENT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a daemon that has announced its restart may take for it.
pub(crate) const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes the traffic from the tasks of silent hosts, and gives it back. A task keeps its traffic if no other serves,
/// because it may well run. A task that was told to end is given up, unless its end is [awaited](awaits_end). `service`
/// is `None` if it was removed.
pub(crate) fn follow(
    service: Option<&Service>,
    tasks: &[TaskView<'_>],
    state: &State,
    now: Timestamp,
    draft: &mut Draft,
) {
    let is_stalled = |view: &TaskView<'_>| view.stalled_node(state).is_some();
    let concerned =
        |view: &&TaskView<'_>| view.silent || is_stalled(view) || (!view.task.contact.is_known() && !view.lost);
    let mut concerned = tasks.iter().filter(concerned).peekable();
    let any_serves = concerned.peek().is_some() && tasks.iter().any(TaskView::serves);
    let any_sound_serves = any_serves && tasks.iter().any(|view| view.serves() && !is_stalled(view));
    for view in concerned {
        let (task, is_stalled) = (view.task, is_stalled(view));
        let has_successor = || tasks.iter().any(|it| it.is_live() && it.task.slot == task.slot && it.task.id > task.id);
        let contact = match view.silent {
            false if is_stalled && any_sound_serves && has_successor() => Contact::Unknown,
            false => Contact::Known,
            true if view.is_live() && view.is_running() && !any_serves => Contact::LastResort,
            true => Contact::Unknown,
        };
        if view.silent && task.is_stopping() && awaits_end(service, task, state, now, draft).is_none() {
            draft.push(TaskChange::Orphan { task: task.id });
        } else if is_stalled && task.awaits_stop() && state.nodes.values().any(|node| takes_over(node, state)) {
            draft.push(TaskChange::GiveUp { task: task.id, state: task.status.state });
        } else if contact != task.contact {
            draft.push(TaskChange::SetContact { task: task.id, contact });
        }
    }
}

/// Without such a host, the next task would wait on a stalled one, which may yet confirm the end.
fn takes_over(node: &Node, state: &State) -> bool {
    (node.liveness, node.availability) == (Liveness::Ready, Availability::Active) && !state.is_stalled(node)
}

/// Why the service's tasks on this silent node are not replaced now. A drain says that the user does not expect the
/// host back. `is_harmless` says that the task loses nothing by a successor, and may run beside it.
pub(super) fn holds(
    service: &Service,
    node: &Node,
    is_harmless: bool,
    board: &Board<'_>,
    now: Timestamp,
    draft: &mut Draft,
) -> Option<String> {
    let outage = board.state.outage.filter(|at| *at >= node.liveness_since);
    let why = match held_by_user(service, node, board.state, now, draft) {
        Some(why) => why,
        None if node.availability == Availability::Drain => return None,
        None if board.are_most_silent_with(node) && !is_harmless => {
            format!("so are most hosts, so the task is not given up; {}", if_off(node, board.state))
        }
        None if board.are_most_silent_with(node) => {
            let waits = draft.waits(node.liveness_since, MOST_SILENT_TIMEOUT, now);
            return waits.then(|| format!("so are most hosts, so it gets {MOST_SILENT_TIMEOUT:?} to return"));
        }
        None if outage.is_some_and(|at| draft.waits(at, OUTAGE_TIMEOUT, now)) => {
            format!("other hosts have just returned, so it gets {OUTAGE_TIMEOUT:?} to follow")
        }
        None if node.restarts.is_some_and(|at| draft.waits(at, RESTART_TIMEOUT, now)) => {
            format!("its daemon is restarting, and gets {RESTART_TIMEOUT:?} for that")
        }
        None => return None,
    };
    Some(why)
}

/// The part of [`holds`] that the service's `--replace-after` asks for.
fn held_by_user(service: &Service, node: &Node, state: &State, now: Timestamp, draft: &mut Draft) -> Option<String> {
    match service.spec.placement.replace_after.filter(|_| node.availability != Availability::Drain)? {
        ReplaceAfter::Never => Some(format!("its service has --replace-after never; {}", if_off(node, state))),
        after @ ReplaceAfter::Silence(time) => draft
            .waits(node.liveness_since, time.saturating_sub(TIMEOUT), now)
            .then(|| format!("its service has --replace-after {after}")),
    }
}

/// Why a task that was told to end does not count as ended, although its host is silent. Only its storage or its user can
/// ask for that: the task gets no traffic any more, so its slot does not serve meanwhile.
pub(super) fn awaits_end(
    service: Option<&Service>,
    task: &Task,
    state: &State,
    now: Timestamp,
    draft: &mut Draft,
) -> Option<String> {
    let has_next = |service: &&Service| {
        service.id == task.service
            && service.policy().order == UpdateOrder::StopFirst
            && matches!(task.slot, Slot::Replica(_))
    };
    let for_heir = || {
        let heir = &state.silent_node(task).and_then(|_| state.heir_of(task))?.spec.name;
        Some(format!(
            "the task may still write to the data that {heir} has taken over; if the host is lost, 'shoal snapshot restore' \
             brings a snapshot back, and 'shoal volume abandon {heir}.{}' gives the data up",
            task.slot
        ))
    };
    still_writes(task, state)
        .or_else(for_heir)
        .or_else(|| held_by_user(service.filter(has_next)?, state.silent_node(task)?, state, now, draft))
}

/// Why no task may take the place of this one, if its host is silent and it may still write to shared storage.
pub(super) fn still_writes(task: &Task, state: &State) -> Option<String> {
    let node = state.silent_node(task).filter(|_| state.may_still_write(task))?;
    Some(match task.lease.filter(|_| task.lease_term.is_enforced()) {
        Some(lease) => format!("the task may write to its shared storage until its lease of {lease:?} has run out"),
        None => format!("the task has no lease, and may still write to its shared storage; {}", if_off(node, state)),
    })
}

fn if_off(node: &Node, state: &State) -> String {
    format!("if the host is off, 'shoal node rm {}' says so", state.node_name(node.id))
}
