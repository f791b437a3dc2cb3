//! Runs an async function around each call of a gRPC server. It is `axum::middleware::from_fn` for tonic's services,
//! which have another body type and a name.

use futures::{FutureExt as _, future::BoxFuture};
use std::{
    convert::Infallible,
    fmt,
    task::{Context, Poll},
};
use tonic::{Status, body::Body, codegen::http, server::NamedService};
use tower::{Service, ServiceExt as _};

pub type Request = http::Request<Body>;
pub type Response = http::Response<Body>;

pub trait Middleware: Clone + Send + 'static {
    /// Answers one call, usually by passing it to `next`. An error becomes the status of the call.
    fn handle(self, request: Request, next: Next) -> impl Future<Output = Result<Response, Status>> + Send;
}

/// The service behind a [`Middleware`].
pub struct Next(Box<dyn FnOnce(Request) -> BoxFuture<'static, Result<Response, Infallible>> + Send>);

impl Next {
    pub async fn run(self, request: Request) -> Response {
        let Ok(response) = self.0(request).await;
        response
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Next")
    }
}

/// Puts a middleware before all services of a server.
#[derive(Debug, Clone)]
pub struct Layer<M>(pub M);

impl<M: Clone, S> tower::Layer<S> for Layer<M> {
    type Service = Wrapped<M, S>;

    fn layer(&self, inner: S) -> Wrapped<M, S> {
        Wrapped(self.0.clone(), inner)
    }
}

/// A middleware and the service behind it.
#[derive(Debug, Clone)]
pub struct Wrapped<M, S>(pub M, pub S);

impl<M, S: NamedService> NamedService for Wrapped<M, S> {
    const NAME: &'static str = S::NAME;
}

impl<M: Middleware, S> Service<Request> for Wrapped<M, S>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    /// Each call waits for its own clone of the inner service to be ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let inner = self.1.clone();
        let next = Next(Box::new(|request| inner.oneshot(request).boxed()));
        self.0.clone().handle(request, next).map(|answer| Ok(answer.unwrap_or_else(Status::into_http))).boxed()
    }
}
