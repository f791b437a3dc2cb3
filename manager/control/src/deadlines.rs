//! Finds the tasks whose host sends heartbeats but does not act on them, as with a disk that hangs. The leader's steady clock
//! decides, and every new leader waits for the whole time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use shoal_common::{LogIndex, TaskId, Timestamp, node::Liveness, task::TaskState};
use shoal_state::{Command, State, Task, TaskChange};

use crate::{
    draft::{BATCH_CHANGES, entries},
    selection::Selection,
};

/// How long a host may take to begin the start of a task, or to end one after its grace period.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a host may prepare a task without reporting progress, unless the service's updates allow longer.
pub const PREPARATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long the managers may take to send a task. One that gets no more of the log would else keep stuck tasks on all hosts.
const SENDING_TIMEOUT: Duration = Duration::from_secs(4 * 60);
/// The time between two looks at the tasks that hosts have yet to start or end.
pub const PERIOD: Duration = Duration::from_secs(5);

/// Times are milliseconds of one steady clock with any origin.
#[derive(Debug, Clone, Default)]
pub struct Deadlines {
    awaited: BTreeMap<TaskId, Awaited>,
    changing: Selection,
}

/// A task whose host has yet to act.
#[derive(Debug, Clone)]
struct Awaited {
    row: Arc<Task>,
    /// When this leader first saw the row, or last saw that the managers had not sent it.
    since: Timestamp,
    /// A state that has the row and when it was seen, until the managers have sent that state.
    unsent: Option<(LogIndex, Timestamp)>,
}

impl Deadlines {
    /// Gives up the tasks that are overdue, so that their slots go on elsewhere. The managers have sent their hosts all
    /// changes up to the entry `sent`, and a host gets no blame for the time before that.
    pub fn overdue(&mut self, state: &State, sent: LogIndex, now: Timestamp) -> Vec<Command> {
        let (before, mut changes) = (std::mem::take(&mut self.awaited), Vec::new());
        for task in self.changing.of(state, is_changing) {
            let Some(time) = time_for(task, state).filter(|_| state.is_expendable(task)) else { continue };
            let is_as = |old: &Task| old.desired == task.desired && (task.is_stopping() || old.status == task.status);
            let (since, unsent) = match before.get(&task.id).filter(|old| is_as(&old.row)) {
                None => (now, Some((state.applied, now))),
                Some(old) if old.unsent.is_some() => (now, old.unsent),
                Some(old) => (old.since, None),
            };
            let unsent = unsent.filter(|(index, seen)| *index > sent && now.since(*seen) < SENDING_TIMEOUT);
            self.awaited.insert(task.id, Awaited { row: Arc::clone(task), since, unsent });
            if now.since(since) >= time && changes.len() < BATCH_CHANGES {
                changes.push(TaskChange::GiveUp { task: task.id, state: task.status.state });
            }
        }
        entries(changes)
    }
}

/// Whether [`time_for`] may have a time for the task.
fn is_changing(task: &Task) -> bool {
    task.awaits_stop() || (TaskState::Assigned..=TaskState::Starting).contains(&task.status.state)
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
