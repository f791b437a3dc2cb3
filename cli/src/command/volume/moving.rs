//! `volume move`, and `node update --move-data`.

use shoal_client::{
    Client,
    nodes::{self, NamedNode},
    state::ClaimExt as _,
    volumes::moving::{self, Event, Move},
};
use shoal_common::NodeId;
use shoal_flags::args::{service::Wait, volume};
use shoal_proto::pb;
use std::{collections::BTreeSet, future::pending, time::Duration};

use crate::{
    command::{interrupt::unless_interrupted, report_all},
    failure::Failure,
    out,
    progress::{ByteNotes, follow::follow_kept},
};

/// How long the tasks may take to run on the new host, which may have to pull their images.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn run(client: &Client, a: &volume::Move) -> Result<(), Failure> {
    let volumes = BTreeSet::from_iter(a.volumes.iter().cloned());
    let from = match &a.node {
        Some(node) => nodes::one(client, node).await?,
        None => moving::source(client, &volumes).await?,
    };
    finish(client, Move::begin(client, &volumes, &from, nodes::one(client, &a.to).await?).await?).await
}

/// Moves the volumes of these claims off their host.
pub(in crate::command) async fn evacuate(client: &Client, claims: &[pb::Claim]) -> Result<(), Failure> {
    let Some(claim) = claims.iter().find(|claim| !claim.is_missing()) else { return Ok(()) };
    let from = NamedNode { id: NodeId(claim.node), name: claim.host.clone() };
    for volumes in moving::groups(claims) {
        let begun = Move::begin_anywhere(client, &volumes, &from).await.map_err(Failure::from);
        finish(
            client,
            begun.map_err(|why| Failure { message: format!("{} is not drained: {why}", from.name), ..why })?,
        )
        .await?;
    }
    Ok(())
}

/// Shows the progress of a move, and waits until its tasks run again.
async fn finish(client: &Client, begun: Move<'_>) -> Result<(), Failure> {
    let mut notes = ByteNotes::new();
    let progress = |event: Event<'_>| match event {
        Event::Stopping(slots) => out::note(format!("stopping {}", slots.join(", "))),
        Event::Copying { volume, bytes } => notes.note("copying", volume, bytes),
        Event::LeftBehind { volume, host, why } => {
            out::note(format!("an unused instance of {volume} is left on {host}: {}", why.message()));
        }
    };
    let moved = begun.finish(async { drop(unless_interrupted::<()>(pending()).await) }, progress).await?;
    for volume in &moved.volumes {
        out::line(format!("{volume} moved from {} to {}", moved.from.name, moved.to.name))?;
    }
    let restarted = async {
        let wait = Wait { detach: false, quiet: true, timeout: Some(RESTART_TIMEOUT) };
        for service in moved.services().await? {
            follow_kept(client, service.spec.as_ref().map_or("", |spec| &spec.name), &service, &wait).await?;
        }
        Ok(())
    };
    unless_interrupted(async {
        let left = moved.remove_old().await.into_iter().map(Failure::from);
        report_all(left.chain(restarted.await.err()).collect())
    })
    .await
}
