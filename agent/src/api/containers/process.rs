//! Passes the data of one session between a process and its client.

use futures::{Stream, StreamExt, stream::BoxStream};
use shoal_common::{
    chain,
    one_off::{CLIENT_TIMEOUT, UNCONFIRMED_MAX_BYTES},
};
use shoal_proto::pb;
use shoal_runtime::{Error, LogStream, Session, Size, Stdin, Terminal};
use std::{future::pending, pin::Pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex},
    sync::mpsc,
    time::timeout,
};
use tonic::Status;

/// Messages that the client has not taken yet. While the queue is full, the output of the process is not read, and the
/// process waits.
const UNREAD: usize = 16;
/// The most input that one message confirms.
const PIECE_BYTES: u16 = 32 << 10;

/// The client's input. It is the same for exec and attach.
#[derive(Debug, Default)]
pub(super) struct Input {
    stdin: Vec<u8>,
    stdin_closed: bool,
    resize: Option<pb::WindowSize>,
    leave: bool,
    heartbeat: bool,
}

impl From<pb::ExecInput> for Input {
    fn from(i: pb::ExecInput) -> Self {
        Self { stdin: i.stdin, stdin_closed: i.stdin_closed, resize: i.resize, leave: i.leave, heartbeat: false }
    }
}

impl From<pb::AttachInput> for Input {
    fn from(i: pb::AttachInput) -> Self {
        Self { stdin: i.stdin, stdin_closed: i.stdin_closed, resize: i.resize, leave: i.leave, heartbeat: i.heartbeat }
    }
}

/// The input of an attached client, which leaves if its heartbeats stop. Behind ssh, nothing else shows for hours that a client has
/// lost its network. `attached` is held as long as the input lasts.
pub(super) fn until_silent(
    inputs: BoxStream<'static, Result<pb::AttachInput, Status>>,
    attached: Arc<()>,
) -> BoxStream<'static, Result<Input, Status>> {
    futures::stream::unfold((inputs, Duration::MAX, attached), |(mut inputs, limit, attached)| async move {
        let leave = pb::AttachInput { leave: true, ..Default::default() };
        let input = timeout(limit, inputs.next()).await.unwrap_or(Some(Ok(leave)))?;
        let limit = if input.as_ref().is_ok_and(|it| it.heartbeat) { CLIENT_TIMEOUT } else { limit };
        Some((input.map(Input::from), (inputs, limit, attached)))
    })
    .boxed()
}

/// Tells the client that it gets all output from now on.
pub(super) fn ready() -> pb::ProcessOutput {
    pb::ProcessOutput { ready: true, ..pb::ProcessOutput::default() }
}

/// The only message about a process that could not be started.
pub(super) fn unstarted(error: &Error) -> pb::ProcessOutput {
    let exit_code = Some(error.fault().exit_code());
    pb::ProcessOutput { exit_code, unstarted: chain(error), ..pb::ProcessOutput::default() }
}

pub(super) fn as_size(size: pb::WindowSize) -> Size {
    let lines = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    Size { rows: lines(size.rows), columns: lines(size.columns) }
}

/// Serves a session that exists, or will exist when the process starts.
pub(super) fn serve(
    session: impl Future<Output = Result<Session, Status>> + Send + 'static,
    inputs: BoxStream<'static, Result<Input, Status>>,
) -> super::Output {
    let (tx, rx) = mpsc::channel(UNREAD);
    tokio::spawn(async move {
        if tx.send(Ok(ready())).await.is_err() {
            return;
        }
        let session = tokio::select! {
            session = session => session,
            () = tx.closed() => return,
        };
        match session {
            Ok(session) => pump(session, inputs, tx).await,
            // Sending fails only if the client has gone.
            Err(status) => drop(tx.send(Err(status)).await),
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(rx).boxed()
}

async fn pump(
    session: Session,
    inputs: BoxStream<'static, Result<Input, Status>>,
    to: mpsc::Sender<Result<pb::ProcessOutput, Status>>,
) {
    let Session { stdin, mut output, terminal, exit } = session;
    let telling = async {
        while let Some((stream, bytes)) = output.next().await {
            let mut message = pb::ProcessOutput::default();
            match stream {
                LogStream::Stdout => message.stdout = bytes.to_vec(),
                LogStream::Stderr => message.stderr = bytes.to_vec(),
            }
            if to.send(Ok(message)).await.is_err() {
                return;
            }
        }
        let last = match exit.await {
            Ok(code) => Ok(pb::ProcessOutput { exit_code: Some(code), ..pb::ProcessOutput::default() }),
            Err(error) => Err(Status::aborted(chain(&error))),
        };
        let _ = to.send(last).await;
    };
    // Input and output run side by side, because each may have to wait for the process.
    tokio::select! {
        () = telling => {}
        () = to.closed() => {}
        () = feed(inputs, stdin, terminal, &to) => {}
    }
}

/// Passes on input until the client leaves. A client with heartbeats sends no more than fits into a buffer, so that its
/// heartbeats arrive also while the process reads nothing.
async fn feed(
    inputs: BoxStream<'static, Result<Input, Status>>,
    mut stdin: Stdin,
    terminal: Terminal,
    to: &mpsc::Sender<Result<pb::ProcessOutput, Status>>,
) {
    let mut inputs = inputs.peekable();
    if !matches!(Pin::new(&mut inputs).peek().await, Some(Ok(Input { heartbeat: true, .. }))) {
        return pass(inputs, &mut stdin, terminal).await;
    }
    let (mut buffer, mut buffered) = duplex(UNCONFIRMED_MAX_BYTES);
    let confirm = async {
        let mut piece = vec![0; PIECE_BYTES.into()];
        while let Ok(length @ 1..) = buffered.read(&mut piece).await {
            let _ = stdin.write_all(&piece[..length]).await;
            let taken_bytes = u32::try_from(length).expect("a piece is short");
            let _ = to.send(Ok(pb::ProcessOutput { taken_bytes, ..Default::default() })).await;
        }
        // `buffer` outlives this future, so only the client's explicit end leads here.
        let _ = stdin.shutdown().await;
        pending::<()>().await;
    };
    tokio::select! {
        () = pass(inputs, &mut buffer, terminal) => {}
        () = confirm => {}
    }
}

/// Drops what the process does not read any more.
async fn pass(
    mut inputs: impl Stream<Item = Result<Input, Status>> + Unpin,
    stdin: &mut (dyn AsyncWrite + Send + Unpin),
    terminal: Terminal,
) {
    while let Some(Ok(input)) = inputs.next().await {
        if let Some(size) = input.resize {
            let Size { rows, columns } = as_size(size);
            terminal.resize(rows, columns).await;
        }
        if !input.stdin.is_empty() {
            let _ = stdin.write_all(&input.stdin).await;
        }
        if input.stdin_closed {
            let _ = stdin.shutdown().await;
        }
        if input.leave {
            terminal.leave().await;
            return;
        }
    }
    // The client may still read the output.
    pending::<()>().await;
}
