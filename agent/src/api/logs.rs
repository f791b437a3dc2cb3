//! Serves the output of this host's containers to managers, for `shoal service logs`; and its access log.

use futures::{StreamExt, stream};
use shoal_common::{
    WorkloadId,
    assignment::TaskAssignment,
    chain,
    node::Role,
    task::{DesiredState, TaskState},
};
use shoal_proto::pb::{self, node_logs_server};
use shoal_rt::{Boxed, Peer};
use std::{sync::Arc, time::Duration};
use tonic::{Code, Request, Response, Status};

use crate::{
    Host, containers,
    kept_logs::{Lines, options, reply},
    proxy,
};

/// How often to check whether a followed task has got its container.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Serves `NodeLogs`, to peers whose certificate says that they are managers.
pub fn logs_service(host: Host) -> Boxed<node_logs_server::NodeLogsServer<Logs>> {
    Boxed::new(node_logs_server::NodeLogsServer::new(Logs { host }))
}

#[derive(Debug)]
pub struct Logs {
    host: Host,
}

#[tonic::async_trait]
impl node_logs_server::NodeLogs for Logs {
    type TaskLogsStream = Lines;

    async fn task_logs(&self, request: Request<pb::TaskLogsRequest>) -> Result<Response<Self::TaskLogsStream>, Status> {
        managers_only(&request)?;
        let mut asked = request.into_inner();
        if let Some(filter) = asked.access.take() {
            return Ok(Response::new(proxy::lines(self.host.access_log_dir().to_owned(), asked, filter)));
        }
        let (kept, task, options) = (self.host.kept_logs(), WorkloadId(asked.task), options(&asked));
        // This is not part of `read`, whose other callers have the right to one container only.
        if let Some(ended) = asked.ended.take() {
            return Ok(Response::new(kept.of_ended(ended, options)));
        }
        let lines = match read(&self.host, asked) {
            Err(status) if status.code() == Code::NotFound => kept.of_task(task, options).await?.ok_or(status),
            lines => lines,
        };
        lines.map(Response::new)
    }
}

/// A container's output so far, and if `follow` is set, also what comes later.
pub(crate) fn read(host: &Host, asked: pb::TaskLogsRequest) -> Result<Lines, Status> {
    let task = WorkloadId(asked.task);
    if !asked.follow || !is_starting(host, task) {
        return read_now(host, &asked);
    }
    let host = host.clone();
    let later = async move {
        while is_starting(&host, task) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        match read_now(&host, &asked) {
            Ok(lines) => lines,
            // The task has ended without ever getting a container.
            Err(status) if status.code() == Code::NotFound => stream::empty().boxed(),
            Err(status) => stream::iter([Err(status)]).boxed(),
        }
    };
    Ok(stream::once(later).flatten().boxed())
}

/// Whether this is a task that is waiting for its container to be created.
fn is_starting(host: &Host, task: WorkloadId) -> bool {
    let shall_start =
        |task: &Arc<TaskAssignment>| task.desired == DesiredState::Running && task.known < TaskState::Running;
    host.assignment().tasks.get(&task).is_some_and(shall_start) && host.runtime().status(&containers::id(task)).is_err()
}

fn read_now(host: &Host, asked: &pb::TaskLogsRequest) -> Result<Lines, Status> {
    let task = WorkloadId(asked.task);
    match host.runtime().logs(&containers::id(task), options(asked)) {
        Ok(lines) => Ok(lines.map(reply).boxed()),
        Err(shoal_runtime::Error::NoSuchContainer(_)) => {
            Err(Status::not_found(format!("{task} has no container on this host")))
        }
        Err(error) => Err(Status::internal(chain(&error))),
    }
}

fn managers_only<T>(request: &Request<T>) -> Result<(), Status> {
    match request.extensions().get::<Peer>().and_then(|p| p.identity) {
        Some(peer) if peer.role == Role::Manager => Ok(()),
        Some(peer) => Err(Status::permission_denied(format!("{} is not a manager", peer.node))),
        None => Err(Status::unauthenticated("the certificate of a manager is required")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::NodeId;
    use shoal_rt::PeerIdentity;

    #[test]
    fn only_managers_read_logs() {
        let asked_by = |identity: Option<Role>| {
            let mut request = Request::new(());
            let identity = identity.map(|role| PeerIdentity { node: NodeId(2), role });
            request.extensions_mut().insert(Peer {
                addr: "192.0.2.2:1".parse().unwrap(),
                identity,
                expired: None,
                user: None,
            });
            managers_only(&request).map_err(|status| status.code())
        };
        assert_eq!(asked_by(Some(Role::Manager)), Ok(()));
        assert_eq!(asked_by(Some(Role::Worker)), Err(Code::PermissionDenied));
        assert_eq!(asked_by(None), Err(Code::Unauthenticated));
        assert_eq!(managers_only(&Request::new(())).map_err(|s| s.code()), Err(Code::Unauthenticated));
    }
}
