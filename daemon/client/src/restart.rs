//! Restarts the tasks of a service in their containers, one at a time.

use shoal_common::task::TaskState;
use shoal_proto::pb::{self, SlotState};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::{
    Client, request_id,
    state::TaskExt as _,
    wait::{self, Reconnects},
};

/// When a slow restart first says what it waits for, and how often after that.
const FIRST_NOTE: Duration = Duration::from_secs(10);
const NOTE_EVERY: Duration = Duration::from_secs(30);

/// Whether the task has a process whose container a restart keeps. Its host may be silent.
pub fn has_process(task: &pb::Task) -> bool {
    task.is_wanted() && matches!(task.state(), Some(TaskState::Starting | TaskState::Running | TaskState::Unhealthy))
}

/// The tasks that stand for slots, in the order of a restart. Those that do not serve come first, so that the others can take
/// their clients. Those of silent hosts come last, because they end the restart.
pub fn in_order(mut tasks: Vec<pb::Task>) -> Vec<pb::Task> {
    tasks.retain(|task| task.slot_state() != SlotState::Past);
    tasks.sort_by_key(|task| (task.is_unknown, task.serves(), task.replica(), task.id));
    tasks
}

/// Asks for the restart of a task, or for a new task in the slot of one that has ended.
pub async fn request(client: &Client, task: &pb::Task, grace: Option<Duration>) -> Result<(), Status> {
    let grace_ms = grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
    client.control().restart_task(pb::RestartTaskRequest { task: task.id, grace_ms, request_id: request_id() }).await?;
    Ok(())
}

/// The times of one task's restart.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// Replaces the time in which the container has to stop.
    pub grace: Option<Duration>,
    /// How long the slot may take to serve again.
    pub timeout: Duration,
    /// How long it then has to keep serving.
    pub monitor: Duration,
}

/// Restarts a task, and waits until its slot has served for the monitor time. The inner error says why it has not. `note` gets a
/// sentence from time to time while the slot does not serve.
pub async fn task(
    client: &Client,
    task: &pb::Task,
    times: Times,
    note: fn(String),
) -> Result<Result<(), String>, Status> {
    if task.is_unknown {
        return Ok(Err(format!("{} was not restarted, because its host {} is silent", task.name, task.node_name)));
    }
    // A slot that waits for its first process needs no restart.
    if has_process(task) || task.state().is_some_and(TaskState::is_terminal) {
        match request(client, task, times.grace).await {
            // An update may have replaced the task while others were restarted.
            Err(status) if status.code() == Code::NotFound => {}
            requested => requested?,
        }
    }
    let (began, mut reconnects) = (Instant::now(), Reconnects::default());
    let (mut back_since, mut next_note) = (None, FIRST_NOTE);
    loop {
        let now = match wait::tasks(client, &task.service_name, "").await {
            Err(status) if status.code() == Code::Unavailable && reconnects.remain() => {
                reconnects.pause().await;
                continue;
            }
            now => now?,
        };
        let (progress, waited) = (progress(task, &now), began.elapsed());
        if let Some(result) = times.judge(&progress, waited, &mut back_since) {
            return Ok(result.map_err(|why| format!("{} has not come back: {why}", task.name)));
        }
        if let Progress::Waiting(why) = progress
            && waited >= next_note
        {
            let left = times.timeout.saturating_sub(waited).as_secs();
            note(format!("waiting up to {left} s for {}, which is {why}", task.name));
            next_note = waited + NOTE_EVERY;
        }
        wait::pause().await;
    }
}

impl Times {
    /// The result of a restart that began `waited` ago, once it has one. `back_since` counts from that beginning too.
    fn judge(
        self,
        progress: &Progress,
        waited: Duration,
        back_since: &mut Option<Duration>,
    ) -> Option<Result<(), String>> {
        *back_since = (*progress == Progress::Back).then_some(back_since.unwrap_or(waited));
        match progress {
            Progress::Back => {
                back_since.is_some_and(|since| waited.saturating_sub(since) >= self.monitor).then_some(Ok(()))
            }
            Progress::Waiting(_) if waited < self.timeout => None,
            Progress::Waiting(why) => Some(Err(format!("after {} s, it is still {why}", self.timeout.as_secs()))),
            Progress::Failed(why) => Some(Err(why.clone())),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Back,
    /// With the task's state and its message.
    Waiting(String),
    Failed(String),
}

/// A task that had a process has to come back itself, because another one would not have its files. Only an update may replace it.
fn progress(before: &pb::Task, now: &[pb::Task]) -> Progress {
    let in_slot = || now.iter().filter(|task| task.slot == before.slot);
    let own = in_slot().find(|task| task.id == before.id);
    let meant = if !has_process(before) {
        in_slot().filter(|task| task.id >= before.id).max_by_key(|task| task.id)
    } else if own.is_some_and(|task| task.is_wanted()) {
        own
    } else {
        let is_next = |task: &&pb::Task| task.is_wanted() && (task.id > before.id || has_process(task));
        match in_slot().filter(is_next).max_by_key(|task| task.id) {
            Some(next) if next.spec_version != before.spec_version => Some(next),
            None if own.is_some() => return Progress::Waiting("being replaced".to_owned()),
            Some(_) | None => own,
        }
    };
    let Some(task) = meant else {
        return match has_process(before) {
            true => Progress::Failed("it was removed".to_owned()),
            false => Progress::Waiting("without a task".to_owned()),
        };
    };
    let state = task.state().unwrap_or(TaskState::Pending);
    let message = task.status.as_ref().map(|it| it.message.as_str()).filter(|it| !it.is_empty());
    let told = state.to_string().to_lowercase() + &message.map(|it| format!(" ({it})")).unwrap_or_default();
    if task.is_unknown {
        Progress::Failed(format!("its host {} is silent", task.node_name))
    } else if task.serves() || task.slot_state() == SlotState::Completed {
        Progress::Back
    } else if state > TaskState::Running || !task.is_wanted() {
        Progress::Failed(format!("its state is {told}"))
    } else {
        Progress::Waiting(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(id: u64, replica: u32, state: TaskState) -> pb::Task {
        pb::Task {
            id,
            slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(replica)) }),
            desired: pb::DesiredState::Running.into(),
            status: Some(pb::TaskStatus { state: pb::TaskState::from(state).into(), ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn a_replacement_is_no_success_unless_the_slot_had_no_process() {
        let (runs, failed, next) =
            (at(1, 1, TaskState::Running), at(1, 1, TaskState::Failed), at(2, 1, TaskState::Running));
        assert_eq!(progress(&runs, &[at(1, 1, TaskState::Starting)]), Progress::Waiting("starting".to_owned()));
        assert_eq!(progress(&runs, &[at(1, 1, TaskState::Running)]), Progress::Back);
        assert!(matches!(progress(&runs, &[failed.clone(), next.clone()]), Progress::Failed(_)));
        assert!(matches!(progress(&runs, &[pb::Task { is_unknown: true, ..runs.clone() }]), Progress::Failed(_)));
        assert!(matches!(progress(&failed, &[at(3, 2, TaskState::Running)]), Progress::Waiting(_)));
        assert_eq!(progress(&failed, &[next]), Progress::Back);
    }

    #[test]
    fn a_task_that_an_update_replaces_counts_as_restarted() {
        let runs = at(1, 1, TaskState::Running);
        let ended = pb::Task { desired: pb::DesiredState::Shutdown.into(), ..runs.clone() };
        let updated = pb::Task { spec_version: 2, ..at(2, 1, TaskState::Running) };
        assert!(matches!(progress(&runs, std::slice::from_ref(&ended)), Progress::Waiting(_)));
        assert_eq!(progress(&runs, &[ended.clone(), updated.clone()]), Progress::Back);
        assert_eq!(progress(&runs, &[updated]), Progress::Back);
        assert!(matches!(progress(&runs, &[ended, at(2, 1, TaskState::Running)]), Progress::Failed(_)));
    }

    #[test]
    fn a_task_is_back_only_when_it_has_served_for_the_monitor_time() {
        let secs = Duration::from_secs;
        let (times, mut since) = (Times { grace: None, timeout: secs(10), monitor: secs(5) }, None);
        assert_eq!(times.judge(&Progress::Back, secs(1), &mut since), None);
        assert_eq!(times.judge(&Progress::Waiting(String::new()), secs(2), &mut since), None);
        let results = [8, 12, 13].map(|at| times.judge(&Progress::Back, secs(at), &mut since));
        assert_eq!(results, [None, None, Some(Ok(()))]);
    }

    #[test]
    fn the_tasks_that_serve_are_restarted_after_the_others() {
        let silent = pb::Task { is_unknown: true, ..at(1, 1, TaskState::Running) };
        let past = pb::Task { slot_state: SlotState::Past.into(), ..at(2, 2, TaskState::Failed) };
        let tasks = vec![silent, past, at(3, 2, TaskState::Running), at(4, 3, TaskState::Unhealthy)];
        assert_eq!(Vec::from_iter(in_order(tasks).iter().map(|task| task.id)), [4, 3, 1]);
    }
}
