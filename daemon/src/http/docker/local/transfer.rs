//! Streams archives between a client of Docker's API and a host, without holding one in memory.

use axum::{
    body::{Body, Bytes},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_proto::pb;
use shoal_rt::chunks::{self, Upload};
use tonic::{Status, Streaming};

use crate::http::docker::{Answer, refusal::Refusal};

/// Sends the body of a request to a call. If the body breaks off, the call is cancelled.
pub(super) async fn upload<T, F>(body: Body, call: impl FnOnce(Upload) -> F) -> Answer<T>
where
    F: Future<Output = Result<tonic::Response<T>, Status>>,
{
    let broken = |error| Refusal::new(StatusCode::BAD_REQUEST, format!("the archive is incomplete: {error}"));
    chunks::upload(body.into_data_stream().map_err(broken), call).await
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
        let count = async |chunks: Upload| Ok(tonic::Response::new(chunks.count().await));
        let broken = Body::from_stream(stream::iter([Ok(vec![0; 512]), Err(io::Error::other("gone"))]));
        assert_eq!(upload(broken, count).await.unwrap_err().status, StatusCode::BAD_REQUEST);
    }
}
