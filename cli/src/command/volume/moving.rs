//! `volume move`, and `node update --move-data`.

use shoal_client::{
    Client,
    nodes::{self, NamedNode},
    state::ClaimExt as _,
    volumes::moving::{self, Event, Moved},
};
use shoal_common::NodeId;
use shoal_flags::args::volume;
use shoal_proto::pb;
use std::{collections::BTreeSet, future::pending, time::Duration};
use tokio::time::timeout;

use crate::{
    command::report_all,
    failure::{Exit, Failure},
    interrupt::unless_interrupted,
    out,
    progress::ByteNotes,
};

/// How long the tasks may take to serve on the new host, which may have to pull their images.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn run(client: &Client, a: &volume::Move) -> Result<(), Failure> {
    let volumes = BTreeSet::from_iter(a.volumes.iter().cloned());
    let from = match &a.node {
        Some(node) => nodes::one(client, node).await?,
        None => moving::source(client, &volumes).await?,
    };
    carry(client, &volumes, &from, Some(nodes::one(client, &a.to).await?)).await
}

/// Moves the volumes of these claims off their host.
pub(in crate::command) async fn evacuate(client: &Client, claims: &[pb::Claim]) -> Result<(), Failure> {
    let Some(claim) = claims.iter().find(|claim| !claim.is_missing()) else { return Ok(()) };
    let from = NamedNode { id: NodeId(claim.node), name: claim.host.clone() };
    for volumes in moving::groups(claims) {
        let moved = carry(client, &volumes, &from, None).await;
        moved.map_err(|why| Failure { message: format!("{} is not drained: {why}", from.name), ..why })?;
    }
    Ok(())
}

/// Shows the progress of a move, waits until its tasks serve again, and only then removes the old instances.
async fn carry(
    client: &Client,
    volumes: &BTreeSet<String>,
    from: &NamedNode,
    to: Option<NamedNode>,
) -> Result<(), Failure> {
    let mut notes = ByteNotes::new();
    let progress = |event: Event<'_>| match event {
        Event::Waiting(why) => out::note(why),
        Event::Stopping(slots) => out::note(format!("stopping {}", slots.join(", "))),
        Event::Copying { volume, bytes } => notes.note("copying", volume, bytes),
        Event::LeftBehind { volume, host, why } => {
            out::note(format!("an unused instance of {volume} is left on {host}: {}", why.message()));
        }
    };
    let interrupted = async { drop(unless_interrupted::<()>(pending()).await) };
    let moved = moving::run(client, volumes, from, to, interrupted, progress).await?;
    for volume in &moved.volumes {
        out::line(format!("{volume} moved from {} to {}", moved.from.name, moved.to.name))?;
    }
    let recovered = unless_interrupted(async {
        let late = Failure::new(Exit::NotConverged, format!("the tasks do not serve after {RESTART_TIMEOUT:?}"));
        Ok(timeout(RESTART_TIMEOUT, moved.recovered(|why| out::note(why))).await.map_err(|_| late)???)
    });
    recovered.await.map_err(|why| Failure { message: format!("{why}\n{}", kept(&moved)), ..why })?;
    unless_interrupted(async { report_all(moved.remove_old().await.into_iter().map(Failure::from).collect()) }).await
}

/// What the user can do with the old instances, if the tasks do not serve on the new ones.
fn kept(moved: &Moved<'_>) -> String {
    let (from, to, volumes) = (&moved.from.name, &moved.to.name, moved.volumes.join(" "));
    let abandon: Vec<String> = moved.slots.iter().map(|slot| format!("'shoal volume abandon {slot}'")).collect();
    format!(
        "The old copy is kept on {from}. Once the tasks serve on {to}, remove it: 'shoal volume rm --node {from} {volumes}'.\n\
         To go back to it: scale to 0, run {} and 'shoal volume rm --node {to} {volumes}', and scale up again.",
        abandon.join(", ")
    )
}
