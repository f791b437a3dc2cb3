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

/// Restarts a task, and waits for at most `patience` until its slot serves. The inner error says why it does not.
pub async fn task(
    client: &Client,
    task: &pb::Task,
    grace: Option<Duration>,
    patience: Duration,
) -> Result<Result<(), String>, Status> {
    if task.is_unknown {
        return Ok(Err(format!("{} was not restarted, because its host {} is silent", task.name, task.node_name)));
    }
    // A slot that waits for its first process needs no restart.
    if has_process(task) || task.state().is_some_and(TaskState::is_terminal) {
        request(client, task, grace).await?;
    }
    let (began, mut reconnects) = (Instant::now(), Reconnects::default());
    loop {
        let now = match wait::tasks(client, &task.service_name, "").await {
            Err(status) if status.code() == Code::Unavailable && reconnects.remain() => {
                reconnects.pause().await;
                continue;
            }
            now => now?,
        };
        let why = match progress(task, &now) {
            Progress::Back => return Ok(Ok(())),
            Progress::Waiting(_) if began.elapsed() < patience => {
                wait::pause().await;
                continue;
            }
            Progress::Waiting(why) => format!("after {} s, it is still {why}", patience.as_secs()),
            Progress::Failed(why) => why,
        };
        return Ok(Err(format!("{} has not come back: {why}", task.name)));
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Back,
    /// With the task's state and its message.
    Waiting(String),
    Failed(String),
}

/// A task that had a process has to come back itself, because another one would not have its files.
fn progress(before: &pb::Task, now: &[pb::Task]) -> Progress {
    let is_meant = |task: &&pb::Task| match has_process(before) {
        true => task.id == before.id,
        false => task.slot == before.slot && task.id >= before.id,
    };
    let Some(task) = now.iter().filter(is_meant).max_by_key(|task| task.id) else {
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
    fn the_tasks_that_serve_are_restarted_after_the_others() {
        let silent = pb::Task { is_unknown: true, ..at(1, 1, TaskState::Running) };
        let past = pb::Task { slot_state: SlotState::Past.into(), ..at(2, 2, TaskState::Failed) };
        let tasks = vec![silent, past, at(3, 2, TaskState::Running), at(4, 3, TaskState::Unhealthy)];
        assert_eq!(Vec::from_iter(in_order(tasks).iter().map(|task| task.id)), [4, 3, 1]);
    }
}
