//! The body of a request on its way to a task.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::timeout;

use crate::activity::Activity;

/// How long the rest of a body is read after its request has been answered.
const LINGER: Duration = Duration::from_secs(10);

/// The default is an empty body.
#[derive(Debug, Default)]
pub(crate) struct Upload(Option<(Incoming, Arc<Activity>, Arc<AtomicBool>)>);

impl Upload {
    /// Also returns a flag that is set if the client breaks off, so that the task is not blamed for it.
    pub(crate) fn new(body: Incoming, activity: &Arc<Activity>) -> (Self, Option<Arc<AtomicBool>>) {
        let is_broken = (!body.is_end_stream()).then(Arc::<AtomicBool>::default);
        (Self(is_broken.clone().map(|flag| (body, Arc::clone(activity), flag))), is_broken)
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, activity, is_broken)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        activity.progress();
        is_broken.fetch_or(matches!(frame, Some(Err(_))), Relaxed);
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, ..)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, ..)| body.size_hint())
    }
}

/// Many clients read no answer before they have sent their body, and lose it if their connection or stream is reset.
impl Drop for Upload {
    fn drop(&mut self) {
        if let Some((mut body, ..)) = self.0.take().filter(|(body, ..)| !body.is_end_stream()) {
            tokio::spawn(timeout(LINGER, async move {
                while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {}
            }));
        }
    }
}
