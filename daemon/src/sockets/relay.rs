//! On a host that is no manager, passes a task's reads of the cluster on to one. The manager checks that the task runs here.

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

/// A proxy makes a call for each service, so they share a connection. After this time the next call chooses a manager again:
/// this one may have been demoted.
const LINE_AGE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Relay {
    cluster: Arc<Cluster>,
    task: WorkloadId,
    line: Arc<Mutex<Option<(Channel, Instant)>>>,
}

impl Relay {
    pub(super) fn new(cluster: Arc<Cluster>, task: WorkloadId) -> Self {
        Self { cluster, task, line: Arc::default() }
    }

    async fn pass_on(&self, mut request: Request) -> Result<Response, Status> {
        let line = {
            let mut kept = self.line.lock().await;
            match kept.as_ref().filter(|(_, since)| since.elapsed() < LINE_AGE) {
                Some((line, _)) => line.clone(),
                None => kept.insert((self.cluster.to_a_manager().await?, Instant::now())).0.clone(),
            }
        };
        request.headers_mut().insert(FOR_TASK, self.task.0.into());
        let answer = line.oneshot(request).await;
        if answer.is_err() {
            self.line.lock().await.take();
        }
        answer.map_err(|e| Status::unavailable(format!("lost the connection to the manager: {}", root_cause(&e))))
    }
}

impl Middleware for Relay {
    async fn handle(self, request: Request, local: Next) -> Result<Response, Status> {
        let is_of_cluster = Call::of_path(request.uri().path()).is_some_and(|call| call.who() == Who::Forwarder);
        if !is_of_cluster || self.cluster.handle().manager_once_known().await.is_ok() {
            return Ok(local.run(request).await);
        }
        self.pass_on(request).await
    }
}
