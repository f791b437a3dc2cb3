//! The body of an answer on its way to the client.

pub(crate) mod compress;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use shoal_common::chain;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use self::compress::Compressed;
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
        let frame = match content {
            Content::Own(text) => (!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text)))),
            Content::OfTask(flow) => ready!(flow.poll_frame(cx)).map(|frame| frame.map_err(io::Error::other)),
            Content::Compressed(body) => ready!(body.poll_frame(cx)),
        };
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
            Content::Own(text) => text.is_empty(),
            Content::OfTask(flow) => flow.body.is_end_stream(),
            Content::Compressed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(text) => SizeHint::with_exact(text.len() as u64),
            Content::OfTask(flow) => flow.body.size_hint(),
            Content::Compressed(_) => SizeHint::default(),
        }
    }
}

/// hyper reads no further once it has the length that was announced.
impl Drop for Download {
    fn drop(&mut self) {
        self.exchange.is_complete |= self.size_hint().exact() == Some(0) || self.is_end_stream();
    }
}
