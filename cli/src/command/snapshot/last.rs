//! The last snapshots around a drain and a removal. One that fails is a warning, and changes no exit status.

use futures::future::join_all;
use shoal_client::{Client, request_id, services, snapshots};
use shoal_proto::pb::{self, snapshot_request::Action};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

use crate::out;

/// How long a removal waits for a snapshot.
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

/// Takes a snapshot of each chosen service that has a schedule. Its tasks still run, so `--snapshot-before` does too.
pub(crate) async fn before_removal(client: &Client, is_chosen: impl Fn(&pb::Service) -> bool) {
    let names = scheduled(client, is_chosen).await;
    take_all(client, &names, "a last snapshot").await;
}

/// Takes another snapshot of services that have stopped. A program such as Redis saves its data only as it ends.
pub(crate) async fn after_stop(client: &Client, names: &[String]) {
    take_all(client, names, "a snapshot of what it wrote as it stopped").await;
}

/// The names of the chosen services that have a schedule.
pub(crate) async fn scheduled(client: &Client, is_chosen: impl Fn(&pb::Service) -> bool) -> Vec<String> {
    // If the list fails, the removal says why.
    let all = services::list(client, &[]).await.unwrap_or_default();
    let is_scheduled = |spec: &pb::ServiceSpec| spec.snapshots.as_ref().is_some_and(|it| it.every_ms() > 0);
    all.into_iter().filter(is_chosen).filter_map(|it| it.spec).filter(is_scheduled).map(|it| it.name).collect()
}

async fn take_all(client: &Client, names: &[String], what: &str) {
    let each = names.iter().map(|name| async move {
        out::note(format!("{name}: taking {what}"));
        let why = match timeout(REMOVAL_WAIT, take(client, name)).await {
            Ok(Ok(done)) if done.error.is_empty() => return,
            Ok(Ok(done)) => done.error,
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!("it has taken longer than {} s", REMOVAL_WAIT.as_secs()),
        };
        out::warnings(&[format!("{name} is removed without {what}: {why}")]);
    });
    join_all(Vec::from_iter(each)).await;
}

async fn take(client: &Client, service: &str) -> Result<pb::SnapshotProgress, Status> {
    let request = pb::CreateSnapshotRequest { service: service.to_owned(), request_id: request_id() };
    let request = client.snapshots().create_snapshot(request).await?.into_inner();
    snapshots::wait(client, &request, || false, |_| {}).await
}
