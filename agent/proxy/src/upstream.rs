//! A connection of HTTP/1.1 to a task, on which the answer counts even if the request could not be written.
//!
//! A server may refuse an upload and close at once. hyper would fail at its next write, and never read that refusal. So bytes
//! for a closed connection are dropped. If there is no answer, the read fails.

use socket2::SockRef;
use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::limits::READ_BYTES;

pub(crate) struct Upstream {
    pub(crate) stream: TcpStream,
    /// Whether the last write found the kernel's buffer full.
    is_blocked: bool,
}

impl Upstream {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self { stream, is_blocked: false }
    }
}

/// Without a reset, the kernel would keep the unsent data for minutes, and no budget would count it.
impl Drop for Upstream {
    fn drop(&mut self) {
        if self.is_blocked {
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for Upstream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut (&mut self.stream).take(READ_BYTES)).poll_read(cx, buf)
    }
}

impl AsyncWrite for Upstream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.is_blocked = polled.is_pending();
        polled.map(|written| match written {
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                Ok(bufs.iter().map(|buf| buf.len()).sum())
            }
            written => written,
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
