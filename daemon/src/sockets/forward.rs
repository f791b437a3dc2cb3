//! On a worker, forwards a task's reads of the cluster to a manager. The manager checks that the task runs here.

use shoal_common::WorkloadId;
use shoal_proto::{Call, FOR_TASK, Who};
use shoal_rt::{
    connect::root_cause,
    middleware::{Middleware, Next, Request, Response},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};
use tonic::{Status, transport::Channel};
use tower::ServiceExt as _;

use crate::membership::Cluster;

/// Calls share a connection, because a reverse proxy makes one for each service. After this time, the next call chooses a
/// manager again, in case this one was demoted.
const CHANNEL_MAX_AGE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct ManagerForwarder {
    cluster: Arc<Cluster>,
    task: WorkloadId,
    channel: Arc<Mutex<Option<(Channel, Instant)>>>,
}

impl ManagerForwarder {
    pub(super) fn new(cluster: Arc<Cluster>, task: WorkloadId) -> Self {
        Self { cluster, task, channel: Arc::default() }
    }

    async fn forward(&self, mut request: Request) -> Result<Response, Status> {
        let channel = {
            let mut kept = self.channel.lock().await;
            match kept.as_ref().filter(|(_, since)| since.elapsed() < CHANNEL_MAX_AGE) {
                Some((channel, _)) => channel.clone(),
                None => kept.insert((self.cluster.to_a_manager().await?, Instant::now())).0.clone(),
            }
        };
        request.headers_mut().insert(FOR_TASK, self.task.0.into());
        let answer = channel.oneshot(request).await;
        if answer.is_err() {
            self.channel.lock().await.take();
        }
        answer.map_err(|e| Status::unavailable(format!("lost the connection to the manager: {}", root_cause(&e))))
    }
}

impl Middleware for ManagerForwarder {
    async fn handle(self, request: Request, local: Next) -> Result<Response, Status> {
        let is_of_cluster = Call::of_path(request.uri().path()).is_some_and(|call| call.who() == Who::Forwarder);
        if !is_of_cluster || self.cluster.handle().manager_once_known().await.is_ok() {
            return Ok(local.run(request).await);
        }
        self.forward(request).await
    }
}
