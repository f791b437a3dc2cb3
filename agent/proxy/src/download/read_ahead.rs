//! Reads an answer ahead of a slow client, so that the client does not occupy a task's worker.
//!
//! Nothing is held back: the client gets each byte as soon as it can take it, and never waits for a write to the disk.

use bytes::Bytes;
use hyper::{
    Response,
    body::{Frame, SizeHint},
    header::CONTENT_TYPE,
};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use tokio::{sync::Notify, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Content, Part};
use crate::{
    budget::{Charge, Holder},
    exchange::Exchange,
    limits::RECEIVE_BYTES,
    spool::{BLOCK_BYTES, Block, Read, Spool},
    task::Lease,
};

/// Most answers have passed after this time, and so need no copy and no disk.
const BEGIN_AFTER: Duration = Duration::from_millis(200);
/// The pause after the spool has refused a block.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The tasks of such streams skip what their clients are too slow for.
const LIVE_TYPES: [&[u8]; 2] = [b"text/event-stream", b"multipart/x-mixed-replace"];

/// Whether the answer may be larger than the kernel's buffer, and is no live stream.
pub(crate) fn is_useful(response: &Response<Content>) -> bool {
    let header = |name: &str| response.headers().get(name).map_or(&[][..], |value| value.as_bytes());
    response.body().size_hint().upper().is_none_or(|bytes| bytes > RECEIVE_BYTES as u64)
        && !LIVE_TYPES.iter().any(|live| header(CONTENT_TYPE.as_str()).starts_with(live))
        && !header("x-accel-buffering").eq_ignore_ascii_case(b"no")
}

#[derive(Debug)]
pub(crate) struct ReadAhead {
    buffer: Arc<Buffer>,
    /// The oldest block, on its way from the disk.
    reading: Option<Read>,
    left_bytes: Option<u64>,
    _filler: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Buffer {
    queue: Mutex<Queue>,
    /// Notified when the client has taken a part.
    taken: Notify,
    visitor: Holder,
}

/// The client gets `stored`, then `newest`, and then `end`.
#[derive(Debug)]
struct Queue {
    /// The client reads this itself, until [`Buffer::fill`] takes it.
    source: Option<Content>,
    /// It ends with the source, because a server may keep its worker for as long as the connection.
    lease: Option<Lease>,
    stored: VecDeque<Block>,
    newest: Vec<u8>,
    /// Trailers, an error or nothing, once the source has ended.
    end: Option<Part>,
    client: Option<Waker>,
    charge: Charge,
}

impl ReadAhead {
    pub(crate) fn new(source: Content, spool: Spool, exchange: &mut Exchange) -> Self {
        let (lease, visitor) = (exchange.hand_over_lease(), Holder::of(exchange.visitor));
        let (left_bytes, charge) = (source.size_hint().exact(), exchange.client.account.charge(0));
        let queue = Queue {
            source: Some(source),
            lease,
            stored: VecDeque::new(),
            newest: Vec::new(),
            end: None,
            client: None,
            charge,
        };
        let buffer = Arc::new(Buffer { queue: Mutex::new(queue), taken: Notify::new(), visitor });
        let filler = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&buffer).fill(spool)));
        Self { buffer, reading: None, left_bytes, _filler: filler }
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.left_bytes.map_or_else(SizeHint::default, SizeHint::with_exact)
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Part> {
        let part = ready!(self.poll_oldest(cx));
        if let (Some(left), Some(Ok(frame))) = (&mut self.left_bytes, &part) {
            *left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64);
        }
        Poll::Ready(part)
    }

    fn poll_oldest(&mut self, cx: &mut Context<'_>) -> Poll<Part> {
        let mut queue = self.buffer.queue.lock();
        queue.client = Some(cx.waker().clone());
        if let Some(source) = &mut queue.source {
            return source.poll_frame(cx);
        }
        self.reading = self.reading.take().or_else(|| queue.stored.pop_front().map(Block::read));
        let bytes = match &mut self.reading {
            Some(read) => ready!(Pin::new(read).poll(cx)).map_err(io::Error::other).flatten(),
            None if !queue.newest.is_empty() => Ok(std::mem::take(&mut queue.newest)),
            None => return queue.end.as_mut().map_or(Poll::Pending, |end| Poll::Ready(end.take())),
        };
        self.reading = None;
        queue.update_charge();
        queue.charge.account.activity.progress();
        self.buffer.taken.notify_one();
        Poll::Ready(Some(bytes.map(|bytes| Frame::data(bytes.into()))))
    }
}

impl Buffer {
    async fn fill(self: Arc<Self>, spool: Spool) {
        sleep(BEGIN_AFTER).await;
        while !self.queue.lock().charge.account.has_plenty() {
            sleep(BEGIN_AFTER).await;
        }
        let Some(mut source) = self.queue.lock().source.take() else { return };
        while self.push(poll_fn(|cx| source.poll_frame(cx)).await) {
            while self.is_full() {
                tokio::select! {
                    biased;
                    () = async { while self.is_full() { self.taken.notified().await } } => {}
                    () = self.store(&spool) => {}
                }
            }
        }
    }

    /// Returns whether more may follow.
    fn push(&self, part: Part) -> bool {
        let mut queue = self.queue.lock();
        match part.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            Some(data) => queue.newest.extend_from_slice(data),
            None => (queue.end, queue.lease) = (Some(part), None),
        }
        queue.update_charge();
        queue.client.take().into_iter().for_each(Waker::wake);
        queue.end.is_none()
    }

    fn is_full(&self) -> bool {
        self.queue.lock().newest.len() >= BLOCK_BYTES
    }

    /// Moves one block to the disk, unless the client takes it first. If the spool has no room, it only waits.
    async fn store(&self, spool: &Spool) {
        let written =
            spool.write(self.visitor, || self.queue.lock().newest.get(..BLOCK_BYTES).map(<[u8]>::to_vec)).await;
        let Some(block) = written else { return sleep(RETRY_PAUSE).await };
        let mut queue = self.queue.lock();
        if !queue.newest.is_empty() {
            queue.newest.drain(..BLOCK_BYTES);
            queue.stored.push_back(block);
        }
    }
}

impl Queue {
    fn update_charge(&mut self) {
        self.charge.set((self.newest.capacity() + self.stored.capacity() * size_of::<Block>()) as u64);
    }
}
