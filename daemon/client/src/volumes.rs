//! The volumes of hosts, and the claims that tie tasks to them. A node of `None` means the daemon's own host, which answers even
//! without managers.

pub mod moving;

use futures::{Stream, StreamExt as _, TryStreamExt as _, future::join_all, stream};
use shoal_common::NodeId;
use shoal_proto::pb;
use shoal_rt::chunks;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use crate::{Client, nodes, state::ClaimExt as _};

/// How long a prune or a removal waits for the managers' list of claims.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(3);
/// A host searches a volume for 10 s at most.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(15);

/// Lists the volumes with these names, or all volumes if there are no names.
pub async fn list(client: &Client, node: Option<NodeId>, names: &[String]) -> Result<Vec<pb::HostVolume>, Status> {
    let request = pb::ListVolumesRequest { volumes: names.to_vec() };
    Ok(client.containers(node.map(|node| node.0)).list_volumes(request).await?.into_inner().volumes)
}

pub async fn remove(client: &Client, node: Option<NodeId>, name: &str) -> Result<(), Status> {
    let request = pb::RemoveVolumeRequest { name: name.to_owned(), is_moved: false };
    let Err(refused) = client.containers(node.map(|node| node.0)).remove_volume(request).await else { return Ok(()) };
    if refused.code() != Code::FailedPrecondition {
        return Err(refused);
    }
    let advice = timeout(CLAIMS_TIMEOUT, rollback_advice(client, node, name)).await.ok().flatten();
    Err(advice
        .map_or_else(|| refused.clone(), |it| Status::failed_precondition(format!("{}; {it}", refused.message()))))
}

/// Says how to free a volume that only a rollback needs. Its host knows the slot, but not why that has a claim.
async fn rollback_advice(client: &Client, node: Option<NodeId>, name: &str) -> Option<String> {
    let node = match node {
        Some(node) => node.to_string(),
        None => nodes::resolve_self(client, nodes::SELF).await.ok()?,
    };
    let claims = claims(client, &node).await.ok()?;
    let slot = &claims.iter().find(|claim| claim.volume == name && claim.for_rollback)?.slot;
    Some(format!("{slot} would need it after a rollback; 'shoal volume abandon {slot} {name}' gives it up"))
}

/// Streams the content of a volume as a tar archive.
pub async fn export(
    client: &Client,
    node: Option<NodeId>,
    request: pb::ExportVolumeRequest,
) -> Result<impl Stream<Item = Result<Vec<u8>, Status>> + use<>, Status> {
    Ok(client.disk(node.map(|node| node.0)).export_volume(request).await?.into_inner().map_ok(|chunk| chunk.data))
}

/// Creates the volume that `first` names from a tar archive, and returns the id of the new volume instance. If `archive`
/// fails, the call is cancelled and the host creates no volume.
pub async fn import<E: From<Status>>(
    client: &Client,
    node: Option<NodeId>,
    first: pb::VolumeChunk,
    archive: impl Stream<Item = Result<Vec<u8>, E>>,
) -> Result<u64, E> {
    let (message, mut host) =
        (|data| pb::VolumeChunk { data, ..Default::default() }, client.disk(node.map(|node| node.0)));
    Ok(chunks::upload(archive, |rest| host.import_volume(stream::iter([first]).chain(rest.map(message)))).await?.copy)
}

/// Whether the host of each of these claims says that its volume has no database. A host that does not answer may have one.
pub async fn have_no_database(client: &Client, claims: &[&pb::Claim]) -> bool {
    examine(client, claims, false).await.iter().all(|it| it.has_database == Some(false))
}

/// Whether there are claims, and the host of each says that its volume has exactly the files that were sent.
pub async fn are_as_sent(client: &Client, claims: &[&pb::Claim]) -> bool {
    !claims.is_empty() && examine(client, claims, true).await.iter().all(|it| it.is_as_sent)
}

async fn examine(client: &Client, claims: &[&pb::Claim], compares: bool) -> Vec<pb::ExamineVolumeReply> {
    let each = BTreeSet::from_iter(claims.iter().map(|it| (it.node, it.volume.clone()))).into_iter().map(
        |(node, volume)| async move {
            let asked = timeout(
                EXAMINE_TIMEOUT,
                client.containers(Some(node)).examine_volume(pb::ExamineVolumeRequest { volume, compares }),
            )
            .await;
            asked.ok().and_then(Result::ok).map(Response::into_inner).unwrap_or_default()
        },
    );
    join_all(Vec::from_iter(each)).await
}

/// Lists the claims on one node, or on all if `node` is empty.
pub async fn claims(client: &Client, node: &str) -> Result<Vec<pb::Claim>, Status> {
    Ok(client.control().list_claims(pb::ListClaimsRequest { node: node.to_owned() }).await?.into_inner().claims)
}

/// Like [`claims`], but lists only those of replicas that have to wait if the node takes no tasks.
pub async fn replica_claims(client: &Client, node: &str) -> Result<Vec<pb::Claim>, Status> {
    let mut claims = claims(client, node).await?;
    claims.retain(|claim| claim.used && !claim.global);
    Ok(claims)
}

/// Lists the claims whose data no host reports. The list is empty on a worker, or if no manager answers.
pub(crate) async fn missing_claims(client: &Client) -> Vec<pb::Claim> {
    let mut claims = timeout(CLAIMS_TIMEOUT, claims(client, "")).await.ok().and_then(Result::ok).unwrap_or_default();
    claims.retain(|claim| claim.used && claim.is_missing());
    claims
}
