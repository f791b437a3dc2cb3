//! The reasons for which the proxy answers a request itself.

use hyper::StatusCode;

/// Why a request gets no answer of a task. The text goes to the client and into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) &'static str);

pub(crate) const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "No route has this name and path.\n");
pub(crate) const BAD_TARGET: Refusal = Refusal(StatusCode::BAD_REQUEST, "The name and the path make no URL.\n");
pub(crate) const OVERLOADED: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "The proxy lacked memory for this request.\n");
