//! The last snapshots around a drain and a removal. One that fails is a warning, and changes no exit status.

use futures::future::join_all;
use shoal_client::{Client, request_id, services, snapshots};
use shoal_proto::pb::{self, snapshot_request::Action};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

use crate::out;

/// How long a removal waits for its snapshots. The volumes outlive the service, so nothing is lost without them.
const REMOVAL_WAIT: Duration = Duration::from_secs(120);

/// Waits for the snapshots that the leader orders once a drain has stopped these slots.
pub(crate) async fn after_drain(client: &Client, slots: Vec<String>, limit: Duration) {
    if slots.is_empty() {
        return;
    }
    let request = pb::SnapshotRequest { action: Action::Stop.into(), slots, ..Default::default() };
    let unknown = match timeout(limit, snapshots::wait(client, &request, || true, |step| out::note(step))).await {
        Ok(Ok(done)) => return out::warnings(&done.warnings),
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => "the time is up".to_owned(),
    };
    out::warnings(&[format!("the last snapshots may not be complete ({unknown}); see 'shoal snapshot ls'")]);
}

/// Takes a snapshot of each chosen service that has a schedule. Its tasks still run, because a service that is removed
/// gets no orders.
pub(crate) async fn before_removal(client: &Client, is_chosen: impl Fn(&pb::Service) -> bool) {
    // If the list fails, the removal says why.
    let all = services::list(client, &[]).await.unwrap_or_default();
    let is_scheduled = |spec: &&pb::ServiceSpec| spec.snapshots.as_ref().is_some_and(|it| it.every_ms() > 0);
    let specs = all.iter().filter(|it| is_chosen(it)).filter_map(|it| it.spec.as_ref()).filter(is_scheduled);
    let each = specs.map(|pb::ServiceSpec { name, .. }| async move {
        out::note(format!("{name}: taking a last snapshot"));
        let why = match timeout(REMOVAL_WAIT, take(client, name)).await {
            Ok(Ok(done)) if done.error.is_empty() => return,
            Ok(Ok(done)) => done.error,
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!("it has taken longer than {} s", REMOVAL_WAIT.as_secs()),
        };
        out::warnings(&[format!("{name} is removed without a last snapshot, and its volumes stay: {why}")]);
    });
    join_all(each).await;
}

async fn take(client: &Client, service: &str) -> Result<pb::SnapshotProgress, Status> {
    let request = pb::CreateSnapshotRequest { service: service.to_owned(), request_id: request_id() };
    let request = client.snapshots().create_snapshot(request).await?.into_inner();
    snapshots::wait(client, &request, || false, |_| {}).await
}
