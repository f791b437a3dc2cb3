//! Waits for a container. The managers answer when it has reached the goal, so nothing is polled.

use shoal_common::WorkloadId;
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{Client, state::ContainerExt as _, wait::Reconnects};

/// The timeout of best-effort waits, whose outcome does not change the result of the request.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// One start of a container by a user. Restarts by its policy belong to the same start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    pub container: WorkloadId,
    /// Starts are counted from 1. A container that was never started has 0.
    pub number: u64,
}

impl Start {
    pub fn latest(of: &pb::Container) -> Self {
        Self { container: of.id(), number: of.start }
    }

    /// The latest start if the container is up, and otherwise the next one.
    pub fn coming(of: &pb::Container) -> Self {
        Self { container: of.id(), number: of.start + u64::from(!of.is_up()) }
    }
}

impl From<pb::ContainerReply> for Start {
    fn from(reply: pb::ContainerReply) -> Self {
        Self { container: WorkloadId(reply.id), number: reply.start }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// The container runs, has run, or could not be started.
    Started,
    /// Its process has ended, even if its restart policy starts another one.
    Exited,
    /// It does not run, and its host does not restart it.
    Ended,
    Removed,
}

impl Until {
    /// The goal's name on the wire.
    fn word(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Exited => "exited",
            Self::Ended => "ended",
            Self::Removed => "removed",
        }
    }
}

/// Waits for the goal, and returns the container. A removed container is returned in its last state, or as `None` if the managers
/// no longer remember it.
pub async fn until(client: &Client, start: Start, goal: Until) -> Result<Option<pb::Container>, Status> {
    let (id, start) = (start.container.0, start.number);
    let request = pb::AwaitContainerRequest { id, start, until: goal.word().into(), limit_ms: 0 };
    Ok(client.hosts().await_container(request).await?.into_inner().container)
}

/// Like [`until`], but asks again while no manager answers.
pub async fn until_reconnecting(client: &Client, start: Start, goal: Until) -> Result<Option<pb::Container>, Status> {
    let mut reconnects = Reconnects::default();
    loop {
        match until(client, start, goal).await {
            Err(status) if status.code() == Code::Unavailable && reconnects.remain() => reconnects.pause().await,
            answer => return answer,
        }
    }
}

/// Like [`until`], but returns `None` after an error or after [`SETTLE_TIMEOUT`].
pub(super) async fn settle(client: &Client, start: Start, goal: Until) -> Option<pb::Container> {
    timeout(SETTLE_TIMEOUT, until(client, start, goal)).await.ok()?.ok()?
}
