//! Who calls this host's own services. Each listener has a user, and no call passes that this user has no permission for.

use futures::future::{Either, Ready, ready};
use shoal_proto::{Call, User};
use std::{
    convert::Infallible,
    io,
    task::{Context, Poll},
};
use tokio::{io::DuplexStream, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, body::Body, codegen::http};
use tower::{Layer, Service};

/// What one direction of a connection in this process holds.
const BUFFER_BYTES: usize = 64 << 10;

/// Puts the user into each request, after it has checked the table of [`shoal_proto::access`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct As(pub(crate) User);

impl<S> Layer<S> for As {
    type Service = Permitted<S>;

    fn layer(&self, inner: S) -> Permitted<S> {
        Permitted { inner, user: self.0 }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Permitted<S> {
    inner: S,
    user: User,
}

impl<S> Service<http::Request<Body>> for Permitted<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<S::Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let refusal = match Call::of_path(path) {
            Some(call) if self.user.may(call) => {
                request.extensions_mut().insert(self.user);
                return Either::Left(self.inner.call(request));
            }
            Some(_) => Status::permission_denied(format!("this user may not call {path}")),
            None => Status::unimplemented(format!("this daemon does not know {path}")),
        };
        Either::Right(ready(Ok(refusal.into_http())))
    }
}

pub(crate) type Incoming = ReceiverStream<io::Result<DuplexStream>>;

/// A listener without a socket, and the function that connects to it. Its client has one connection at a time.
pub(crate) fn in_process() -> (impl FnMut() -> Ready<io::Result<DuplexStream>> + Send + 'static, Incoming) {
    let (connections, incoming) = mpsc::channel(1);
    let dial = move || {
        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        ready(connections.try_send(Ok(theirs)).map(|()| ours).map_err(|_| io::ErrorKind::ConnectionRefused.into()))
    };
    (dial, ReceiverStream::new(incoming))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;
    use tower::ServiceExt as _;

    #[tokio::test]
    async fn a_call_reaches_its_service_only_with_the_permission_and_names_its_user() {
        let service = tower::service_fn(async |request: http::Request<Body>| {
            Ok(Status::ok(format!("{:?}", request.extensions().get::<User>().unwrap())).into_http())
        });
        for (user, path, code) in [
            (User::Root, Call::ControlBackup.path(), Code::Ok),
            (User::Viewer, Call::ControlListServices.path(), Code::Ok),
            (User::Viewer, Call::ControlBackup.path(), Code::PermissionDenied),
            (User::Viewer, Call::NodeContainersExec.path(), Code::PermissionDenied),
            (User::Root, "/shoal.v1.Control/Later", Code::Unimplemented),
        ] {
            let request = http::Request::builder().uri(path).body(Body::empty()).unwrap();
            let response = As(user).layer(service).oneshot(request).await.unwrap();
            let status = Status::from_header_map(response.headers()).unwrap();
            assert_eq!(status.code(), code, "{path}");
            assert!(code != Code::Ok || status.message() == format!("{user:?}"), "{status}");
        }
    }
}
