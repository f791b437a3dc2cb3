//! The body of a request on its way to a task.
//!
//! A small body is collected first, so that a slow client does not occupy a task's worker, and so that the task learns its
//! length. A body without a length may be a stream whose client waits for an answer, so it is collected only briefly.

use bytes::{Buf as _, Bytes};
use hyper::{
    StatusCode,
    body::{Body, Frame, Incoming, SizeHint},
};
use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    activity::now_ms,
    budget::Account,
    flow::{Chunk, Flow, Source},
    refusal::Refusal,
};

/// How long the rest of a body is read after its request has been answered.
const LINGER: Duration = Duration::from_secs(10);
/// The most that is collected, and the most while memory is scarce. Collecting must never cost another visitor its connection.
const COLLECT_BYTES: u64 = 8 << 20;
const COLLECT_SCARCE_BYTES: usize = 32 << 10;
/// A body without a length counts as a stream after such a pause, or after this time in all.
const STREAM_PAUSE: Duration = Duration::from_millis(1500);
const STREAM_AFTER: Duration = Duration::from_secs(5);

const BROKEN: Refusal = Refusal(StatusCode::BAD_REQUEST, "The body of the request is incomplete.\n");
const TOO_LARGE: Refusal = Refusal(StatusCode::PAYLOAD_TOO_LARGE, "The body of the request is too large.\n");

/// The default is an empty body.
#[derive(Debug, Default)]
pub(crate) struct Upload {
    collected: Option<Chunk>,
    rest: Option<Box<Rest>>,
}

#[derive(Debug)]
struct Rest {
    flow: Flow,
    /// How much more the route allows.
    allowed_bytes: u64,
    progress: Arc<Progress>,
}

/// What the client has done with a body, so that the task is not blamed for it.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) fault: OnceLock<Refusal>,
    /// When the task last took a part. The highest value while it waits for the next.
    pub(crate) taken_ms: AtomicU64,
}

impl Upload {
    pub(crate) fn new(body: Incoming, is_h2: bool, account: &Arc<Account>) -> Self {
        let rest = (!body.is_end_stream()).then(|| {
            let flow = Flow::new(body, Source::Client { is_h2 }, account);
            Box::new(Rest { flow, allowed_bytes: u64::MAX, progress: Arc::default() })
        });
        Self { collected: None, rest }
    }

    /// `None` if nothing is left to read.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        self.rest.as_ref().map(|rest| Arc::clone(&rest.progress))
    }

    pub(crate) fn limit(&mut self, bytes: u64) -> Result<(), Refusal> {
        self.rest.iter_mut().for_each(|rest| rest.allowed_bytes = bytes);
        if self.size_hint().lower() > bytes { Err(TOO_LARGE) } else { Ok(()) }
    }

    /// Returns the length, if the whole body has been collected.
    pub(crate) async fn collect(&mut self) -> Result<Option<usize>, Refusal> {
        let length = self.size_hint().exact();
        let Some(rest) = self.rest.as_mut().filter(|_| length.is_none_or(|it| it <= COLLECT_BYTES)) else {
            return Ok(None);
        };
        let (account, end) = (Arc::clone(rest.flow.account()), Instant::now() + STREAM_AFTER);
        let (mut all, mut charge) = (Vec::new(), account.charge_collected());
        let is_whole = loop {
            if all.len() as u64 > COLLECT_BYTES || (all.len() > COLLECT_SCARCE_BYTES && !account.may_collect()) {
                break false;
            }
            let next = poll_fn(|cx| rest.poll_frame(cx));
            let frame = match length {
                Some(_) => Ok(next.await),
                None => timeout_at(end.min(Instant::now() + STREAM_PAUSE), next).await,
            };
            match frame {
                Ok(Some(frame)) => all.extend_from_slice(&frame?.into_data().unwrap_or_default()),
                Ok(None) => break true,
                Err(_) => break false,
            }
            charge.set(all.len() as u64);
        };
        all.shrink_to_fit();
        self.rest.take_if(|_| is_whole);
        let length = is_whole.then_some(all.len());
        self.collected = (!all.is_empty()).then(|| Chunk::on(charge, all.into()));
        Ok(length)
    }
}

impl Rest {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Refusal>>> {
        let polled = self.flow.poll_frame(cx);
        self.progress.taken_ms.store(if polled.is_ready() { now_ms() } else { u64::MAX }, Relaxed);
        let judge = |frame: hyper::Result<Frame<Bytes>>| {
            let frame = frame.map_err(|_| BROKEN)?;
            let length = frame.data_ref().map_or(0, Bytes::len) as u64;
            self.allowed_bytes = self.allowed_bytes.checked_sub(length).ok_or(TOO_LARGE)?;
            Ok(frame)
        };
        polled.map(|frame| frame.map(judge))
    }
}

impl Body for Upload {
    type Data = Chunk;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Chunk>>>> {
        if let Some(chunk) = self.collected.take() {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        Poll::Ready(match std::task::ready!(rest.poll_frame(cx)) {
            Some(Ok(frame)) => Some(Ok(frame.map_data(|bytes| Chunk::new(bytes, rest.flow.account())))),
            Some(Err(refusal)) => Some(Err(io::Error::other(rest.progress.fault.get_or_init(|| refusal).1))),
            None => {
                self.rest = None;
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.collected.is_none() && self.rest.as_ref().is_none_or(|rest| rest.flow.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let collected = self.collected.as_ref().map_or(0, Chunk::remaining) as u64;
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.flow.body.size_hint().exact());
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(collected + rest))
    }
}

/// Many clients read no answer before they have sent their body, and lose it if their connection or stream is reset.
impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut rest) = self.rest.take().filter(|rest| !rest.flow.body.is_end_stream()) {
            tokio::spawn(timeout(LINGER, async move {
                while let Some(Ok(_)) = poll_fn(|cx| rest.flow.poll_frame(cx)).await {}
            }));
        }
    }
}
