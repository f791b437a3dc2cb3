//! `volume claims` and `volume abandon`. A claim ties a task's slot to the volume instance or the directory that has its data.

use shoal_client::{Client, nodes::resolve_self, request_id, state::ClaimExt as _, volumes};
use shoal_docker::volume::{Claim, claim};
use shoal_flags::args::volume::{Abandon, Claims};
use shoal_proto::pb;

use crate::{command::show, failure::Failure, out};

/// Says what has become of the claims of a node that was removed.
pub(in crate::command) async fn note_removed(client: &Client, claimed: Vec<pb::Claim>) {
    if claimed.is_empty() {
        return;
    }
    let Ok(left) = volumes::replica_claims(client, "").await else { return };
    for before in claimed {
        let same = left.iter().find(|claim| (&claim.slot, &claim.volume) == (&before.slot, &before.volume));
        if let Some(claim) = same.filter(|claim| claim.is_missing()) {
            note_waiting(std::slice::from_ref(claim));
        }
    }
}

/// Names the replicas that wait for hosts which are no longer in the cluster.
pub(in crate::command) fn note_waiting(claims: &[pb::Claim]) {
    for claim in claims.iter().filter(|claim| !claim.for_rollback) {
        let pb::Claim { slot, volume, host, .. } = claim;
        let bring = match claim.is_directory() {
            true => "copy its data to the same path on another host".to_owned(),
            false => format!("bring its data to another host ('shoal volume import --node HOST {volume} FILE')"),
        };
        let restore = format!("and has snapshots, 'shoal snapshot restore {slot}' brings the newest back. Otherwise, ");
        let restore = if claim.is_directory() { "" } else { &restore };
        out::note(format!(
            "{slot} waits for {} of {host} until that host joins again. If it is lost, {restore}first {bring}, and then run 'shoal \
             volume abandon {slot} {volume}'; without the first step, the task starts empty",
            claim.described()
        ));
    }
}

pub(super) async fn ls(client: &Client, a: &Claims) -> Result<(), Failure> {
    let claims = volumes::claims(client, &resolve_self(client, &a.node).await?).await?;
    let rows: Vec<Claim> = claims.iter().cloned().map(claim).collect();
    if a.listing.quiet {
        return rows.iter().try_for_each(|claim| out::line(&claim.task));
    }
    show::rows(a.listing.format.as_ref(), "TASK", &rows, || {
        let cells = rows.iter().zip(&claims).map(|(c, claim)| {
            let state = match (c.used, claim.for_rollback) {
                (false, _) => format!("{}, unused", c.state),
                (true, true) => format!("{}, kept for a rollback", c.state),
                (true, false) => c.state.clone(),
            };
            vec![c.task.clone(), c.volume.clone(), c.node.clone(), c.copy.clone(), state]
        });
        out::table(&["TASK", "VOLUME", "NODE", "COPY", "STATE"], cells.collect())
    })
}

pub(super) async fn abandon(client: &Client, a: &Abandon) -> Result<(), Failure> {
    let (slot, volume) = (a.task.clone(), a.volume.clone().unwrap_or_default());
    client.control().abandon_data(pb::AbandonDataRequest { slot, volume, request_id: request_id() }).await?;
    out::line(&a.task)
}
