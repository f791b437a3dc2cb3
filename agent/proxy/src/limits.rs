//! The limits of hyper, h2 and the kernel for one connection, and the memory that follows from them.
//!
//! Each is set here, because the libraries' defaults are meant for a connection that has one user.

use hyper::{client, server};
use hyper_util::rt::TokioExecutor;

/// The largest head of a request or an answer, and the most that hyper buffers of a body of HTTP/1.1.
pub(crate) const HEAD_BYTES: usize = 64 << 10;
const MAX_HEADERS: usize = 256;
/// The most that is read from a task of HTTP/1.1 at a time.
pub(crate) const READ_BYTES: u64 = 32 << 10;
/// The kernel's buffer for the answer of a task (`SO_RCVBUF`), which it doubles. Otherwise that would grow to 6 MiB.
pub(crate) const RECEIVE_BYTES: usize = 96 << 10;
/// How much may wait in a socket without having been sent (`TCP_NOTSENT_LOWAT`).
pub(crate) const UNSENT_BYTES: u32 = 64 << 10;

/// How many requests a client's connection of HTTP/2 may have at a time.
const MAX_STREAMS: u32 = 100;
/// How much a client may send of one body that its task has not taken.
pub(crate) const UPLOAD_WINDOW: u32 = 512 << 10;
/// The same for a whole connection, so that an upload which stalls leaves room for others. h2 also allows half of this for
/// the overhead of small frames.
const CLIENT_WINDOW: u32 = 10 * UPLOAD_WINDOW;
/// How much a task of h2c may send of an answer that its client has not taken.
pub(crate) const DOWNLOAD_WINDOW: u32 = 128 << 10;
/// A connection to a task has one request at a time. This is so large that h2 does not end it for small frames.
const TASK_WINDOW: u32 = 64 << 20;
/// When a stream stops taking data, until that has been sent.
const SEND_BYTES: usize = 32 << 10;
/// The defaults of RFC 9113 §6.5.2.
const FRAME_BYTES: u32 = 16 << 10;
const HEADER_TABLE_BYTES: u32 = 4 << 10;
/// How many streams a client may cancel before they are read, which ends the "rapid reset" of CVE-2023-44487.
const MAX_EARLY_RESETS: usize = 100;
/// How many invalid streams end a connection.
const MAX_INVALID_STREAMS: usize = 1024;

pub(crate) fn of_client() -> server::conn::http1::Builder {
    let mut builder = server::conn::http1::Builder::new();
    // `Activity` limits the time of a head.
    builder.header_read_timeout(None).max_buf_size(HEAD_BYTES).max_headers(MAX_HEADERS);
    builder
}

pub(crate) fn of_h2_client() -> server::conn::http2::Builder<TokioExecutor> {
    let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(UPLOAD_WINDOW)
        .initial_connection_window_size(CLIENT_WINDOW)
        .max_send_buf_size(SEND_BYTES)
        .max_frame_size(FRAME_BYTES)
        .header_table_size(HEADER_TABLE_BYTES)
        .max_header_list_size(HEAD_BYTES as u32)
        .max_pending_accept_reset_streams(MAX_EARLY_RESETS)
        .max_local_error_reset_streams(MAX_INVALID_STREAMS);
    builder
}

pub(crate) fn of_task() -> client::conn::http1::Builder {
    let mut builder = client::conn::http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES).max_headers(MAX_HEADERS);
    builder
}

pub(crate) fn of_h2c_task<E: Clone>(executor: E) -> client::conn::http2::Builder<E> {
    let mut builder = client::conn::http2::Builder::new(executor);
    builder
        .initial_stream_window_size(DOWNLOAD_WINDOW)
        .initial_connection_window_size(TASK_WINDOW)
        .max_send_buf_size(SEND_BYTES)
        .max_frame_size(FRAME_BYTES)
        .header_table_size(HEADER_TABLE_BYTES)
        .max_header_list_size(HEAD_BYTES as u32)
        .max_local_error_reset_streams(MAX_INVALID_STREAMS);
    builder
}
