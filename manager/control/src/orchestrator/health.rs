//! Restarts the tasks that have become unhealthy, one at a time.
//!
//! The checks of all replicas often fail for one cause, such as a database that is away. A restart does not help then, and
//! costs a start, a backoff and an attempt. So an unhealthy task stays while another slot is being restarted: if that one
//! serves again, restarts help, and if the cause ends first, the task recovers by itself.
//!
//! The host of a task that has served only reports its health. But a host itself stops an unhealthy task of a job, and
//! restarts a sidecar.

use std::time::Duration;

use shoal_common::{Timestamp, setting::REPLACE_UNHEALTHY};
use shoal_state::{Service, TaskChange};

use super::budget::is_spare;
use crate::{
    board::TaskView,
    draft::Draft,
    history::SlotHistory,
    restart::{has_completed, may_be_repeated},
};

/// How long a slot that does not come back holds up the next restart. It may have a fault of its own.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) fn restart_next(service: &Service, slots: &[SlotHistory<'_, '_>], now: Timestamp, draft: &mut Draft) {
    let is_unhealthy = |view: &TaskView<'_>| view.task.may_recover && !view.silent;
    let serves = |slot: &SlotHistory<'_, '_>| slot.live().any(|view| view.serves());
    let mut waiting = Vec::new();
    for slot in slots {
        for view in slot.live().filter(is_unhealthy) {
            match serves(slot) {
                true => draft.push(TaskChange::EndUnhealthy { task: view.task.id }),
                false if runs_on(service, view, slot) => {}
                false => waiting.push(view.task),
            }
        }
    }
    waiting.sort_by_key(|task| task.status.since);
    let Some(first) = waiting.first() else { return };
    let is_restarting = |slot: &&SlotHistory<'_, '_>| {
        let is_apart = |view: TaskView<'_>| view.serves() || view.task.may_recover || view.silent || view.is_pending();
        !slot.live().any(is_apart) && !is_spare(slot) && !has_completed(service, slot)
    };
    let restarting = slots.iter().find(is_restarting).map(SlotHistory::slot);
    // With a limit on attempts, a lasting common cause would use up those of every slot. A slot that was given up before this
    // task became unhealthy says nothing about the cause.
    let has_failed_since =
        |slot: &SlotHistory<'_, '_>| slot.current().is_some() || slot.newest().task.status.since >= first.status.since;
    let would_give_all_up = service.spec.restart.is_limited()
        && !slots.iter().any(serves)
        && slots.iter().filter(is_restarting).any(has_failed_since);
    let waits = restarting.is_some()
        && (would_give_all_up || service.ended_unhealthy.is_some_and(|at| draft.waits(at, PATIENCE, now)));
    if !waits {
        draft.push(TaskChange::EndUnhealthy { task: first.id });
    }
    let name = &service.spec.name;
    for task in waiting {
        draft.explain(task.id, waits && would_give_all_up, || match restarting.filter(|_| waits) {
            Some(slot) => format!("it is not restarted while {name}.{slot} does not serve, and may recover by itself"),
            None => "unhealthy tasks are restarted one at a time".to_owned(),
        });
    }
}

/// Call this only if nothing is being replaced, because a blocked task would refuse a drain and the move of a volume.
pub(super) fn explain_kept(service: &Service, slots: &[SlotHistory<'_, '_>], draft: &mut Draft) {
    for slot in slots.iter().filter(|slot| service.spec.update.waits_for_health && slot.successor().is_none()) {
        for view in slot.live().filter(|view| view.task.may_recover && !view.silent && runs_on(service, *view, slot)) {
            draft.explain(view.task.id, true, || "it runs on, and 'shoal compose restart' restarts it".to_owned());
        }
    }
}

/// Under Compose, a failing check only informs: a program may fail it because it is busy with work that must not be cut off. On a
/// stalled host, the program may also have ended. Even then, a task that nothing would replace is better than none.
fn runs_on(service: &Service, view: TaskView<'_>, slot: &SlotHistory<'_, '_>) -> bool {
    let needs_another = REPLACE_UNHEALTHY.is_on(&service.spec.labels)
        || view.node.is_some_and(|node| node.description.stall().is_some());
    service.spec.update.waits_for_health && !(needs_another && may_be_repeated(service, view, slot))
}
