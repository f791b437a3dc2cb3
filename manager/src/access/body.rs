//! Wrappers of HTTP bodies: requests with a size limit, a deadline or a first message that was read ahead, and
//! responses that hold their call's permit.

use http_body::{Body as _, Frame, SizeHint};
use shoal_proto::Call;
use shoal_rt::middleware::Request;
use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Status, body::Body, codegen::Bytes};

use super::in_flight::Permit;

/// The length of gRPC's header before each message: a flag for compression, and the length.
pub(super) const MESSAGE_HEAD: usize = 5;
/// The largest first message that is read ahead. It is the limit of the services that take such messages.
const FIRST_BYTES: usize = 4 << 20;
/// How long a caller may take to send a request that is one message, or the first message of a stream.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads the first message, and leaves the body as it was.
pub(super) async fn first_message(body: &mut Body) -> Result<Bytes, Status> {
    first_message_within(body, FIRST_BYTES).await
}

async fn first_message_within(body: &mut Body, max_bytes: usize) -> Result<Bytes, Status> {
    let mut read = Vec::new();
    let end = loop {
        if let Some(&[compressed, a, b, c, d]) = read.first_chunk::<MESSAGE_HEAD>() {
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if compressed != 0 || length > max_bytes {
                return Err(Status::invalid_argument(format!("expected a plain message of at most {max_bytes} bytes")));
            }
            if read.len() >= MESSAGE_HEAD + length {
                break MESSAGE_HEAD + length;
            }
        }
        let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
        let data = frame.transpose()?.and_then(|frame| frame.into_data().ok());
        read.extend_from_slice(&data.ok_or_else(|| Status::invalid_argument("the request has no message"))?);
    };
    let read = Bytes::from(read);
    *body = Body::new(Begun { read: Some(read.clone()), rest: std::mem::take(body) });
    Ok(read.slice(MESSAGE_HEAD..end))
}

/// Replaces the message of an answer that has only one. Its sender has limited its size.
pub(super) async fn replace_first_message(
    body: &mut Body,
    replace: impl FnOnce(Bytes) -> Result<Vec<u8>, Status>,
) -> Result<(), Status> {
    let message = replace(first_message_within(body, usize::MAX).await?)?;
    let length = u32::try_from(message.len()).map_err(|e| Status::internal(e.to_string()))?;
    // The first frame of the body holds all bytes that were read ahead.
    std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
    let read = [&[0][..], &length.to_be_bytes(), &message].concat();
    *body = Body::new(Begun { read: Some(read.into()), rest: std::mem::take(body) });
    Ok(())
}

/// A body whose first bytes were already read ahead.
struct Begun {
    read: Option<Bytes>,
    rest: Body,
}

impl http_body::Body for Begun {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.read.take() {
            Some(read) => Poll::Ready(Some(Ok(Frame::data(read)))),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }
}

/// A request body with a limit. Reading stops there: tonic would otherwise hold a whole message in memory before the
/// handler sees its first byte.
#[derive(Debug)]
pub(super) struct Bounded {
    body: Body,
    limit: usize,
    left: usize,
}

impl Bounded {
    pub(super) fn new(body: Body, limit: usize) -> Self {
        Self { body, limit, left: limit }
    }
}

impl http_body::Body for Bounded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => frame,
            other => return other,
        };
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        match self.left.checked_sub(bytes) {
            Some(left) => {
                self.left = left;
                Poll::Ready(Some(Ok(frame)))
            }
            None => {
                let limit = self.limit;
                Poll::Ready(Some(Err(Status::resource_exhausted(format!("the request is larger than {limit} bytes")))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Ends a request that is one message if it is not complete within [`READ_TIMEOUT`].
pub(super) fn with_deadline(call: Call, request: Request) -> Request {
    if call.is_stream() {
        return request;
    }
    request.map(|body| Body::new(Timed { body, deadline: Instant::now() + READ_TIMEOUT, timer: None }))
}

pub(super) fn too_slow() -> Status {
    Status::deadline_exceeded(format!("the request has not arrived within {} s", READ_TIMEOUT.as_secs()))
}

struct Timed {
    body: Body,
    deadline: Instant,
    /// Most requests are complete when they are first read, and need no timer.
    timer: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for Timed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        let deadline = self.deadline;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().poll(cx).map(|()| Some(Err(too_slow())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response body. The call counts as under way until the body is sent completely or the client stops reading.
#[derive(Debug)]
pub(super) struct WithPermit {
    body: Body,
    _permit: Permit,
}

impl WithPermit {
    pub(super) fn new(body: Body, permit: Permit) -> Self {
        Self { body, _permit: permit }
    }
}

impl http_body::Body for WithPermit {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Silent;

    impl http_body::Body for Silent {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_does_not_arrive_ends() {
        let (mut request, begun) =
            (with_deadline(Call::CertificateAuthorityJoin, Request::new(Body::new(Silent))), Instant::now());
        let status = first_message(request.body_mut()).await.unwrap_err();
        assert_eq!((status.code(), begun.elapsed()), (tonic::Code::DeadlineExceeded, READ_TIMEOUT));
    }
}
