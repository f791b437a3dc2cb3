//! Keeps a client from changing a cluster below [`Level::OLDEST`]. Its managers would ignore parts of a request without a word.

use futures::future::BoxFuture;
use hyper::{Request, Response};
use shoal_common::Level;
use shoal_proto::{
    Call,
    pb::{GetClusterReply, GetClusterRequest, control_client::ControlClient},
};
use std::{
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::OnceCell;
use tonic::{Code, Status, body::Body, transport::Channel};
use tower::{BoxError, Service, ServiceExt as _};

/// A channel that asks for the cluster's level before its first change. Clones share the answer.
#[derive(Debug, Clone)]
pub struct Checked {
    pub(crate) channel: Channel,
    /// `None` if this client does not ask.
    pub(crate) passed: Option<Arc<OnceCell<()>>>,
}

impl Service<Request<Body>> for Checked {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Self { channel, passed } = self.clone();
        let passed = passed.filter(|_| Call::of_path(request.uri().path()).is_some_and(Call::changes_cluster));
        Box::pin(async move {
            if let Some(passed) = passed {
                passed.get_or_try_init(|| need_level(channel.clone())).await?;
            }
            Ok(channel.oneshot(request).await?)
        })
    }
}

impl crate::Client {
    /// The cluster. If its level is high enough, the first change need not ask for it again.
    pub async fn cluster(&self) -> Result<GetClusterReply, Status> {
        let cluster = self.control().get_cluster(GetClusterRequest {}).await?.into_inner();
        if let Some(passed) = self.channel.passed.as_ref().filter(|_| Level(cluster.level()) >= Level::OLDEST) {
            // Another call may be asking at the same time.
            let _ = passed.set(());
        }
        Ok(cluster)
    }
}

async fn need_level(channel: Channel) -> Result<(), Status> {
    let oldest = Level::OLDEST;
    match ControlClient::new(channel).get_cluster(GetClusterRequest {}).await.map(|it| Level(it.get_ref().level())) {
        Ok(level) if level < oldest => Err(Status::failed_precondition(format!(
            "the cluster is at feature level {level}, and this client changes only clusters from level {oldest} on: use the \
             client of the cluster's release, or see 'shoal cluster upgrade --check'"
        ))),
        Err(status) if status.code() == Code::Unavailable => Err(status),
        // A worker has no cluster to show, and the change itself says what else is wrong.
        Ok(_) | Err(_) => Ok(()),
    }
}
