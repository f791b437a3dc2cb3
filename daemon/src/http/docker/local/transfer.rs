//! Archives on their way between a client and a host. None is ever in memory as a whole.

use axum::{
    body::{Body, Bytes},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future::pending, stream, stream::BoxStream};
use shoal_proto::pb;
use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use crate::http::docker::{Answer, refusal::Refusal};

/// One message of an archive; gRPC servers refuse those of 4 MiB.
const CHUNK_BYTES: usize = 256 << 10;

/// The body of a request. With a bare `BoxStream`, the compiler cannot prove that a call is `Send`.
pub(super) struct Chunks(BoxStream<'static, Vec<u8>>);

impl Stream for Chunks {
    type Item = Vec<u8>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        self.0.poll_next_unpin(cx)
    }
}

/// Gives a call the body of a request in chunks. If the body breaks off, the call is cancelled: a host would take the end
/// of the chunks for the end of the archive.
pub(super) async fn upload<T, F>(body: Body, call: impl FnOnce(Chunks) -> F) -> Answer<T>
where
    F: Future<Output = Result<tonic::Response<T>, Status>>,
{
    let (report, broken) = oneshot::channel();
    let pieces = stream::unfold((body.into_data_stream(), report), |(mut body, report)| async move {
        match body.next().await? {
            Ok(piece) => Some((piece, (body, report))),
            Err(error) => {
                let _ = report.send(error);
                pending().await
            }
        }
    });
    let chunks = pieces.flat_map(|piece| stream::iter(Vec::from_iter(piece.chunks(CHUNK_BYTES).map(<[u8]>::to_vec))));
    tokio::select! {
        reply = call(Chunks(chunks.boxed())) => Ok(reply?.into_inner()),
        Ok(error) = broken => Err(Refusal::new(StatusCode::BAD_REQUEST, format!("the archive is not whole: {error}"))),
    }
}

/// Answers with an archive whose beginning has been read. A later error breaks the connection, so the client notices it.
pub(super) fn download(beginning: Vec<u8>, rest: Streaming<pb::ArchiveChunk>) -> Response {
    let all = stream::iter([Ok(beginning)]).chain(rest.map_ok(|chunk| chunk.data)).map_ok(Bytes::from);
    ([(CONTENT_TYPE, "application/x-tar")], Body::from_stream(all)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[tokio::test]
    async fn a_body_that_breaks_off_never_looks_like_a_whole_archive() {
        let count =
            async |chunks: Chunks| Ok(tonic::Response::new(chunks.map(|chunk| chunk.len()).collect::<Vec<_>>().await));
        assert_eq!(upload(vec![0; CHUNK_BYTES + 1].into(), count).await, Ok(vec![CHUNK_BYTES, 1]));
        let broken = Body::from_stream(stream::iter([Ok(vec![0; 512]), Err(io::Error::other("gone"))]));
        assert_eq!(upload(broken, count).await.unwrap_err().status, StatusCode::BAD_REQUEST);
    }
}
