//! Connections to a process in a container. Each takes the process's input, and returns its output.

use futures::{Stream, StreamExt as _, stream};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::Error;
use crate::Client;

/// How long a host may take to confirm a new size.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(5);

pub type Output = Streaming<pb::ProcessOutput>;

/// Attaches to a container's first process. If it does not run, the session begins with its next start.
pub async fn attach(
    client: &Client,
    to: &pb::Container,
    size: Option<pb::WindowSize>,
    input: impl Stream<Item = pb::AttachInput> + Send + 'static,
) -> Result<Output, Status> {
    let first = pb::AttachInput { container: to.id, resize: size, ..Default::default() };
    let output = client.containers(Some(to.node)).attach(stream::iter([first]).chain(input)).await?;
    ready(output.into_inner()).await.map_err(|error| match error {
        Error::Call(status) => status,
        Error::Unstarted { why, .. } => Status::failed_precondition(why),
    })
}

/// Starts another process in a container of this node.
pub async fn exec(
    client: &Client,
    node: u64,
    start: pb::ExecStart,
    size: Option<pb::WindowSize>,
    input: impl Stream<Item = pb::AttachInput> + Send + 'static,
) -> Result<Output, Error> {
    let first = pb::ExecInput { start: Some(start), resize: size, ..Default::default() };
    let rest = input.map(|pb::AttachInput { stdin, stdin_closed, resize, leave, container: _, heartbeat: _ }| {
        pb::ExecInput { start: None, stdin, stdin_closed, resize, leave }
    });
    ready(client.containers(Some(node)).exec(stream::iter([first]).chain(rest)).await?.into_inner()).await
}

/// Changes the size of a running container's terminal.
pub async fn resize(client: &Client, of: &pb::Container, size: pb::WindowSize) -> Result<(), Status> {
    let only = pb::AttachInput { resize: Some(size), leave: true, ..Default::default() };
    let mut output = attach(client, of, None, stream::iter([only])).await?;
    // The host ends the session when it has read the message. It never does if the container has ended meanwhile.
    let _ = timeout(RESIZE_TIMEOUT, async { while let Ok(Some(_)) = output.message().await {} }).await;
    Ok(())
}

async fn ready(mut output: Output) -> Result<Output, Error> {
    match output.message().await? {
        Some(first) if first.ready => Ok(output),
        Some(pb::ProcessOutput { exit_code, unstarted, .. }) if !unstarted.is_empty() => {
            Err(Error::Unstarted { why: unstarted, exit_code })
        }
        Some(_) | None => {
            Err(Status::internal("the container's host did not confirm the attach or exec session").into())
        }
    }
}
