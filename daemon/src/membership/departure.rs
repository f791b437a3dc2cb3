//! Tells the managers that this host leaves.

use shoal_agent::Agent;
use shoal_proto::pb::{self, dispatcher_client::DispatcherClient};
use shoal_rt::{Credentials, Expect, connect, connect::root_cause};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tonic::Status;

use crate::dial::any_manager;

/// How long the managers may take to record that a host leaves.
const DEPART_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the tasks of a leaving host may take to end.
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a leaving host repeats its request while it still has tasks.
const ASK_AGAIN: Duration = Duration::from_secs(2);

const GONE: pb::DepartureRequest = pb::DepartureRequest { gone: true, spares_jobs: false };

/// Lets the managers move this host's tasks elsewhere before they end here, so that no connection goes to a stopped
/// task. If no manager answers or there is no quorum, the host leaves anyway. Returns whether they have recorded that.
/// Without `force`, it fails and changes nothing while a job that starts once runs here.
pub(super) async fn depart(credentials: &Credentials, agent: &Agent, force: bool) -> Result<bool, Status> {
    let reported = async |request: pb::DepartureRequest| {
        let mut last = Status::unavailable("no manager is known");
        // Try each manager in turn: one that was just promoted or demoted may not run as a manager, and refuses the call.
        for (node, addr) in agent.managers() {
            let asked = async {
                let channel = any_manager(credentials, BTreeMap::from([(node, addr)])).await?;
                DispatcherClient::new(channel).leave(request).await
            };
            match tokio::time::timeout(DEPART_TIMEOUT, asked).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner().running_jobs),
                Ok(Err(status)) => last = status,
                Err(_) => last = Status::deadline_exceeded(format!("{node} does not answer")),
            }
        }
        Err(last)
    };
    match reported(pb::DepartureRequest { gone: false, spares_jobs: !force }).await {
        Ok(jobs) if jobs.is_empty() => {}
        Ok(jobs) => {
            return Err(Status::failed_precondition(format!(
                "this host runs {}, and a job without a restart policy starts only once. Let it finish (on a manager: shoal \
                 node update --availability drain --wait {}), or leave with --force, which fails it",
                jobs.join(", "),
                credentials.current().node
            )));
        }
        Err(status) => {
            tracing::warn!(reported = status.message(), "could not tell any manager that this host is leaving");
            return Ok(false);
        }
    }
    let moved = async {
        // Each call also ends the tasks for which no other host has been found since.
        while tokio::time::timeout(ASK_AGAIN, agent.without_tasks()).await.is_err() {
            let _ = reported(pb::DepartureRequest::default()).await;
        }
    };
    if tokio::time::timeout(MOVE_TIMEOUT, moved).await.is_err() {
        tracing::warn!("some containers of this host did not end within {MOVE_TIMEOUT:?}");
    }
    let warn = |status: &Status| {
        tracing::warn!(reported = status.message(), "could not tell any manager that this host has left")
    };
    Ok(reported(GONE).await.inspect_err(warn).is_ok())
}

/// Tells the managers that a host which runs nothing leaves. `manager` is an address at which one is known to answer.
pub(super) async fn withdraw(credentials: &Credentials, agent: &Agent, manager: Option<SocketAddr>) {
    let reported = async {
        let channel = match manager {
            Some(addr) => {
                connect(addr, Expect::AnyManager, credentials).await.map_err(|e| Status::unavailable(root_cause(&e)))?
            }
            None => any_manager(credentials, agent.managers()).await?,
        };
        DispatcherClient::new(channel).leave(GONE).await
    };
    match tokio::time::timeout(DEPART_TIMEOUT, reported).await {
        Ok(Ok(_)) => {}
        Ok(Err(status)) => {
            tracing::warn!(reported = status.message(), "could not tell any manager that this host has left")
        }
        Err(_) => tracing::warn!("could not tell any manager that this host has left: none answers"),
    }
}
