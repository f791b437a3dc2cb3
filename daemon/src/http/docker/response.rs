//! Turns answers into HTTP responses, and refuses the requests that a socket does not serve.

use axum::{
    http::{Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Response},
};
use serde::Serialize;

use super::{Answer, refusal::Refusal};
use crate::http;

const READ_ONLY: &str = "this socket is read-only: change things with the command 'shoal'";

pub(super) fn json(answer: Answer<impl Serialize>) -> Response {
    answer.map(|value| http::json(StatusCode::OK, &value)).into_response()
}

pub(super) fn created(answer: Answer<impl Serialize>) -> Response {
    answer.map(|value| http::json(StatusCode::CREATED, &value)).into_response()
}

/// An answer without a body.
pub(super) fn done(status: StatusCode, answer: Answer<()>) -> Response {
    answer.map(|()| status).into_response()
}

pub(super) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

pub(super) fn read_only() -> Response {
    ([(header::ALLOW, "GET, HEAD")], Refusal::new(StatusCode::METHOD_NOT_ALLOWED, READ_ONLY)).into_response()
}

/// Answers a request that a writable socket does not serve.
pub(super) fn unserved(method: &Method, uri: &Uri) -> Response {
    let why = match uri.path() {
        "/build" | "/build/prune" | "/session" | "/grpc" | "/commit" => {
            "Shoal builds no images: build them elsewhere, and push them to a registry or use 'shoal image load'".into()
        }
        path @ ("/swarm/init" | "/swarm/join" | "/swarm/leave") => {
            format!(
                "hosts do not enter or leave a cluster through this socket: use 'shoal {}'",
                &path["/swarm/".len()..]
            )
        }
        _ if is_read(method) => return unknown(method, uri),
        path => format!("Shoal does not serve {method} {path} of Docker's API"),
    };
    Refusal::new(StatusCode::NOT_IMPLEMENTED, why).into_response()
}

pub(super) fn unknown(method: &Method, uri: &Uri) -> Response {
    match is_read(method) {
        true => Refusal::new(StatusCode::NOT_FOUND, format!("Shoal does not serve {} of Docker's API", uri.path())),
        false => Refusal::new(StatusCode::FORBIDDEN, READ_ONLY),
    }
    .into_response()
}
