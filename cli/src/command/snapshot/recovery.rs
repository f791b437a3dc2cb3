//! `snapshot recover` and `snapshot undo`.

use shoal_client::{Client, recovery, request_id, snapshots};
use shoal_docker::text::{ago, rfc3339};
use shoal_proto::pb;
use shoal_rt::clock::now;

use crate::{
    failure::{Exit, Failure},
    out,
};

pub(super) async fn recover(client: &Client) -> Result<(), Failure> {
    let request = pb::RecoverLostDataRequest { request_id: request_id() };
    let request = client.snapshots().recover_lost_data(request).await?.into_inner();
    out::warnings(&request.warnings);
    if request.slots.is_empty() {
        return out::line("No task with snapshots waits for a lost host.");
    }
    let done = snapshots::wait(client, &request, || true, |step| out::note(step)).await?;
    for pb::Snapshot { id, slot, time_ms, .. } in &done.snapshots {
        let age = ago(*time_ms, now().0).to_lowercase();
        out::line(format!("{slot} has snapshot {id} of {} ({age}).", rfc3339(*time_ms)))?;
    }
    out::warnings(&done.warnings);
    if !done.error.is_empty() {
        return Err(Failure::new(Exit::General, done.error));
    }
    out::line("If a lost host joins after all, 'shoal snapshot undo SERVICE.SLOT' goes back to its data.")?;
    wait_for_tasks(client, &done).await
}

pub(super) async fn undo(client: &Client, slot: &str) -> Result<(), Failure> {
    let request = pb::UndoRestoreRequest { slot: slot.to_owned(), request_id: request_id() };
    let done = client.snapshots().undo_restore(request).await?.into_inner();
    for slot in &done.restarted {
        out::line(format!("{slot} has its earlier volumes again, on {}.", done.host))?;
    }
    if !done.old_host.is_empty() {
        out::line(old_data(&done))?;
    }
    wait_for_tasks(client, &done).await
}

/// Says where the data is that a restore or an undo has replaced.
pub(super) fn old_data(done: &pb::SnapshotProgress) -> String {
    let (host, old) = (&done.old_host, done.replaced.join(" and "));
    match done.has_old_data {
        true => {
            format!("{host} keeps the replaced data as {old}, for 'shoal snapshot undo' and until 'shoal volume rm'.")
        }
        false => {
            format!("If the replaced data of {host} turns up again, it is kept as {old}, for 'shoal snapshot undo'.")
        }
    }
}

pub(super) async fn wait_for_tasks(client: &Client, done: &pb::SnapshotProgress) -> Result<(), Failure> {
    Ok(recovery::of_slots(client, &done.restarted, |why| out::note(why)).await??)
}
