//! `snapshot …`.

pub(super) mod last;
mod recovery;

use serde::Serialize;
use shoal_client::{Client, request_id, snapshots};
use shoal_docker::text::{approximately, rfc3339};
use shoal_flags::args::snapshot::{List, Restore, Setup, Snapshot};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::{Duration, Instant};
use tonic::Response;

use super::{report_all, show};
use crate::{
    failure::{Exit, Failure},
    out,
};

pub(super) async fn run(client: &Client, verb: &Snapshot) -> Result<(), Failure> {
    match verb {
        Snapshot::Setup(a) => set_up(client, a).await,
        Snapshot::Create { service } => {
            let request = pb::CreateSnapshotRequest { service: service.clone(), request_id: request_id() };
            let done = finish(client, client.snapshots().create_snapshot(request).await?).await?;
            let line =
                |it: &pb::Snapshot| format!("{}: snapshot {}, with a pause of {} ms", it.slot, it.id, it.pause_ms);
            done.snapshots.iter().map(line).try_for_each(out::line)
        }
        Snapshot::Ls(a) => list(client, a).await,
        Snapshot::Restore(a) => restore(client, a).await,
        Snapshot::Undo { slot } => recovery::undo(client, slot).await,
        Snapshot::Recover => recovery::recover(client).await,
        Snapshot::Check => {
            let request = pb::CheckSnapshotsRequest { request_id: request_id() };
            let done = finish(client, client.snapshots().check_snapshots(request).await?).await?;
            done.checked.iter().try_for_each(|name| out::line(format!("{name}: its newest snapshots can be restored")))
        }
    }
}

async fn finish(client: &Client, request: Response<pb::SnapshotRequest>) -> Result<pb::SnapshotProgress, Failure> {
    let (request, begun) = (request.into_inner(), Instant::now());
    out::warnings(&request.warnings);
    let done = snapshots::wait(client, &request, || begun.elapsed() >= last::QUIET, |step| out::note(step)).await?;
    out::warnings(&done.warnings);
    if done.error.is_empty() { Ok(done) } else { Err(Failure::new(Exit::General, done.error)) }
}

async fn set_up(client: &Client, a: &Setup) -> Result<(), Failure> {
    let access = shoal_flags::repository::read(&a.url, a.env_file.as_ref())?;
    let request = pb::SetUpSnapshotsRequest {
        access: Some((&access).into()),
        take_over: a.take_over,
        request_id: request_id(),
        must_exist: false,
    };
    finish(client, client.snapshots().set_up_snapshots(request).await?).await?;
    out::line(format!("The state of the cluster is saved at {access}, and stays up to date there."))?;
    out::line("Keep the URL, the password and the keys outside the cluster: nothing can be restored without them.")?;
    out::line("To give the volumes of a service snapshots: shoal service update --snapshot-every 1h SERVICE")?;
    out::line("For a service of a stack, write into its file: x-shoal-snapshots: {every: 1h}")
}

fn age(time_ms: u64) -> String {
    approximately(Duration::from_millis(now().0.saturating_sub(time_ms))).to_lowercase()
}

/// Each volume of a snapshot, with the first digits of its history.
fn history(snapshot: &pb::Snapshot) -> String {
    Vec::from_iter(snapshot.volumes.iter().map(|it| format!("{}:{:.6}", it.name, it.history))).join(" ")
}

async fn list(client: &Client, a: &List) -> Result<(), Failure> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Row<'a> {
        #[serde(rename = "ID")]
        id: &'a str,
        task: &'a str,
        time: String,
        history: String,
    }
    let request = pb::ListSnapshotsRequest { service: a.service.clone().unwrap_or_default() };
    let pb::ListSnapshotsReply { snapshots, errors } = client.snapshots().list_snapshots(request).await?.into_inner();
    let rows = Vec::from_iter(snapshots.iter().map(|it| Row {
        id: &it.id,
        task: &it.slot,
        time: rfc3339(it.time_ms),
        history: history(it),
    }));
    if a.listing.quiet {
        rows.iter().try_for_each(|row| out::line(row.id))?;
    } else if errors.is_empty() || !rows.is_empty() {
        let cells =
            |it: &pb::Snapshot| vec![it.id.clone(), it.slot.clone(), rfc3339(it.time_ms), age(it.time_ms), history(it)];
        let table = || out::table(&["ID", "TASK", "TIME", "AGE", "HISTORY"], snapshots.iter().map(cells).collect());
        show::rows(a.listing.format.as_ref(), "ID", &rows, table)?;
    }
    report_all(errors.into_iter().map(|why| Failure::new(Exit::General, why)).collect())
}

async fn restore(client: &Client, a: &Restore) -> Result<(), Failure> {
    let request = pb::RestoreSnapshotRequest {
        slot: a.slot.clone(),
        snapshot: a.snapshot.as_ref().map(ToString::to_string).unwrap_or_default(),
        from: a.from.clone().unwrap_or_default(),
        to: a.to.clone().unwrap_or_default(),
        request_id: request_id(),
    };
    let done = finish(client, client.snapshots().restore_snapshot(request).await?).await?;
    for pb::Snapshot { id, slot, time_ms, .. } in &done.snapshots {
        let (time, age) = (rfc3339(*time_ms), age(*time_ms));
        out::line(format!("{slot} has snapshot {id} of {time} ({age} old), on {}.", done.host))?;
    }
    let others = done.restarted.iter().filter(|slot| done.snapshots.iter().all(|it| it.slot != **slot));
    others
        .map(|slot| format!("{slot} has the same volumes, so it restarts with this data too."))
        .try_for_each(out::line)?;
    out::line(recovery::old_data(&done))?;
    recovery::wait_for_tasks(client, &done).await
}
