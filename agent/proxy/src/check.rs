//! Sends a task the request that proves it, with the headers that it would get from a proxy.

use hyper::{
    Request,
    client::conn::{http1, http2},
    header::{ACCEPT, HOST, USER_AGENT},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use shoal_common::route::RouteCheck;
use std::io;
use tokio::net::TcpStream;

/// The status of the task's answer. The connection closes when this ends or is dropped.
pub async fn status(stream: TcpStream, check: &RouteCheck) -> io::Result<u16> {
    let RouteCheck { host, path, is_h2c, .. } = check;
    let request = match is_h2c {
        true => Request::get(format!("http://{host}{path}")),
        false => Request::get(path).header(HOST, host.as_str()),
    };
    // A site that insists on HTTPS would otherwise redirect, and so pass before it has done any work.
    let request = request.header("x-forwarded-proto", "https").header("x-forwarded-host", host.as_str());
    let request = request.header("x-forwarded-for", stream.local_addr()?.ip().to_string());
    let request = request.header(USER_AGENT, "shoal-check").header(ACCEPT, "*/*");
    let (request, io) = (request.body(String::new()).map_err(io::Error::other)?, TokioIo::new(stream));
    let response = if *is_h2c {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.map_err(io::Error::other)?;
        beside(connection, sender.send_request(request)).await
    } else {
        let (mut sender, connection) = http1::handshake(io).await.map_err(io::Error::other)?;
        beside(connection, sender.send_request(request)).await
    };
    response.map(|response| response.status().as_u16()).map_err(io::Error::other)
}

/// Drives a connection until its response has come. A server may close the connection right after that response.
async fn beside<T>(connection: impl Future, response: impl Future<Output = T>) -> T {
    let mut response = std::pin::pin!(response);
    tokio::select! {
        response = &mut response => return response,
        _ = connection => {}
    }
    response.await
}
