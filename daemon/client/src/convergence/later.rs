//! Judges a new task that had converged, and has failed while a deploy waited for other services.

use shoal_common::task::TaskState;
use shoal_proto::pb;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

use crate::{Client, state::TaskExt as _};

/// How long the successor of a failed task may take to start, and how long it is watched at most.
const SUCCESSOR_MAX: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub enum LaterFailure {
    /// The task's successor has then run for as long. The restart of another service may have caused the failure.
    Once(pb::Task),
    Lasting(pb::Task),
}

/// `ran` are the tasks with which the service had converged at `spec_version`. `None` also if the managers do not answer.
pub async fn later_failure(
    client: &Client,
    name: &str,
    spec_version: u64,
    ran: &BTreeSet<u64>,
) -> Option<LaterFailure> {
    let of_version = async || {
        let request = pb::ListTasksRequest { service: name.to_owned(), node: String::new() };
        let all = client.control().list_tasks(request).await.ok()?.into_inner().tasks.into_iter();
        Some(Vec::from_iter(all.filter(|task| task.spec_version == spec_version)))
    };
    let has_failed = |task: &pb::Task| matches!(task.state(), Some(TaskState::Failed | TaskState::Unhealthy));
    let before = of_version().await?;
    let first = before.iter().find(|task| ran.contains(&task.id) && has_failed(task))?;
    let lived = Duration::from_millis(first.status.as_ref()?.since_ms.saturating_sub(first.created_ms));
    let is_known = |task: &pb::Task| before.iter().any(|it| it.id == task.id && has_failed(it));
    let (began, mut runs_since) = (Instant::now(), None);
    loop {
        let now = of_version().await?;
        if let Some(again) = now.iter().find(|task| has_failed(task) && !is_known(task)) {
            return Some(LaterFailure::Lasting(again.clone()));
        }
        if now.iter().any(|task| task.slot == first.slot && task.state() == Some(TaskState::Running)) {
            if runs_since.get_or_insert_with(Instant::now).elapsed() > (lived + ASK_EVERY * 2).min(SUCCESSOR_MAX) {
                return Some(LaterFailure::Once(first.clone()));
            }
        } else if began.elapsed() > SUCCESSOR_MAX {
            return Some(LaterFailure::Lasting(first.clone()));
        }
        sleep(ASK_EVERY).await;
    }
}
