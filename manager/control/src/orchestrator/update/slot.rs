//! The progress of an update in one slot, derived from the slot's tasks.

use std::time::Duration;

use shoal_common::{
    Timestamp,
    service::RestartCondition,
    task::{DesiredState, TaskState},
};
use shoal_state::Service;

use super::Rules;
use crate::{
    board::TaskView,
    history::{SlotHistory, is_attempt},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Progress {
    /// The update has not reached this slot.
    Old,
    /// The old task is being stopped, or the new one does not run yet. `since` is the creation of the first new task.
    UnderWay { since: Option<Timestamp> },
    /// The old task had a node, and the new one is pending.
    Displaced { since: Timestamp },
    /// The new task runs. `gained` means that the old one was pending.
    Running { since: Timestamp, gained: bool },
    /// A new task has failed.
    Failed { since: Timestamp, why: String },
    /// The slot does not matter to the update: it is complete, or is pending as before.
    New,
}

/// The progress of the update in one slot. A failure counts only while the new task is still being watched. Tasks that
/// ended before this update began do not count.
pub(super) fn progress(service: &Service, history: &SlotHistory<'_, '_>, rules: &Rules) -> Progress {
    let is_old = |view: &TaskView<'_>| view.task.spec_version != service.spec_version;
    let is_recent = |view: &TaskView<'_>| view.task.id > rules.after;
    let news = || history.tasks().iter().filter(|view| !is_old(view) && (is_recent(view) || view.is_live()));
    if let Some(view) = news().find(|view| has_failed(service, view)) {
        let since = view.task.status.since;
        let ran = view.task.started.map(|started| since.since(started));
        let is_proven = ran.is_some_and(|ran| ran >= rules.watch);
        return if is_proven { Progress::New } else { Progress::Failed { since, why: why(view, ran) } };
    }
    let (Some(first), Some(newest)) = (news().next(), news().next_back()) else {
        // Until the old task has ended, there is no new one.
        let last = history.newest();
        let stops = last.task.desired == DesiredState::Shutdown && last.task.node.is_some();
        return match is_old(&last) {
            true if stops => Progress::UnderWay { since: None },
            // The task failed before the user resumed the update.
            false if has_failed(service, &last) => Progress::UnderWay { since: Some(last.task.status.since) },
            true | false => Progress::Old,
        };
    };
    let task = newest.task;
    let had_node = history.tasks().iter().rev().find(|view| is_old(view)).map(|view| view.task.node.is_some());
    let since = first.task.created;
    match task.status.state {
        TaskState::Running if newest.is_live() => {
            let since = task.started.unwrap_or(task.status.since);
            Progress::Running { since, gained: had_node == Some(false) && is_recent(newest) }
        }
        TaskState::Complete => Progress::New,
        TaskState::Pending if newest.is_live() && history.successor().is_none() => match had_node {
            None | Some(false) => Progress::New,
            Some(true) => Progress::Displaced { since },
        },
        TaskState::Pending
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Unhealthy
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Orphaned => Progress::UnderWay { since: Some(since) },
    }
}

/// Whether a task of the new version has failed. Exit code 0 is not a failure if the policy counts it as complete.
pub(super) fn has_failed(service: &Service, view: &TaskView<'_>) -> bool {
    let done = view.task.status.state == TaskState::Complete && service.spec.restart.condition != RestartCondition::Any;
    view.task.status.state == TaskState::Unhealthy || is_attempt(service, view) && !done
}

fn why(view: &TaskView<'_>, ran: Option<Duration>) -> String {
    let status = &view.task.status;
    let reason = match (status.message.as_str(), status.exit_code) {
        ("", Some(code)) => format!("exit code {code}"),
        ("", None) => status.state.to_string().to_lowercase(),
        (message, _) => message.to_owned(),
    };
    match ran {
        Some(ran) => format!("{} failed {ran:?} after its start: {reason}", view.task.name()),
        None => format!("{} did not start: {reason}", view.task.name()),
    }
}
