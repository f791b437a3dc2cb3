//! Charges a body for the memory that it holds on its way through the proxy.
//!
//! Data that the proxy has read is a [`Chunk`], which has its own charge until it is written. Data that it has not read cannot
//! be seen. So a [`Flow`] is charged for full buffers from each chunk on, until its source turns out to be empty.
//!
//! hyper and h2 do not say how much they have buffered. The kernel also takes answers in faster than a busy proxy reads
//! them, so under load a request reserves its answer's buffer before it is sent (`forward.rs`).

use bytes::{Buf, Bytes};
use hyper::body::{Body as _, Frame, Incoming};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use crate::{
    budget::{Account, Charge},
    limits::{DOWNLOAD_WINDOW, READ_BYTES, RECEIVE_BYTES, UPLOAD_WINDOW},
};

/// A small chunk keeps a whole read buffer of hyper.
const CHUNK_OVERHEAD: u64 = 8 << 10;
/// What h2 needs for each unread frame, and the most that this may add up to before it ends the connection.
const FRAME_OVERHEAD: u64 = 320;
const FRAMES_MAX_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub(crate) struct Chunk {
    bytes: Bytes,
    _charge: Charge,
}

impl Chunk {
    pub(crate) fn new(bytes: Bytes, account: &Arc<Account>) -> Self {
        Self::on(account.charge(0), bytes)
    }

    /// A chunk that takes over a charge, and sets it to its own size.
    pub(crate) fn on(mut charge: Charge, bytes: Bytes) -> Self {
        charge.set(bytes.len() as u64 + CHUNK_OVERHEAD);
        Self { _charge: charge, bytes }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Client { is_h2: bool },
    Task { is_h2: bool },
}

/// A body that the proxy reads.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) body: Incoming,
    source: Source,
    charge: Charge,
    largest: u64,
}

impl Flow {
    pub(crate) fn new(body: Incoming, source: Source, account: &Arc<Account>) -> Self {
        let mut flow = Self { body, source, charge: account.charge(0), largest: 0 };
        // An answer is read at once, but a request may first wait for a task.
        if matches!(source, Source::Client { .. }) {
            flow.charge.set(flow.unread_bytes(READ_BYTES));
        }
        flow
    }

    pub(crate) fn account(&self) -> &Arc<Account> {
        &self.charge.account
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let bytes = match &polled {
            // The read buffer keeps its size.
            Poll::Pending => 2 * self.largest,
            Poll::Ready(Some(Ok(frame))) => {
                let length = frame.data_ref().map_or(0, Bytes::len) as u64;
                self.largest = self.largest.max(length);
                self.charge.account.activity.progress();
                self.unread_bytes(length)
            }
            Poll::Ready(Some(Err(_)) | None) => 0,
        };
        self.charge.set(bytes);
        polled
    }

    /// The most that can pile up in frames of this length while nothing is read.
    fn unread_bytes(&self, frame_bytes: u64) -> u64 {
        let (buffers, is_h2) = match self.source {
            Source::Client { is_h2 } => (u64::from(UPLOAD_WINDOW), is_h2),
            Source::Task { is_h2: true } => (u64::from(DOWNLOAD_WINDOW), true),
            Source::Task { is_h2: false } => (2 * RECEIVE_BYTES as u64 + 3 * READ_BYTES, false),
        };
        let left = if self.body.is_end_stream() { Some(0) } else { self.body.size_hint().upper() };
        let bytes = left.map_or(buffers, |left| left.min(buffers));
        bytes + if is_h2 { (bytes / frame_bytes.max(1) * FRAME_OVERHEAD).min(FRAMES_MAX_BYTES) } else { 0 }
    }
}
