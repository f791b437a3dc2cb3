//! A gRPC service behind a trait object.
//!
//! tonic's servers are generic, so their code is compiled in the crate that first calls them. A crate that boxes its
//! services compiles them itself, in parallel with other crates. Otherwise the daemon's crate would compile them all,
//! at the end of the build.

use std::{
    convert::Infallible,
    fmt,
    marker::PhantomData,
    sync::Arc,
    task::{Context, Poll},
};
use tonic::{
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

type Request = http::Request<Body>;
type Response = http::Response<Body>;
type Reply = BoxFuture<Response, Infallible>;

/// Serves what the generated server `S` serves, under the same name.
pub struct Boxed<S> {
    call: Arc<dyn Fn(Request) -> Reply + Send + Sync>,
    server: PhantomData<fn() -> S>,
}

impl<S> Boxed<S>
where
    S: Service<Request, Response = Response, Error = Infallible, Future = Reply> + Clone + Send + Sync + 'static,
{
    pub fn new(server: S) -> Self {
        // A generated server is always ready.
        Self { call: Arc::new(move |request| server.clone().call(request)), server: PhantomData }
    }
}

impl<S> Service<Request> for Boxed<S> {
    type Response = Response;
    type Error = Infallible;
    type Future = Reply;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Reply {
        (self.call)(request)
    }
}

impl<S: NamedService> NamedService for Boxed<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Clone for Boxed<S> {
    fn clone(&self) -> Self {
        Self { call: Arc::clone(&self.call), server: PhantomData }
    }
}

impl<S: NamedService> fmt::Debug for Boxed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(S::NAME)
    }
}
