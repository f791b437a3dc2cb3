//! Finds the tasks whose host sends heartbeats but does not act on them, as with a disk that hangs. The leader's steady clock
//! decides, and every new leader waits for the whole time.

use std::{collections::BTreeMap, time::Duration};

use shoal_common::{
    Level, TaskId, Timestamp,
    node::Liveness,
    task::{DesiredState, TaskState},
};
use shoal_state::{Command, State, Task, TaskChange};

use crate::draft::{BATCH_CHANGES, entries};

/// How long a host may take to begin the start of a task, or to end one after its grace period.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two scans of all tasks.
pub const PERIOD: Duration = Duration::from_secs(5);

/// Times are milliseconds of one steady clock with any origin.
#[derive(Debug, Clone, Default)]
pub struct Deadlines {
    /// What the host of each task has yet to bring about, and when this leader first saw that.
    awaited: BTreeMap<TaskId, (DesiredState, Timestamp)>,
}

impl Deadlines {
    /// Gives up the tasks that are overdue, so that their slots go on elsewhere.
    pub fn overdue(&mut self, state: &State, now: Timestamp) -> Vec<Command> {
        let (before, mut changes) = (std::mem::take(&mut self.awaited), Vec::new());
        for task in state.tasks.values().filter(|_| state.level >= Level::JUDGES_HOSTS) {
            let Some(time) = time_for(task).filter(|_| is_on_ready_node(task, state) && state.is_expendable(task))
            else {
                continue;
            };
            let seen = before.get(&task.id).filter(|(desired, _)| *desired == task.desired).map_or(now, |(_, at)| *at);
            self.awaited.insert(task.id, (task.desired, seen));
            if now.since(seen) >= time && changes.len() < BATCH_CHANGES {
                changes.push(TaskChange::GiveUp { task: task.id, state: task.status.state });
            }
        }
        entries(changes)
    }
}

/// `None` if nothing is expected of the task's host.
fn time_for(task: &Task) -> Option<Duration> {
    match task.is_stopping() {
        true => Some(task.spec.containers().map(|it| it.stop_grace).fold(TIMEOUT, Duration::saturating_add)),
        false => (task.status.state == TaskState::Assigned).then_some(TIMEOUT),
    }
}

fn is_on_ready_node(task: &Task, state: &State) -> bool {
    task.node.and_then(|node| state.nodes.get(&node)).is_some_and(|node| node.liveness == Liveness::Ready)
}
