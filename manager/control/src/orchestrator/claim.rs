//! Records in the log which volumes and directories tasks have run with, and ends the leases of interrupted moves.

use shoal_common::{Timestamp, service::Mount};
use shoal_state::{Service, State, Task, TaskChange};

use crate::{
    board::TaskView,
    draft::Draft,
    scheduler::data::{is_unsure, volumes_of_task},
};

/// Returns whether anything was claimed. If so, no task of the service may be placed before the next decision.
///
/// The newest tasks come first, so that after an upgrade a slot claims the volume instance that it used last.
pub(crate) fn claim(tasks: &[TaskView<'_>], state: &State, draft: &mut Draft) -> bool {
    let before = draft.asked;
    let claims = |task: &Task| is_unclaimed(task) && task.has_run() && !is_unsure(task, state);
    for view in tasks.iter().rev().filter(|view| claims(view.task)) {
        draft.push(TaskChange::Claim { task: view.task.id, volumes: volumes_of_task(view.task) });
    }
    draft.asked > before
}

/// Whether the task still has to claim its data once it has run.
pub(super) fn is_unclaimed(task: &Task) -> bool {
    let claims = |mount: &Mount| mount.kept_source().is_some() || mount.claimed_source().is_some();
    !task.has_claimed && task.node.is_some() && task.spec.mounts().any(claims)
}

pub(super) fn end_move_leases(service: &Service, state: &State, now: Timestamp, draft: &mut Draft) {
    for claim in state.claims_of_service(&service.spec.name) {
        match claim.data.as_ref().and_then(|data| data.lease) {
            Some(lease) if lease.until <= now => {
                draft.push(TaskChange::EndMoveLease { claim: claim.id, until: lease.until })
            }
            Some(lease) => draft.wake(lease.until),
            None => {}
        }
    }
}
