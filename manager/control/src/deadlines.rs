//! Finds the tasks whose host sends heartbeats but does not act on them, as with a disk that hangs. The leader's steady clock
//! decides, and every new leader waits for the whole time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use shoal_common::{Level, TaskId, Timestamp, node::Liveness, task::TaskState};
use shoal_state::{Command, State, Task, TaskChange};

use crate::draft::{BATCH_CHANGES, entries};

/// How long a host may take to begin the start of a task, or to end one after its grace period.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a host may prepare a task without reporting progress, unless the service's updates allow longer.
pub const PREPARATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The time between two scans of all tasks.
pub const PERIOD: Duration = Duration::from_secs(5);

/// Times are milliseconds of one steady clock with any origin.
#[derive(Debug, Clone, Default)]
pub struct Deadlines {
    /// The row of each task whose host has yet to act, and when this leader first saw it so.
    awaited: BTreeMap<TaskId, (Arc<Task>, Timestamp)>,
}

impl Deadlines {
    /// Gives up the tasks that are overdue, so that their slots go on elsewhere.
    pub fn overdue(&mut self, state: &State, now: Timestamp) -> Vec<Command> {
        let (before, mut changes) = (std::mem::take(&mut self.awaited), Vec::new());
        for task in state.tasks.values().filter(|_| state.level >= Level::JUDGES_HOSTS) {
            let Some(time) = time_for(task, state).filter(|_| state.is_expendable(task)) else { continue };
            let is_as = |old: &Task| old.desired == task.desired && (task.is_stopping() || old.status == task.status);
            let seen = before.get(&task.id).filter(|(old, _)| is_as(old)).map_or(now, |(_, at)| *at);
            self.awaited.insert(task.id, (Arc::clone(task), seen));
            if now.since(seen) >= time && changes.len() < BATCH_CHANGES {
                changes.push(TaskChange::GiveUp { task: task.id, state: task.status.state });
            }
        }
        entries(changes)
    }
}

/// `None` if nothing is expected of the task's host. A host that works ends the wait for a health check by itself.
fn time_for(task: &Task, state: &State) -> Option<Duration> {
    let node = || state.nodes.get(&task.node?).filter(|node| node.liveness == Liveness::Ready);
    match task.status.state {
        _ if task.awaits_stop() => {
            node().map(|_| task.spec.containers().map(|it| it.stop_grace).fold(TIMEOUT, Duration::saturating_add))
        }
        TaskState::Assigned => node().map(|_| TIMEOUT),
        TaskState::Preparing | TaskState::Starting if node()?.description.stall().is_some() => Some(TIMEOUT),
        TaskState::Preparing if task.sidecars.is_empty() => {
            let allowed = state.services.get(&task.service)?.spec.update.timeout;
            (!allowed.is_zero()).then(|| allowed.max(PREPARATION_TIMEOUT))
        }
        _ => None,
    }
}
