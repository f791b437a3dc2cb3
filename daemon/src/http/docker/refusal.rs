//! Errors, with Docker's statuses and in its shape.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use shoal_client::containers;
use shoal_common::Invalid;
use shoal_docker::{swarm::Refused, system::ErrorResponse};
use shoal_rt::not_a_manager;
use tonic::{Code, Status};

use crate::http;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    /// Docker's message for a missing object, which clients look for. `what` is its kind, such as `container`.
    pub(super) fn missing(what: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("No such {what}: {name}"))
    }

    /// Replaces the message of a 404 by Docker's own.
    pub(super) fn about(self, what: &str, name: &str) -> Self {
        if self.status == StatusCode::NOT_FOUND { Self::missing(what, name) } else { self }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        http::json(self.status, &ErrorResponse { message: self.message })
    }
}

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Self {
        Self::new(StatusCode::BAD_REQUEST, invalid.to_string())
    }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Invalid(invalid) => invalid.into(),
            // Ansible retries only if the message contains these words.
            Refused::OutOfSequence => {
                Self::new(StatusCode::CONFLICT, "update out of sequence: the object has changed since it was read")
            }
        }
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        let message = status.message();
        match status.code() {
            Code::NotFound => Self::new(StatusCode::NOT_FOUND, message),
            Code::InvalidArgument => Self::new(StatusCode::BAD_REQUEST, message),
            Code::PermissionDenied => Self::new(StatusCode::FORBIDDEN, message),
            // Clients look for Docker's first sentence.
            Code::FailedPrecondition if not_a_manager::is_in(&status) => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("This node is not a swarm manager. Shoal says: {message}"),
            ),
            Code::FailedPrecondition | Code::AlreadyExists | Code::Aborted => Self::new(StatusCode::CONFLICT, message),
            Code::Unavailable | Code::DeadlineExceeded => Self::new(StatusCode::SERVICE_UNAVAILABLE, message),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, message),
        }
    }
}

impl From<containers::Error> for Refusal {
    fn from(error: containers::Error) -> Self {
        match error {
            containers::Error::Call(status) => status.into(),
            containers::Error::Unstarted { why, .. } => Self::new(StatusCode::BAD_REQUEST, why),
        }
    }
}
