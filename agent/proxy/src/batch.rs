//! Collects the frames of an HTTP/2 connection, so that the answers of several streams share one record and one system call.
//!
//! The library flushes after each frame of data. Here a flush only has the connection polled again. Each such poll begins with
//! a read, and that sends what has been collected.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const BATCH_BYTES: usize = 32 << 10;

pub(crate) struct Batched<T> {
    io: T,
    /// An idle connection keeps no buffer.
    pending: Vec<u8>,
    sent: usize,
    /// Whether bytes have been added since the last flush.
    has_news: bool,
}

impl<T: AsyncWrite + Unpin> Batched<T> {
    pub(crate) fn new(io: T) -> Self {
        Self { io, pending: Vec::new(), sent: 0, has_news: false }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.pending.len() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.pending[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
        }
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        (self.pending, self.sent) = (Vec::new(), 0);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batched<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.pending.is_empty() {
            // If the socket is full, it wakes the connection later.
            let _ = self.poll_send(cx)?;
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Batched<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.pending.len() >= BATCH_BYTES {
            ready!(self.poll_send(cx))?;
        }
        let before = self.pending.len();
        // Growing step by step would copy the batch again and again.
        self.pending.reserve_exact(BATCH_BYTES - before);
        for buf in bufs {
            let room = BATCH_BYTES - self.pending.len();
            self.pending.extend_from_slice(&buf[..buf.len().min(room)]);
        }
        self.has_news = true;
        Poll::Ready(Ok(self.pending.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_news) {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
