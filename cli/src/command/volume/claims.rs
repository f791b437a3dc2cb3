//! The data that tasks return to.

use shoal_client::{Client, request_id};
use shoal_docker::volume::{Claim, claim};
use shoal_flags::args::volume::{Abandon, Claims};
use shoal_proto::pb;
use tonic::Code;

use crate::{
    command::{cluster::resolve_self, show},
    failure::Failure,
    out,
};

/// `node`: empty for all. A daemon of an earlier release has none.
pub(super) async fn list(client: &Client, node: String) -> Result<Vec<pb::Claim>, Failure> {
    match client.control().list_claims(pb::ListClaimsRequest { node }).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(Vec::new()),
        answer => Ok(answer?.into_inner().claims),
    }
}

/// The claims whose data no host reports. None on a worker, or if no manager answers.
pub(super) async fn missed(client: &Client) -> Vec<pb::Claim> {
    let answer = tokio::time::timeout(super::HOST_TIMEOUT, list(client, String::new())).await;
    let mut claims = answer.ok().and_then(Result::ok).unwrap_or_default();
    claims.retain(|claim| claim.used && claim.state == "missing");
    claims
}

/// The claims of replicas that wait if this node takes no tasks.
pub(in crate::command) async fn held_by(client: &Client, node: &str) -> Result<Vec<pb::Claim>, Failure> {
    let mut claims = list(client, node.to_owned()).await?;
    claims.retain(|claim| claim.used && !claim.global);
    Ok(claims)
}

/// Says what has become of the claims of a node that was removed.
pub(in crate::command) async fn note_removed(client: &Client, held: Vec<pb::Claim>) {
    if held.is_empty() {
        return;
    }
    let Ok(left) = held_by(client, "").await else { return };
    for before in held {
        match left.iter().find(|claim| (&claim.slot, &claim.volume) == (&before.slot, &before.volume)) {
            Some(claim) if claim.state == "missing" => note_waiting(std::slice::from_ref(claim)),
            Some(_) => {}
            None => out::note(format!(
                "{} has given up volume {} of {}, and starts with an empty one, or with one that another host has",
                before.slot, before.volume, before.host
            )),
        }
    }
}

/// Names the replicas that wait for hosts which are no longer in the cluster.
pub(in crate::command) fn note_waiting(claims: &[pb::Claim]) {
    for pb::Claim { slot, volume, host, .. } in claims {
        out::note(format!(
            "{slot} waits for volume {volume} of {host} until that host joins again; 'shoal volume abandon {slot}' gives the \
             data up"
        ));
    }
}

pub(super) async fn ls(client: &Client, a: &Claims) -> Result<(), Failure> {
    let claims = list(client, resolve_self(client, &a.node).await?).await?;
    let rows: Vec<Claim> = claims.into_iter().map(claim).collect();
    if a.listing.quiet {
        return rows.iter().try_for_each(|claim| out::line(&claim.task));
    }
    show::rows(a.listing.format.as_ref(), "TASK", &rows, || {
        let cells = rows.iter().map(|c| {
            let state = if c.used { c.state.clone() } else { format!("{}, unused", c.state) };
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
