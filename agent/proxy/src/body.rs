//! The body of a request on its way to a task.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use crate::activity::Activity;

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
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, ..)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, ..)| body.size_hint())
    }
}
