//! The HTTP servers of a host: for Docker and its clients, for Prometheus, and for clients of Mesos-DNS. Each is a router of axum.

pub(crate) mod docker;
pub(crate) mod mesos;
pub(crate) mod metrics;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::Request,
    http::{
        StatusCode,
        header::{CONNECTION, CONTENT_TYPE},
    },
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, stream};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use serde::Serialize;
use std::{convert::Infallible, fmt, fs, io, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, UnixListener},
    sync::Semaphore,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::net::Listener;

const CONNECTIONS: u16 = 256;
const BODY_MAX_BYTES: usize = 1 << 20;
/// The path suffixes of those requests of Docker's API that carry an archive.
const UPLOADS: [&str; 4] = ["/archive", "/build", "/images/create", "/images/load"];
/// How long a client may take to send a body, unless that is an archive. hyper has a limit of its own for the head.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an archive may pause. It often comes from another program, which may be slow to start.
const UPLOAD_PAUSE: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(1);

pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(text) => json_text(status, text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

pub(crate) fn json_text(status: StatusCode, text: String) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], text).into_response()
}

/// A response that sends each piece as soon as it is available.
pub(crate) fn streamed(content_type: &'static str, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    ([(CONTENT_TYPE, content_type)], Body::from_stream(pieces.map(Ok::<_, Infallible>))).into_response()
}

/// Opens a listener, and retries until that succeeds.
pub(crate) async fn listen<L>(what: &'static str, open: impl Fn() -> io::Result<L>) -> L {
    loop {
        match open() {
            Ok(listener) => return listener,
            Err(error) => {
                tracing::warn!(%error, "cannot listen for {what} yet");
                sleep(RETRY).await;
            }
        }
    }
}

pub(crate) fn tcp(at: std::net::SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(at)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Listens at a socket that only root can use. The directory may not exist yet. No request is refused while this socket
/// replaces that of another process.
pub(crate) fn unix(socket: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = socket.parent() {
        fs::create_dir_all(directory)?;
    }
    let new = socket.with_extension("new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(&new)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o600))?;
    fs::rename(new, socket)?;
    Ok(listener)
}

/// Whether a server takes the archives of Docker's API, which may be long and slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uploads {
    Taken,
    Refused,
}

/// Serves for ever. Unlike `axum::serve`, it limits its connections, and drops clients that do not finish a request.
pub(crate) async fn serve<L>(what: &'static str, listener: L, router: Router, uploads: Uploads)
where
    L: Listener<Io: AsyncRead + AsyncWrite + Send + Unpin + 'static, Addr: fmt::Debug>,
{
    accept(what, listener, router, uploads, &Arc::new(Semaphore::new(CONNECTIONS.into()))).await;
}

/// Serves until `replaced`, and then finishes the requests that have begun.
///
/// Each connection carries one request, because a keep-alive connection could be closed just as its client sends the
/// next one.
pub(crate) async fn serve_until(
    what: &'static str,
    listener: UnixListener,
    router: Router,
    replaced: impl Future<Output = ()>,
) {
    let router = router.layer(middleware::map_response(async |answer: Response| ([(CONNECTION, "close")], answer)));
    let connections = Arc::new(Semaphore::new(CONNECTIONS.into()));
    tokio::select! {
        biased;
        () = accept(what, listener, router, Uploads::Refused, &connections) => {}
        () = replaced => {}
    }
    let _all_closed = connections.acquire_many(CONNECTIONS.into()).await;
}

async fn accept<L>(what: &'static str, mut listener: L, router: Router, uploads: Uploads, connections: &Arc<Semaphore>)
where
    L: Listener<Io: AsyncRead + AsyncWrite + Send + Unpin + 'static, Addr: fmt::Debug>,
{
    let router = router.layer(middleware::from_fn(move |request, next| with_whole_body(request, next, uploads)));
    loop {
        // The semaphore is never closed.
        let Ok(connection) = Arc::clone(connections).acquire_owned().await else { return };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of {what}");
                sleep(RETRY).await;
                continue;
            }
        };
        let service = TowerToHyperService::new(router.clone());
        shoal_rt::tasks::detached(what, async move {
            let _connection = connection;
            let served = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
            if let Err(error) = served.with_upgrades().await {
                tracing::debug!(%error, "lost a connection of {what}");
            }
        });
    }
}

/// Reads the whole body before the handler runs. A connection is closed after an answer that leaves the body unread,
/// and a client that is still writing would then miss the answer. Only an archive may be longer than the limit; its
/// handler reads the rest as it arrives.
async fn with_whole_body(request: Request, next: Next, uploads: Uploads) -> Response {
    let refused = || {
        (StatusCode::PAYLOAD_TOO_LARGE, format!("expected a whole body of at most {BODY_MAX_BYTES} bytes"))
            .into_response()
    };
    let (head, body) = request.into_parts();
    let is_upload = uploads == Uploads::Taken && UPLOADS.iter().any(|end| head.uri.path().ends_with(end));
    let (mut rest, mut read, deadline) = (body.into_data_stream(), Vec::new(), Instant::now() + BODY_TIMEOUT);
    let body = loop {
        match timeout_at(if is_upload { Instant::now() + UPLOAD_PAUSE } else { deadline }, rest.next()).await {
            Ok(None) => break read.into(),
            Ok(Some(Ok(piece))) => read.extend_from_slice(&piece),
            Ok(Some(Err(_))) => return refused(),
            Err(_) => {
                return (StatusCode::REQUEST_TIMEOUT, [(CONNECTION, "close")], "the body has not arrived in time")
                    .into_response();
            }
        }
        if read.len() > BODY_MAX_BYTES {
            if !is_upload {
                return refused();
            }
            let rest = stream::try_unfold(rest, async |mut rest| {
                let piece = timeout(UPLOAD_PAUSE, rest.next()).await.map_err(axum::Error::new)?.transpose()?;
                Ok::<_, axum::Error>(piece.map(|piece| (piece, rest)))
            });
            break Body::from_stream(stream::iter([Ok(Bytes::from(read))]).chain(rest));
        }
    };
    next.run(Request::from_parts(head, body)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UnixStream,
        sync::Notify,
    };

    #[tokio::test]
    async fn a_server_that_is_replaced_finishes_its_request_and_leaves_no_connection_to_reuse() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("api.sock");
        let (replaced, listener) = (Arc::new(Notify::new()), unix(&socket).unwrap());
        let slow = {
            let (replaced, socket) = (Arc::clone(&replaced), socket.clone());
            async move || {
                replaced.notify_one();
                while UnixStream::connect(&socket).await.is_ok() {
                    tokio::task::yield_now().await;
                }
                "done"
            }
        };
        let mut client = std::os::unix::net::UnixStream::connect(&socket).unwrap();
        io::Write::write_all(&mut client, b"POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\n").unwrap();
        serve_until("a test", listener, Router::new().fallback(slow), replaced.notified()).await;

        // Nothing runs any more, as after the end of the process.
        client.set_nonblocking(true).unwrap();
        let answer = io::read_to_string(client).unwrap();
        assert!(answer.contains("connection: close\r\n") && answer.ends_with("done"), "{answer}");
    }

    #[tokio::test]
    async fn a_client_gets_its_refusal_although_no_handler_reads_the_body() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("api.sock");
        let server = serve(
            "a test",
            unix(&socket).unwrap(),
            Router::new().fallback(async || StatusCode::FORBIDDEN),
            Uploads::Refused,
        );
        let client = async {
            let (mut stream, mut answer) = (UnixStream::connect(&socket).await.unwrap(), String::new());
            let head = format!("POST / HTTP/1.1\r\nConnection: close\r\nContent-Length: {BODY_MAX_BYTES}\r\n\r\n");
            stream.write_all(&[head.as_bytes(), &vec![0; BODY_MAX_BYTES]].concat()).await.unwrap();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        tokio::select! {
            answer = client => assert!(answer.starts_with("HTTP/1.1 403"), "{answer}"),
            () = server => panic!("the server has ended"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_does_not_arrive_frees_its_connection() {
        for (uploads, path, limit) in [
            (Uploads::Refused, "/metrics", BODY_TIMEOUT),
            (Uploads::Refused, "/archive", BODY_TIMEOUT),
            (Uploads::Taken, "/containers/create", BODY_TIMEOUT),
            (Uploads::Taken, "/archive", UPLOAD_PAUSE),
        ] {
            let read = middleware::from_fn(move |request, next| with_whole_body(request, next, uploads));
            let body = stream::iter([Ok::<_, Infallible>(Bytes::from("begun"))]).chain(stream::pending());
            let (request, begun) = (Request::post(path).body(Body::from_stream(body)).unwrap(), Instant::now());
            let answer =
                tower::ServiceExt::oneshot(Router::new().fallback(async || ()).layer(read), request).await.unwrap();
            assert_eq!((answer.status(), begun.elapsed()), (StatusCode::REQUEST_TIMEOUT, limit), "{uploads:?} {path}");
        }
    }
}
