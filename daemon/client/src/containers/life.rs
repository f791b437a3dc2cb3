//! Starts, stops and removes containers. Each function returns when the managers know that it has happened.

use shoal_common::{WorkloadId, signal};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::phase;
use crate::{Client, request_id};

const SIGKILL: i32 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// It runs, has run, or could not be started.
    Started,
    /// Its process has ended, also if its restart policy starts another one.
    Exited,
    /// It does not run, and its host does not restart it.
    Ended,
    Removed,
}

impl Until {
    /// The word for it, and the nearest one of managers before feature level 5.
    fn words(self) -> [&'static str; 2] {
        match self {
            Self::Started => ["started", "running"],
            Self::Exited => ["exited", "ended"],
            Self::Ended => ["ended", "ended"],
            Self::Removed => ["removed", "gone"],
        }
    }
}

/// Waits for one start of a container. Returns the container as it is then, or as it last was if it is gone. `None`: the
/// managers do not remember it.
pub async fn until(client: &Client, of: pb::ContainerReply, goal: Until) -> Result<Option<pb::Container>, Status> {
    let asked =
        |until: &str| pb::AwaitContainerRequest { id: of.id, start: of.start, until: until.into(), limit_ms: 0 };
    let [word, older] = goal.words();
    let reply = match client.hosts().await_container(asked(word)).await {
        Err(status) if status.code() == Code::InvalidArgument => client.hosts().await_container(asked(older)).await,
        reply => reply,
    };
    Ok(reply?.into_inner().container)
}

/// Whether it has a process, or its restart policy is about to give it one.
pub fn runs(container: &pb::Container) -> bool {
    matches!(phase(container), "running" | "restarting")
}

/// The start that runs or is on its way, or else the next one.
pub fn coming_start(of: &pb::Container) -> pb::ContainerReply {
    pb::ContainerReply { id: of.id, start: of.start + u64::from(!runs(of) && of.wanted != "running") }
}

/// `again`: also restarts a container that runs.
pub async fn start(client: &Client, of: &pb::Container, again: bool) -> Result<(), Status> {
    let request = pb::StartContainerRequest { container: reference(of), again, request_id: request_id() };
    let started = client.hosts().start_container(request).await?.into_inner();
    match until(client, started, Until::Started).await?.and_then(|found| found.status) {
        Some(status) if status.unstarted => Err(Status::invalid_argument(status.message)),
        Some(_) | None => Ok(()),
    }
}

/// `grace_ms`: between the stop signal and SIGKILL. A task gets no more than its service allows.
pub async fn stop(client: &Client, of: &pb::Container, grace_ms: Option<u64>) -> Result<(), Status> {
    let (of_container, of_task) = if of.service == 0 { (grace_ms, None) } else { (None, grace_ms) };
    let request =
        pb::StopContainerRequest { container: reference(of), grace_ms: of_container, request_id: request_id() };
    let stopped = client.hosts().stop_container(request).await?.into_inner();
    if let Some(grace) = of_task.map(Duration::from_millis)
        && timeout(grace, until(client, stopped, Until::Ended)).await.is_err()
    {
        // It may have ended just now. If not, its host kills it a little later.
        let _ = send(client, of, "KILL").await;
    }
    until(client, stopped, Until::Ended).await.map(drop)
}

/// A task only ends: its service replaces it.
pub async fn restart(client: &Client, of: &pb::Container, grace_ms: Option<u64>) -> Result<(), Status> {
    if of.service != 0 {
        return stop(client, of, grace_ms).await;
    }
    let spec = of.spec.clone().unwrap_or_default();
    if grace_ms.is_some_and(|grace| Some(grace) != spec.container.map(|own| own.stop_grace_ms)) {
        if spec.auto_remove {
            let why = "a container that is removed when it ends restarts only with its own stop timeout";
            return Err(Status::invalid_argument(why));
        }
        stop(client, of, grace_ms).await?;
    }
    start(client, of, true).await
}

/// After SIGKILL, the restart policy does not start the container again.
pub async fn kill(client: &Client, of: &pb::Container, signal: &str) -> Result<(), Status> {
    if signal::number(signal) != Some(SIGKILL) {
        return send(client, of, signal).await;
    }
    if of.service == 0 {
        let request =
            pb::StopContainerRequest { container: reference(of), grace_ms: Some(0), request_id: request_id() };
        client.hosts().stop_container(request).await?;
        // The stop may have been faster. The signal is for a container that an earlier stop still waits for.
        let _ = send(client, of, signal).await;
    } else {
        send(client, of, signal).await?;
    }
    until(client, pb::ContainerReply { id: of.id, start: of.start }, Until::Ended).await.map(drop)
}

/// `force`: also one that runs. `volumes`: with its anonymous volumes.
pub async fn remove(client: &Client, of: &pb::Container, force: bool, volumes: bool) -> Result<(), Status> {
    let request = pb::RemoveContainerRequest { container: reference(of), force, volumes, request_id: request_id() };
    let removed = client.hosts().remove_container(request).await?.into_inner();
    until(client, removed, Until::Removed).await.map(drop)
}

pub async fn rename(client: &Client, of: &pb::Container, name: &str) -> Result<(), Status> {
    let request = pb::RenameContainerRequest { container: reference(of), name: name.into(), request_id: request_id() };
    client.hosts().rename_container(request).await.map(drop)
}

async fn send(client: &Client, to: &pb::Container, signal: &str) -> Result<(), Status> {
    let request = pb::SignalRequest { container: to.id, signal: signal.to_owned() };
    client.containers(Some(to.node)).signal(request).await.map(drop)
}

fn reference(of: &pb::Container) -> Option<pb::ContainerRef> {
    Some(pb::ContainerRef { container: WorkloadId(of.id).to_string(), node: String::new() })
}
