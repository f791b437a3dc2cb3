//! `exec`: runs additional processes in containers.
//!
//! Docker's clients create one, start it, and ask for its exit code in three requests. A host knows only the process that
//! runs, so the socket remembers the rest, until the daemon ends.

use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use futures::future::pending;
use parking_lot::Mutex;
use shoal_client::{
    Client,
    containers::{
        Error, details,
        session::{self, Output},
    },
};
use shoal_docker::{
    container::inspected,
    host::{
        exec::{Exec, Inspected, Start},
        reply::Created,
    },
};
use shoal_proto::pb;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::stream::{self, Caller, Input, Reader, Streams, Writer};
use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

/// How many execs are remembered. A new one replaces the oldest that does not run; the limit on sessions ensures that
/// there is one.
const REMEMBERED: usize = 4096;
/// The size limit of a request to create an exec, which stays in memory.
const REQUEST_MAX_BYTES: usize = 128 << 10;
/// How long a host may take to read a new size, or that its client leaves.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// What Docker reports if it could not start a process and knows no better code.
const NOT_STARTED: i32 = 126;

/// The execs of one socket, oldest first.
#[derive(Clone, Default)]
pub(super) struct Execs(Arc<Mutex<VecDeque<Entry>>>);

struct Entry {
    id: String,
    node: u64,
    exec: Exec,
    state: State,
}

enum State {
    Created,
    Running(Input),
    /// There is no exit code if the connection to the host was lost, or if the client detached from the terminal.
    Ended(Option<i32>),
}

/// An exec that is starting or runs. Dropping this value records its end.
struct Process {
    all: Execs,
    id: String,
    node: u64,
    exec: Exec,
    input: Input,
    exit_code: Option<i32>,
}

impl Execs {
    pub(super) async fn create(&self, engine: &Engine, name: &str, body: &[u8]) -> Answer<Created> {
        if body.len() > REQUEST_MAX_BYTES {
            let message = format!("a command with its environment may have {REQUEST_MAX_BYTES} bytes");
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        let mut found = engine.running_container(name).await?;
        let (described, _) = details(&engine.client, &mut found).await;
        let container = inspected(&found, described.as_ref(), None);
        if container.state.paused {
            return Err(Refusal::new(StatusCode::CONFLICT, format!("container {name} is paused: unpause it first")));
        }
        let exec = Exec::parse(found.id, &container.config.env, body)?;
        let id = format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED
            && let Some(oldest) = all.iter().position(|entry| !matches!(entry.state, State::Running(_)))
        {
            all.remove(oldest);
        }
        all.push_back(Entry { id: id.clone(), node: found.node, exec, state: State::Created });
        Ok(Created { id, warnings: Vec::new() })
    }

    pub(super) async fn start(&self, engine: &Engine, id: &str, caller: Caller, body: &[u8]) -> Answer<Response> {
        let (start, client, (input, queued)) = (Start::parse(body)?, engine.client.clone(), stream::input());
        let (node, mut exec) = self.with(id, |entry| match entry.state {
            State::Created => {
                entry.state = State::Running(input.clone());
                Ok((entry.node, entry.exec.clone()))
            }
            State::Running(_) | State::Ended(_) => {
                Err(Refusal::new(StatusCode::CONFLICT, format!("exec {id} has been started already")))
            }
        })??;
        exec.size = start.size.or(exec.size);
        exec.start.stdin &= !start.detach && caller.can_type();
        let streams = Streams { stdout: exec.stdout, stderr: exec.stderr, raw: start.tty };
        let mut process = Process { all: self.clone(), id: id.to_owned(), node, exec, input, exit_code: None };
        if start.detach {
            let output = process.start(&client, queued).await;
            let output = output.map_err(|why| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, why))?;
            caller.leave(process.outlive(output));
            return Ok(StatusCode::OK.into_response());
        }
        // The process starts after the response's header is sent. Python's client loses output that arrives together
        // with the header.
        Ok(caller.serve(streams, move |from, mut to| async move {
            match process.start(&client, queued).await {
                Ok(output) => process.follow(from, to, output).await,
                Err(why) => {
                    drop(process);
                    to.report(&why).await;
                }
            }
        }))
    }

    pub(super) async fn resize(&self, id: &str, query: &Query) -> Answer<StatusCode> {
        let resize = Some(stream::size(query)?);
        let input = self.with(id, |entry| match &entry.state {
            State::Running(input) => Ok(Some(input.clone())),
            // A short command ends before its client has sent the first size.
            State::Ended(_) => Ok(None),
            State::Created => Err(Refusal::new(StatusCode::CONFLICT, format!("exec {id} has not been started"))),
        })??;
        if let Some(input) = input {
            // If the process reads no input, the queue may be full, and the new size is dropped.
            let _ = input.send_timeout(pb::AttachInput { resize, ..Default::default() }, DELIVERY_TIMEOUT).await;
        }
        Ok(StatusCode::OK)
    }

    pub(super) fn inspect(&self, id: &str) -> Answer<Inspected> {
        self.with(id, |entry| match entry.state {
            State::Created => entry.exec.inspected(id, false, None),
            State::Running(_) => entry.exec.inspected(id, true, None),
            State::Ended(exit_code) => entry.exec.inspected(id, false, exit_code),
        })
    }

    fn with<T>(&self, id: &str, work: impl FnOnce(&mut Entry) -> T) -> Answer<T> {
        let mut all = self.0.lock();
        all.iter_mut().rfind(|entry| entry.id == id).map(work).ok_or_else(|| Refusal::missing("exec instance", id))
    }
}

impl Process {
    async fn start(&mut self, client: &Client, input: ReceiverStream<pb::AttachInput>) -> Result<Output, String> {
        session::exec(client, self.node, self.exec.start.clone(), self.exec.size, input).await.map_err(|error| {
            self.exit_code = match error {
                Error::Unstarted { exit_code, .. } => exit_code.or(Some(NOT_STARTED)),
                Error::Call(_) => Some(NOT_STARTED),
            };
            error.to_string()
        })
    }

    async fn follow(mut self, mut from: Reader, mut to: Writer, mut output: Output) {
        let pb::ExecStart { tty, stdin, .. } = self.exec.start;
        let typing = async {
            match stdin {
                true => from.pass(&self.input, tty.then(|| self.exec.detach_keys.clone()), !tty).await,
                false => pending().await,
            }
        };
        let ended = tokio::select! {
            ended = to.pass(&mut output) => ended.ok(),
            () = typing => None,
        };
        if let Some(exit_code) = ended {
            self.exit_code = exit_code;
            // The exit code is recorded before the connection closes, because the client asks for it then.
            return drop(self);
        }
        drop((from, to));
        // As in Docker, the process runs on. A shell on a terminal may do so forever, so nobody waits for it.
        let last = pb::AttachInput { stdin_closed: !tty, leave: tty, ..Default::default() };
        let _ = self.input.send_timeout(last, DELIVERY_TIMEOUT).await;
        let _ = timeout(if tty { DELIVERY_TIMEOUT } else { Duration::MAX }, self.outlive(output)).await;
    }

    /// Reads and discards the output of a process that has no client, to learn its exit code.
    async fn outlive(mut self, mut output: Output) {
        while let Ok(Some(message)) = output.message().await {
            self.exit_code = message.exit_code;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This cannot fail: the entry of an exec that runs is never evicted.
        let _ = self.all.with(&self.id, |entry| entry.state = State::Ended(self.exit_code));
    }
}
