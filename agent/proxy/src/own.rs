//! The answers that the proxy gives by itself.

use bytes::Bytes;
use hyper::{
    Response, StatusCode, Uri,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
};

use crate::{
    download::Content,
    refusal::{BAD_TARGET, OVERLOADED, Refusal},
};

impl Refusal {
    pub(crate) fn response(self) -> Response<Content> {
        if self == OVERLOADED {
            return overloaded();
        }
        let mut response = text(self.0, self.1);
        if self.0 == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(r#"Basic realm="Restricted", charset="UTF-8""#);
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Content> {
    let mut response = Response::new(Content::Own(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// A route's own page for the time without a task.
pub(crate) fn page(html: Bytes) -> Response<Content> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, html);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// It has no body, because a client that reads nothing would keep that in memory.
fn overloaded() -> Response<Content> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, "");
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// Sends the client to the same path and query under this name.
pub(crate) fn redirect(is_https: bool, name: &str, uri: &Uri) -> Result<Response<Content>, Refusal> {
    let scheme = if is_https { "https" } else { "http" };
    let location = format!("{scheme}://{name}{}", uri.path_and_query().map_or("/", |it| it.as_str()));
    let mut response = text(StatusCode::PERMANENT_REDIRECT, "");
    response.headers_mut().insert(LOCATION, location.into_bytes().try_into().map_err(|_| BAD_TARGET)?);
    Ok(response)
}
