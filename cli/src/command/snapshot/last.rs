//! The last snapshots around a drain and a removal. A failed one fails the command if the data is about to go with its host or
//! its volume. It is a warning if the volume stays.

use futures::future::join_all;
use shoal_client::{Client, request_id, services, snapshots, state::ClaimExt as _, volumes};
use shoal_proto::pb::{self, snapshot_request::Action};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{
    failure::{Exit, Failure},
    out,
};

/// A request that ends sooner shows no steps.
pub(super) const QUIET: Duration = Duration::from_secs(2);
/// How long a removal that keeps the volumes waits for a snapshot.
const REMOVAL_WAIT: Duration = Duration::from_secs(120);

/// Waits for the snapshots that the leader orders once a drain has stopped the slots with data on this node.
pub(crate) async fn after_drain(client: &Client, node: &str) -> Result<(), Failure> {
    let (names, mut claims) = (scheduled(client, |_| true).await?, volumes::claims(client, node).await?);
    claims.retain(|claim| names.iter().any(|name| name.as_str() == claim.service()));
    let slots = Vec::from_iter(BTreeSet::from_iter(claims.into_iter().map(|claim| claim.slot)));
    if slots.is_empty() {
        return Ok(());
    }
    let request = pb::SnapshotRequest { action: Action::Stop.into(), slots, ..Default::default() };
    let failed = snapshots::wait(client, &request, || true, |step| out::note(step)).await?.warnings;
    if failed.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{node} is drained, but {}. Keep the host on. Once the cause is gone, run 'shoal snapshot create SERVICE', and \
         then 'shoal node update --availability drain --wait {node}'",
        failed.join("; ")
    );
    Err(Failure::new(Exit::NotConverged, why))
}

/// Takes a snapshot of each chosen service that has a schedule. Its tasks still run, so `--snapshot-before` does too.
pub(crate) async fn before_removal(client: &Client, is_chosen: impl Fn(&pb::Service) -> bool) {
    // If the list fails, the removal says why.
    let names = scheduled(client, is_chosen).await.unwrap_or_default();
    let each = names.iter().map(|name| async move {
        out::note(format!("{name}: taking a last snapshot"));
        let late = |_| Err(format!("it has taken longer than {} s", REMOVAL_WAIT.as_secs()));
        if let Err(why) = timeout(REMOVAL_WAIT, take(client, name)).await.unwrap_or_else(late) {
            out::warnings(&[format!("{name} is removed without a last snapshot: {why}")]);
        }
    });
    join_all(Vec::from_iter(each)).await;
}

/// Takes a snapshot of services whose volumes will be deleted. It has no time limit, because a host fails a snapshot that makes
/// no progress.
pub(crate) async fn before_deletion(client: &Client, names: &[String], what: &str) -> Result<(), Failure> {
    let each = names.iter().map(|name| async move {
        out::note(format!("{name}: taking {what}"));
        take(client, name).await.err().map(|why| format!("{name} lacks {what}: {why}"))
    });
    let failed = Vec::from_iter(join_all(Vec::from_iter(each)).await.into_iter().flatten());
    if failed.is_empty() { Ok(()) } else { Err(Failure::new(Exit::NotConverged, failed.join("\n"))) }
}

/// The names of the chosen services that have a schedule.
pub(crate) async fn scheduled(
    client: &Client,
    is_chosen: impl Fn(&pb::Service) -> bool,
) -> Result<Vec<String>, Status> {
    let all = services::list(client, &[]).await?;
    let is_scheduled = |spec: &pb::ServiceSpec| spec.snapshots.as_ref().is_some_and(|it| it.every_ms() > 0);
    Ok(all.into_iter().filter(is_chosen).filter_map(|it| it.spec).filter(is_scheduled).map(|it| it.name).collect())
}

/// Succeeds once the volumes of each slot are saved. The request may fail after that, as for a directory that it leaves out.
async fn take(client: &Client, service: &str) -> Result<(), String> {
    let request = pb::CreateSnapshotRequest { service: service.to_owned(), request_id: request_id() };
    let request = match client.snapshots().create_snapshot(request).await {
        Ok(request) => request.into_inner(),
        // No slot has a volume that a snapshot includes.
        Err(status) if status.code() == Code::InvalidArgument => return Ok(()),
        Err(status) => return Err(Failure::from(status).message),
    };
    let begun = Instant::now();
    let done = snapshots::wait(client, &request, || begun.elapsed() >= QUIET, |step| out::note(step)).await;
    let done = done.map_err(|status| Failure::from(status).message)?;
    if done.error.is_empty() || done.snapshots.len() == request.slots.len() { Ok(()) } else { Err(done.error) }
}
