//! Attaches clients to a container's first process.

use axum::{http::StatusCode, response::Response};
use futures::future::pending;
use shoal_client::{
    Client,
    containers::{
        session::{self, Output},
        wait::{Start, Until, until},
    },
    state::ContainerExt as _,
};
use shoal_common::container::Phase;
use shoal_docker::{
    container::client_config::ClientConfig,
    host::{exec::window, keys::Keys},
};
use shoal_proto::pb;
use std::{io, time::Duration};
use tokio::time::timeout;

use super::stream::{self, Caller, Input, Reader, Streams, Writer};
use crate::http::docker::{Answer, Engine, query::Query};

/// How long the last input of a client that leaves may take to reach its host.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A client that is attached to a container.
struct Attached {
    client: Client,
    container: pb::Container,
    stdin: bool,
    /// The detach keys. Only a container with a terminal has them.
    keys: Option<Keys>,
    stdin_once: bool,
}

impl Engine {
    /// Attaches the client before it answers, so the client misses no output of a start that it requests next.
    pub(super) async fn attach(&self, name: &str, query: &Query, caller: Caller) -> Answer<Response> {
        let keys = Keys::parse_or_default(query.text("detachKeys"))?;
        let container = self.one_container(name).await?;
        let spec = container.spec.clone().and_then(|spec| spec.container).unwrap_or_default();
        let (sent, (input, queued)) = (ClientConfig::of(&spec), stream::input());
        let output = match query.is_set("stream") {
            true => Some(session::attach(&self.client, &container, window(sent.console_size), queued).await?),
            false => None,
        };
        let with_logs = query.is_set("logs") && container.phase() != Some(Phase::Created);
        let attached = Attached {
            client: self.client.clone(),
            container,
            stdin: query.is_set("stdin") && spec.stdin && caller.can_type(),
            keys: spec.tty.then_some(keys),
            stdin_once: sent.stdin_once && !spec.tty,
        };
        let streams = Streams { stdout: query.is_set("stdout"), stderr: query.is_set("stderr"), raw: spec.tty };
        Ok(caller.serve(streams, move |from, mut to| async move {
            if with_logs && attached.replay(&mut to).await.is_err() {
                return;
            }
            if let Some(output) = output {
                attached.follow(from, to, input, output).await;
            }
        }))
    }

    pub(super) async fn resize(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let (size, found) = (stream::size(query)?, self.running_container(name).await?);
        session::resize(&self.client, &found, size).await?;
        Ok(StatusCode::OK)
    }
}

impl Attached {
    /// Sends the log so far. A container that keeps none has nothing to send.
    async fn replay(&self, to: &mut Writer) -> io::Result<()> {
        let request = pb::TaskLogsRequest { task: self.container.id, ..Default::default() };
        let Ok(mut lines) = self.client.containers(Some(self.container.node)).container_logs(request).await else {
            return Ok(());
        };
        while let Ok(Some(mut line)) = lines.get_mut().message().await {
            line.line.extend((!line.partial).then_some(b'\n'));
            to.write(line.stderr, &line.line).await?;
        }
        Ok(())
    }

    async fn follow(self, mut from: Reader, mut to: Writer, input: Input, mut output: Output) {
        let typing = async {
            // Wait for the start. The host reads no input before it, and unread input would block other calls.
            if !self.starts().await {
                return;
            }
            if !self.stdin {
                return pending().await;
            }
            from.pass(&input, self.keys.clone(), self.stdin_once).await;
            let _ = timeout(LEAVE_TIMEOUT, async {
                let _ = input.send(pb::AttachInput { leave: true, ..Default::default() }).await;
                // The host ends the output once it has read this message.
                pending::<()>().await;
            })
            .await;
        };
        tokio::select! {
            _ = to.pass(&mut output) => {}
            () = typing => {}
        }
    }

    /// Waits until the container runs. Returns false if it fails to start, or is removed first.
    async fn starts(&self) -> bool {
        if self.container.runs() {
            return true;
        }
        let start = Start::coming(&self.container);
        match until(&self.client, start, Until::Started).await {
            Ok(Some(pb::Container { status: Some(status), .. })) => status.start >= start.number && !status.unstarted,
            // The managers gave no answer. Go on, because the session does not need them.
            Ok(_) | Err(_) => true,
        }
    }
}
