//! Compresses the answers of a route with gzip.

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use hyper::{
    HeaderMap, Response, StatusCode,
    body::{Body as _, Frame},
    header::{
        ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG,
        HeaderValue, VARY,
    },
};
use std::{
    io::{self, Write as _},
    task::{Context, Poll, ready},
};

use super::Content;
use crate::{
    budget::Charge,
    flow::Flow,
    head::{has_token, tokens},
};

/// A shorter answer fits into one packet anyway.
const MIN_BYTES: u64 = 1024;
/// Higher levels take much more time for a few percent.
const LEVEL: u32 = 4;
/// The window, the hash table and the buffers of one encoder.
const ENCODER_BYTES: u64 = 400 << 10;

/// Whether the client takes gzip (RFC 9110 §12.5.3).
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let wants = |name: &[u8]| {
        tokens(headers, ACCEPT_ENCODING).find_map(|token| {
            let mut parts = token.split(|b| *b == b';').map(<[u8]>::trim_ascii);
            let is_zero = |part: &[u8]| matches!(part, [b'q' | b'Q', b'=', weight @ ..] if weight.iter().all(|b| b"0.".contains(b)));
            parts.next()?.eq_ignore_ascii_case(name).then(|| !parts.any(is_zero))
        })
    };
    wants(b"gzip").or_else(|| wants(b"*")).unwrap_or(false)
}

fn is_compressible(status: StatusCode, headers: &HeaderMap) -> bool {
    let media = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let media = media.unwrap_or_default().trim().to_ascii_lowercase();
    let is_text = match media.split_once('/') {
        // Each event would get the overhead of a flush, and each open stream an encoder.
        Some(("text", kind)) => kind != "event-stream",
        Some(("application", "json" | "javascript" | "x-javascript" | "xml" | "wasm") | ("font", "ttf" | "otf")) => {
            true
        }
        Some((_, kind)) => !kind.starts_with("grpc") && (kind.ends_with("+json") || kind.ends_with("+xml")),
        None => false,
    };
    is_text
        && status != StatusCode::PARTIAL_CONTENT
        && !headers.contains_key(CONTENT_ENCODING)
        && !has_token(headers, CACHE_CONTROL, "no-transform")
}

/// Compresses an answer if that helps, the client takes it, and memory is not scarce.
pub(crate) fn apply(response: Response<Flow>, is_accepted: bool) -> Response<Content> {
    let (mut head, flow) = response.into_parts();
    let headers = &mut head.headers;
    let is_compressible = is_compressible(head.status, headers);
    if is_compressible && !has_token(headers, VARY, "accept-encoding") {
        headers.append(VARY, HeaderValue::from_static("accept-encoding"));
    }
    let is_long = !flow.body.is_end_stream() && flow.body.size_hint().exact().is_none_or(|length| length >= MIN_BYTES);
    if !(is_compressible && is_accepted && is_long && flow.account().has_plenty()) {
        return Response::from_parts(head, Content::OfTask(flow));
    }
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    // A strong tag promises the same bytes.
    let strong = headers.get(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"));
    if let Some(weak) = strong.and_then(|tag| HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat()).ok()) {
        headers.insert(ETAG, weak);
    }
    let encoder = Some(GzEncoder::new(Vec::new(), Compression::new(LEVEL)));
    let body = Compressed { _charge: flow.account().charge(ENCODER_BYTES), flow, encoder, trailers: None };
    Response::from_parts(head, Content::Compressed(Box::new(body)))
}

#[derive(Debug)]
pub(crate) struct Compressed {
    flow: Flow,
    /// `None` after the last data.
    encoder: Option<GzEncoder<Vec<u8>>>,
    trailers: Option<HeaderMap>,
    _charge: Charge,
}

impl Compressed {
    /// Each part is flushed, so that a streamed page arrives as it is written.
    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(encoder) = &mut self.encoder else {
            return Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))));
        };
        match ready!(self.flow.poll_frame(cx)).transpose().map_err(io::Error::other)?.map(Frame::into_data) {
            Some(Ok(data)) => {
                encoder.write_all(&data)?;
                if !self.flow.body.is_end_stream() {
                    encoder.flush()?;
                    return Poll::Ready(Some(Ok(Frame::data(std::mem::take(encoder.get_mut()).into()))));
                }
            }
            Some(Err(frame)) => self.trailers = frame.into_trailers().ok(),
            None => {}
        }
        Poll::Ready(self.encoder.take().map(|encoder| Ok(Frame::data(encoder.finish()?.into()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_of_zero_refuses_gzip() {
        let accepts = |text| is_accepted(&HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(text))]));
        assert_eq!(["br, GZip", "gzip;q=0.1", "*"].map(accepts), [true; 3]);
        assert_eq!(["", "br", "gzip; q=0.0, *", "*;q=0", "gzipped"].map(accepts), [false; 5]);
    }
}
