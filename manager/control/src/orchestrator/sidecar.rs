//! Fails the new tasks of an update in which a watched sidecar has failed during the monitor time. At any other time, the host
//! restarts a sidecar in place.

use shoal_common::service::UpdateState;
use shoal_state::{Service, TaskChange};

use crate::{board::TaskView, draft::Draft};

/// Returns whether it has rejected a task. All else then waits for the next decision, which would otherwise rely on that task.
pub(super) fn reject_failed(service: &Service, tasks: &[TaskView<'_>], draft: &mut Draft) -> bool {
    let Some(update) = service.update.as_ref().filter(|it| it.state == UpdateState::Updating) else { return false };
    let before = draft.asked;
    let new = tasks.iter().map(|view| view.task).filter(|task| task.spec_version == service.spec_version);
    for task in new.filter(|task| task.id > update.after && task.is_serving()) {
        let mut watched = update.watched_sidecars.iter();
        if let Some(name) = watched.find(|name| task.has_early_failure(name, service.spec.update.monitor)) {
            let logs = format!("shoal service logs -c {name} {}", service.spec.name);
            let why = format!("its sidecar {name} has exited or become unhealthy; see '{logs}'");
            draft.push(TaskChange::Reject { task: task.id, why });
        }
    }
    draft.asked > before
}
