//! A client attached to a process in a container: the daemon's side.

pub(crate) mod client;
pub(crate) mod frame;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};
use std::{
    fmt, io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, oneshot},
};

use crate::{Error, LogStream};
use frame::{Frame, PAYLOAD_MAX_BYTES};

/// The size of the buffer for input to the process.
const INPUT_BYTES: usize = PAYLOAD_MAX_BYTES;
/// How many pieces of output are buffered for a consumer that is slower than the process.
const OUTPUT_PIECES: usize = 16;
/// How many changes of the terminal's size can be queued. Only the last one matters.
const SIZES: usize = 4;

/// A connection to a process in a container. Its fields can be used separately. It lasts while `output` or `exit` is
/// held. The process continues without it, with two exceptions for an exec process: its terminal hangs up, and it is
/// killed if its standard input is open and was not shut down.
pub struct Session {
    pub stdin: Stdin,
    /// The output, in pieces as they arrive. A terminal has only standard output. Read this or drop it, because the
    /// exit code comes after it.
    pub output: BoxStream<'static, (LogStream, Bytes)>,
    pub terminal: Terminal,
    /// The exit code, once the process has ended.
    pub exit: BoxFuture<'static, Result<i32, Error>>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

/// The process's standard input. Shutting it down ends the input for all clients. Dropping it does not.
#[derive(Debug)]
pub struct Stdin {
    pipe: DuplexStream,
    ended: Arc<AtomicBool>,
}

/// Changes the size of the process's terminal.
#[derive(Debug, Clone)]
pub struct Terminal(mpsc::Sender<Frame>);

impl Terminal {
    /// Does nothing if the process has no terminal or has ended.
    pub async fn resize(&self, rows: u16, columns: u16) {
        let _ = self.0.send(Frame::Resize { rows, columns }).await;
    }

    /// Detaches. An exec process continues without a client, and its terminal does not hang up.
    pub async fn leave(&self) {
        let _ = self.0.send(Frame::Leave).await;
    }
}

impl AsyncWrite for Stdin {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.ended.store(true, Ordering::Release);
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}

impl Session {
    /// A session over the socket to a supervisor. At the end, `exit` is called with the exit code from the supervisor,
    /// or with `None` if it sent none.
    pub(crate) fn over<E>(
        socket: UnixStream,
        read: BytesMut,
        exit: impl FnOnce(Option<i32>) -> E + Send + 'static,
    ) -> Self
    where
        E: Future<Output = Result<i32, Error>> + Send + 'static,
    {
        let (from, to) = socket.into_split();
        let (stdin, pipe) = tokio::io::duplex(INPUT_BYTES);
        let (resize, sizes) = mpsc::channel(SIZES);
        let (output_to, output) = mpsc::channel(OUTPUT_PIECES);
        let (told_to, told) = oneshot::channel();
        let ended = Arc::new(AtomicBool::new(false));
        // Both tasks end with the session or with the supervisor.
        tokio::spawn(hear(from, read, output_to, told_to));
        tokio::spawn(tell(to, pipe, Arc::clone(&ended), sizes));
        let output =
            futures::stream::unfold(
                output,
                |mut output| async move { output.recv().await.map(|piece| (piece, output)) },
            );
        let exit = async move { exit(told.await.ok()).await };
        Session {
            stdin: Stdin { pipe: stdin, ended },
            output: output.boxed(),
            terminal: Terminal(resize),
            exit: exit.boxed(),
        }
    }
}

/// The next frame. `None` if the supervisor is gone or sends invalid data.
pub(crate) async fn next(from: &mut (impl tokio::io::AsyncRead + Unpin), read: &mut BytesMut) -> Option<Frame> {
    loop {
        match Frame::decode(read) {
            Ok(Some(frame)) => return Some(frame),
            Ok(None) => {}
            Err(_) => return None,
        }
        match from.read_buf(read).await {
            Ok(0) | Err(_) => return None,
            Ok(_) => {}
        }
    }
}

async fn hear(
    mut from: OwnedReadHalf,
    mut read: BytesMut,
    output: mpsc::Sender<(LogStream, Bytes)>,
    mut exit: oneshot::Sender<i32>,
) {
    loop {
        let frame = tokio::select! {
            frame = next(&mut from, &mut read) => frame,
            () = async { tokio::join!(output.closed(), exit.closed()); } => return,
        };
        match frame {
            // The caller may have dropped the output and still wait for the exit code.
            Some(Frame::Output(stream, bytes)) => drop(output.send((stream, bytes)).await),
            Some(Frame::Exit(code)) => {
                let _ = exit.send(code);
                return;
            }
            Some(
                Frame::Running
                | Frame::Failed(..)
                | Frame::Input(_)
                | Frame::EndOfInput
                | Frame::Leave
                | Frame::Resize { .. },
            ) => {}
            None => return,
        }
    }
}

async fn tell(
    mut to: OwnedWriteHalf,
    mut pipe: DuplexStream,
    ended: Arc<AtomicBool>,
    mut sizes: mpsc::Receiver<Frame>,
) {
    let mut bytes = BytesMut::with_capacity(INPUT_BYTES);
    let (mut pipe_open, mut sizes_open) = (true, true);
    while pipe_open || sizes_open {
        let frame = tokio::select! {
            // Size changes come first, so that input typed after one arrives after it.
            biased;
            size = sizes.recv(), if sizes_open => {
                sizes_open = size.is_some();
                size
            }
            read = pipe.read_buf(&mut bytes), if pipe_open => match read {
                Ok(n) if n > 0 => Some(Frame::Input(bytes.split().freeze())),
                Ok(_) | Err(_) => {
                    pipe_open = false;
                    ended.load(Ordering::Acquire).then_some(Frame::EndOfInput)
                }
            },
        };
        if let Some(frame) = frame {
            let mut encoded = BytesMut::new();
            frame.encode(&mut encoded);
            if to.write_all(&encoded).await.is_err() {
                break;
            }
        }
        bytes.reserve(INPUT_BYTES);
    }
    // Do not shut down the socket: the other half still reads from it.
    to.forget();
}
