//! Takes one snapshot: the user's command, the mirror, and then restic.

use shoal_common::{
    chain,
    snapshot::{Snapshot, SnapshotOrder},
    task::DesiredState,
};
use shoal_restic::{Directory, Repository};
use shoal_runtime::{ContainerState, Error, Mirror};
use std::time::Duration;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::turns::{Turns, while_there_is_room};
use crate::{Host, containers, probes::command::run_command, snapshot_contents::Contents, tasks::slot_volumes};

/// How long the command before a snapshot may take. Only its own slot waits meanwhile.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
/// How often the mirror is updated if containers start or end meanwhile, as in an update of the service.
const MIRROR_TRIES: u32 = 5;
const MIRROR_RETRY: Duration = Duration::from_secs(1);
/// How long the managers may take to replace an order that lacks a volume. After that, they do not want the volume.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an empty snapshot waits for the heartbeat that reports it. `snapshot create` asks for that report when it ends.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn take(
    host: &Host,
    turns: &Turns,
    repository: &Repository,
    order: &SnapshotOrder,
    (before, tags): (Option<&str>, &[String]),
    say: impl Fn(String) + Sync,
) -> Result<Snapshot, String> {
    let mut turn = turns.of_mirrors(&say).await;
    // No task is touched for a repository that does not open.
    say("opening the repository".to_owned());
    repository.open().await.map_err(|error| error.to_string())?;
    if let Some((command, container)) = before.zip(container_of(host, order)) {
        drop(turn);
        say("running the command before the snapshot".to_owned());
        let args = ["sh", "-c", command].map(str::to_owned).into();
        let done = run_command(host.runtime(), &container, args, COMMAND_TIMEOUT).await;
        done.map_err(|why| format!("{}: {why}", shoal_common::snapshot::COMMAND_FAILED))?;
        turn = turns.of_mirrors(&say).await;
    }
    // Without tags, the cluster is at a level at which no slot claims a volume without a name.
    if !tags.is_empty() && lacks_written_volume(host, order).await? {
        say("waiting for the managers to learn of a new volume".to_owned());
        sleep(CLAIM_TIMEOUT).await;
    }
    say("copying the volumes".to_owned());
    let Mirror { path, time, pause, lock } = mirror(host, order, &say).await.map_err(|error| chain(&error))?;
    let (slot, mirror_path) = (order.slot.to_string(), path.clone());
    let fills_holes = !repository.restores_holes().await.map_err(|error| error.to_string())?;
    let contents =
        spawn_blocking(move || Contents::of(&mirror_path, fills_holes)).await.map_err(|error| error.to_string())?;
    host.snapshot_contents().record(&slot, time, contents);
    let sent = |done: u64, all: u64| say(format!("sending: {} of {} MB", done / 1_000_000, all / 1_000_000));
    let from = Directory { path: &path, excluded: &[], lock: Some(&lock), tags };
    let send = async { repository.back_up(&slot, time, from, sent).await.map_err(|it| it.to_string()) };
    // A mirror cannot be deleted while restic reads it.
    let id = while_there_is_room(host.runtime(), send).await?;
    drop((turn, lock));
    if !contents.has_files {
        let _ = timeout(REPORT_TIMEOUT, host.snapshot_contents().acknowledged(&slot, time)).await;
    }
    Ok(Snapshot { id, time, pause })
}

/// Whether the slot's task has first written to a volume without a name since its host last looked.
async fn lacks_written_volume(host: &Host, order: &SnapshotOrder) -> Result<bool, String> {
    let (runtime, assignment) = (host.runtime(), host.assignment());
    let Some(container) = container_of(host, order) else { return Ok(false) };
    let Ok(id) = container.parse() else { return Ok(false) };
    let Some(of_slot) = slot_volumes(runtime, &assignment, id) else { return Ok(false) };
    of_slot.keep_written(runtime, id).await?;
    for (path, volume) in runtime.writable_mounts(&container).unnamed {
        let lacking = volume.filter(|volume| order.volumes.keys().all(|it| it.as_str() != volume));
        if let Some(volume) = lacking
            && of_slot.will_claim(runtime, &path, &volume).await
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The running container of the slot. The volumes of a slot without one get their snapshot as they are.
fn container_of(host: &Host, order: &SnapshotOrder) -> Option<String> {
    let runs =
        |id: &String| host.runtime().status(id).is_ok_and(|it| matches!(it.state, ContainerState::Running { .. }));
    let assignment = host.assignment();
    let tasks = assignment.tasks.iter().rev().filter(|(_, task)| {
        (&task.service_name, task.slot, task.desired) == (&order.slot.service, order.slot.slot, DesiredState::Running)
    });
    tasks.map(|(id, _)| containers::id(*id)).find(runs)
}

async fn mirror(host: &Host, order: &SnapshotOrder, say: &impl Fn(String)) -> Result<Mirror, Error> {
    let copied = |files: u64, bytes: u64| say(format!("copying the volumes: {files} files, {} MB", bytes / 1_000_000));
    let (slot, mut tries) = (order.slot.to_string(), 1..MIRROR_TRIES);
    loop {
        match host.runtime().mirror(&slot, &order.volumes, host.snapshot_pause_max(), copied).await {
            Err(Error::MirrorDisturbed) if tries.next().is_some() => sleep(MIRROR_RETRY).await,
            done => return done,
        }
    }
}
