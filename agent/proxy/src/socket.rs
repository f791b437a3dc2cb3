//! The socket of a client. It tells its [`crate::activity::Activity`] of its bytes, and is charged for its buffers.

use bytes::{Buf as _, Bytes};
use socket2::SockRef;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
    time::{Sleep, sleep},
};

use crate::{
    activity::now_ms,
    budget::{Admission, Charge},
    limits::{HEAD_BYTES, UNSENT_BYTES},
};

/// What waits in the kernel and in rustls while the client takes nothing. The chunks that hyper holds have their own charges.
const BLOCKED_BYTES: u64 = 2 * UNSENT_BYTES as u64 + (64 << 10);
/// The buffers that an idle connection has anyway can take this much.
const USUAL_BURST_BYTES: usize = 4 << 10;
/// How long a client of HTTP/2 may take to receive the last bytes and to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// It holds the connection's admission, also after an upgrade.
pub(crate) struct Socket {
    stream: TcpStream,
    /// What was read together with a header of the PROXY protocol.
    unread: Bytes,
    buffers: Charge,
    /// The bytes that were read since the last write, and the most that this has been. The read buffers keep that size.
    burst: usize,
    longest_burst: usize,
    is_blocked: bool,
    closing: Option<Pin<Box<Sleep>>>,
    _admission: (Admission, OwnedSemaphorePermit),
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, unread: Bytes, admission: Admission, permit: OwnedSemaphorePermit) -> Self {
        let buffers = admission.0.account.charge(0);
        Self {
            stream,
            unread,
            buffers,
            burst: 0,
            longest_burst: 0,
            is_blocked: false,
            closing: None,
            _admission: (admission, permit),
        }
    }

    fn charge(&mut self) {
        let read = 2 * self.longest_burst.saturating_sub(USUAL_BURST_BYTES) as u64;
        self.buffers.set(read + if self.is_blocked { BLOCKED_BYTES } else { 0 });
    }

    fn note(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.is_blocked = written.is_pending();
        if !self.is_blocked {
            self.burst = 0;
            self.buffers.account.activity.has_written();
        }
        self.charge();
        written
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            let count = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread[..count]);
            self.unread.advance(count);
        }
        if buf.filled().len() > before {
            self.buffers.account.activity.has_read(now_ms);
            self.burst = HEAD_BYTES.min(self.burst + buf.filled().len() - before);
            self.longest_burst = self.longest_burst.max(self.burst);
            self.charge();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// A client of HTTP/2 sends WINDOW_UPDATE while it receives. A closed socket would answer that with a reset, and drop its
    /// unsent data (RFC 9112 §9.6).
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, closing, buffers, .. } = &mut *self;
        if closing.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
            *closing = buffers.account.activity.is_h2().then(|| Box::pin(sleep(CLOSE_TIMEOUT)));
        }
        while closing.as_mut().is_some_and(|timeout| timeout.as_mut().poll(cx).is_pending()) {
            let mut bytes = [0; USUAL_BURST_BYTES];
            let mut discarded = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut discarded))?;
            if discarded.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Without a reset, the kernel would keep the unsent data. The client could also take a cut answer for a whole one.
impl Drop for Socket {
    fn drop(&mut self) {
        if self.buffers.account.evicted.is_cancelled() {
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Limits, budget::Budget};
    use std::sync::Arc;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
        sync::Semaphore,
    };

    #[tokio::test]
    async fn a_client_of_http_2_that_writes_while_it_reads_gets_the_last_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let admission = Arc::new(Budget::new(Limits { connections: 100, memory_bytes: 64 << 20 })).admit(None).unwrap();
        admission.0.account.activity.begin_h2();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let mut socket = Socket::new(listener.accept().await.unwrap().0, Bytes::new(), admission, permit);
        let server =
            tokio::spawn(async move { socket.write_all(&vec![0; 8 << 20]).await.and(socket.shutdown().await) });
        for _ in 0..1024 {
            client.write_all(b"more").await.unwrap();
            client.read_exact(&mut [0; 8 << 10]).await.unwrap();
        }
        drop(client);
        server.await.unwrap().unwrap();
    }
}
