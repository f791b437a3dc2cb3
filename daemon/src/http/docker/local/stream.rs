//! The connection between a client and a process. After the response's header it is no longer HTTP: input is passed on
//! unchanged, and output comes back in Docker's frames.

use axum::{
    body::Body,
    extract::FromRequestParts,
    http::{
        StatusCode,
        header::{CONNECTION, CONTENT_TYPE, UPGRADE},
        request::Parts,
    },
    response::{IntoResponse as _, Response},
};
use futures::future::pending;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use shoal_client::containers::session::Output;
use shoal_common::Invalid;
use shoal_docker::host::keys::{Keys, Pressed};
use shoal_proto::pb;
use std::{io, pin::Pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use crate::http::docker::{
    Answer,
    log::{content_type, error_frame, frame},
    query::Query,
    refusal::Refusal,
    version::Version,
};

type Source = Pin<Box<dyn AsyncRead + Send>>;
type Sink = Pin<Box<dyn AsyncWrite + Send>>;

/// The limit on attached clients and execs of one socket. The server's limit on connections does not count upgraded
/// ones.
const MAX_SESSIONS: usize = 1024;
/// The most that is read from a client at once.
const PIECE_BYTES: usize = 32 << 10;
/// Pieces of input that may wait to be sent to the host.
const UNSENT: usize = 16;
/// After this long without output, a session checks that its client is still there.
const SILENCE: Duration = Duration::from_secs(2);
/// How long input is still read and discarded after a session.
const LINGER: Duration = Duration::from_secs(2);

pub(super) type Input = mpsc::Sender<pb::AttachInput>;

#[derive(Clone)]
pub(super) struct Sessions(Arc<Semaphore>);

impl Default for Sessions {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_SESSIONS)))
    }
}

/// A client that asks for a session.
pub(super) struct Caller {
    /// If the client asks for no upgrade, the output is the body of an ordinary response, and there is no input.
    upgrade: Option<OnUpgrade>,
    version: Version,
    permit: OwnedSemaphorePermit,
}

/// Which output a client wants, and how.
#[derive(Debug, Clone, Copy)]
pub(super) struct Streams {
    pub(super) stdout: bool,
    pub(super) stderr: bool,
    /// The output is sent without Docker's frames.
    pub(super) raw: bool,
}

pub(super) struct Reader(Source);

pub(super) struct Writer {
    to: Sink,
    streams: Streams,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Answer<Self> {
        let permit = parts.extensions.remove::<Sessions>().and_then(|all| all.0.try_acquire_owned().ok());
        let full = || {
            Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("this socket has reached its limit of {MAX_SESSIONS} attached clients and execs"),
            )
        };
        let version = parts.extensions.get().copied().unwrap_or(Version::NEWEST);
        Ok(Self { upgrade: parts.extensions.remove(), version, permit: permit.ok_or_else(full)? })
    }
}

impl Caller {
    /// Answers, and then runs the session in a task of its own.
    pub(super) fn serve<F>(
        self,
        streams: Streams,
        session: impl FnOnce(Reader, Writer) -> F + Send + 'static,
    ) -> Response
    where
        F: Future<Output = ()> + Send,
    {
        let Self { upgrade, version, permit } = self;
        let kind = [(CONTENT_TYPE, content_type(streams.raw, version))];
        let (body, written) = tokio::io::duplex(PIECE_BYTES);
        let response = match upgrade {
            Some(_) => {
                (StatusCode::SWITCHING_PROTOCOLS, kind, [(CONNECTION, "Upgrade"), (UPGRADE, "tcp")]).into_response()
            }
            None => (kind, Body::from_stream(ReaderStream::new(body))).into_response(),
        };
        shoal_rt::tasks::detached("a session of Docker's API", async move {
            let _permit = permit;
            let upgraded = match upgrade {
                Some(upgrade) => upgrade.await.map(|upgraded| tokio::io::split(TokioIo::new(upgraded))).map(Some),
                None => Ok(None),
            };
            let (from, to): (Source, Sink) = match upgraded {
                Ok(Some((from, to))) => (Box::pin(from), Box::pin(to)),
                Ok(None) => (Box::pin(tokio::io::empty()), Box::pin(written)),
                // The client has gone before it had the answer.
                Err(_) => (Box::pin(tokio::io::empty()), Box::pin(tokio::io::sink())),
            };
            session(Reader(from), Writer { to, streams }).await;
        });
        response
    }

    /// Runs the rest of a detached exec in a task of its own.
    pub(super) fn leave(self, rest: impl Future<Output = ()> + Send + 'static) {
        shoal_rt::tasks::detached("a detached process of Docker's API", async move {
            let _permit = self.permit;
            rest.await;
        });
    }

    pub(super) fn can_type(&self) -> bool {
        self.upgrade.is_some()
    }
}

/// The queue from a client to its process.
pub(super) fn input() -> (Input, ReceiverStream<pb::AttachInput>) {
    let (input, queued) = mpsc::channel(UNSENT);
    (input, ReceiverStream::new(queued))
}

/// The parameters of a request to resize.
pub(super) fn size(query: &Query) -> Result<pb::WindowSize, Invalid> {
    let number = |key| query.text(key).parse::<u16>().map_err(|_| Invalid::new(key, query.text(key), "0 to 65535"));
    Ok(pb::WindowSize { rows: number("h")?.into(), columns: number("w")?.into() })
}

impl Reader {
    /// Forwards the client's input until the client presses the detach keys or its input ends. With `stdin_once`, the end of
    /// input only closes the process's stdin, and the client stays for the rest of the output.
    pub(super) async fn pass(&mut self, to: &Input, mut keys: Option<Keys>, stdin_once: bool) {
        let mut piece = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = self.0.read(&mut piece).await {
            let typed = &piece[..length];
            let pressed = keys.as_mut().map_or_else(|| Pressed::Through(typed.to_vec()), |keys| keys.press(typed));
            let leaves = matches!(pressed, Pressed::Leave(_));
            let (Pressed::Through(stdin) | Pressed::Leave(stdin)) = pressed;
            // If the process has ended, its last output still has to arrive.
            let _ = to.send(pb::AttachInput { stdin, ..Default::default() }).await;
            if leaves {
                return;
            }
        }
        if stdin_once {
            let _ = to.send(pb::AttachInput { stdin_closed: true, ..Default::default() }).await;
            pending::<()>().await;
        }
    }
}

/// A socket that is closed with unread input resets the connection, and Docker's command then fails although its process has not.
impl Drop for Reader {
    fn drop(&mut self) {
        let mut from = std::mem::replace(&mut self.0, Box::pin(tokio::io::empty()));
        shoal_rt::tasks::detached("the last input of a session", async move {
            let _ = timeout(LINGER, tokio::io::copy(&mut from, &mut tokio::io::sink())).await;
        });
    }
}

/// Closes only the sending half, so the client sees the end of the output while its input is still read.
impl Drop for Writer {
    fn drop(&mut self) {
        let mut to = std::mem::replace(&mut self.to, Box::pin(tokio::io::sink()));
        shoal_rt::tasks::detached("the end of a session", async move {
            let _ = timeout(LINGER, to.shutdown()).await;
        });
    }
}

impl Writer {
    pub(super) async fn write(&mut self, stderr: bool, bytes: &[u8]) -> io::Result<()> {
        let is_wanted = if stderr { self.streams.stderr } else { self.streams.stdout };
        if !is_wanted || bytes.is_empty() {
            return Ok(());
        }
        match self.streams.raw {
            true => self.to.write_all(bytes).await,
            false => self.to.write_all(&frame(stderr, bytes)).await,
        }
    }

    /// Writes an error into the output. The response's header has been sent, so there is no other place for it.
    pub(super) async fn report(&mut self, why: &str) {
        let _ = self.write(self.streams.stderr, format!("shoal: {why}\r\n").as_bytes()).await;
    }

    /// Passes on the output of a process, and returns its exit code if its host has one. Fails if the client has gone.
    pub(super) async fn pass(&mut self, from: &mut Output) -> io::Result<Option<i32>> {
        loop {
            match timeout(SILENCE, from.message()).await {
                Ok(Ok(Some(pb::ProcessOutput { exit_code: Some(code), .. }))) => return Ok(Some(code)),
                Ok(Ok(Some(message))) => {
                    self.write(false, &message.stdout).await?;
                    self.write(true, &message.stderr).await?;
                }
                Ok(Ok(None)) => return Ok(None),
                // The container could not start. The response to the start request reports why.
                Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => return Ok(None),
                Ok(Err(status)) => {
                    match self.streams.raw {
                        true => self.report(status.message()).await,
                        // Docker's clients fail at this frame, so nobody takes the output for complete.
                        false => self.to.write_all(&error_frame(status.message())).await?,
                    }
                    return Ok(None);
                }
                // A client without input closes its half of the connection at once. So only a write shows whether it
                // has gone.
                Err(_) => _ = self.to.write(&[]).await?,
            }
        }
    }
}
