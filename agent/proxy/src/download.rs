//! The body of an answer on its way to the client.

pub(crate) mod compress;
pub(crate) mod read_ahead;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use shoal_common::chain;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use self::{compress::Compressed, read_ahead::ReadAhead};
use crate::{
    exchange::Exchange,
    flow::{Chunk, Flow},
};

#[derive(Debug)]
pub(crate) enum Content {
    /// Empty once it has been sent.
    Own(Bytes),
    OfTask(Flow),
    Compressed(Box<Compressed>),
    ReadAhead(Box<ReadAhead>),
}

/// The next part of a body. `None` at its end.
type Part = Option<io::Result<Frame<Bytes>>>;

impl Content {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Part> {
        match self {
            Self::Own(text) => Poll::Ready((!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text))))),
            Self::OfTask(flow) => flow.poll_frame(cx).map_err(io::Error::other),
            Self::Compressed(body) => body.poll_frame(cx),
            Self::ReadAhead(body) => body.poll_frame(cx),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(text) => SizeHint::with_exact(text.len() as u64),
            Self::OfTask(flow) => flow.body.size_hint(),
            Self::Compressed(_) => SizeHint::default(),
            Self::ReadAhead(body) => body.size_hint(),
        }
    }
}

/// It is small, because hyper copies it many times.
#[derive(Debug)]
pub(crate) struct Download {
    pub(crate) content: Content,
    pub(crate) exchange: Box<Exchange>,
}

impl Body for Download {
    type Data = Chunk;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Chunk>>>> {
        let Self { content, exchange } = &mut *self;
        let frame = ready!(content.poll_frame(cx));
        match &frame {
            Some(Ok(frame)) if frame.is_data() => exchange.bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
            Some(Err(error)) => {
                exchange.error = Some(format!("The task's answer has broken off: {}", chain(error)).into())
            }
            Some(Ok(_)) | None => exchange.is_complete = true,
        }
        let account = &exchange.client.account;
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(|bytes| Chunk::new(bytes, account)))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::OfTask(flow) => flow.body.is_end_stream(),
            Content::Own(_) | Content::Compressed(_) | Content::ReadAhead(_) => self.size_hint().exact() == Some(0),
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}

/// hyper reads no further once it has the length that was announced.
impl Drop for Download {
    fn drop(&mut self) {
        self.exchange.is_complete |= self.size_hint().exact() == Some(0) || self.is_end_stream();
    }
}
