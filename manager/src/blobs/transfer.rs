//! Copies blobs between managers.

use futures::{StreamExt as _, TryStreamExt as _, stream::FuturesUnordered};
use shoal_common::{NodeId, upload::Digest};
use shoal_proto::pb::{self, blobs_client::BlobsClient};
use shoal_rt::{Expect, connect, connect::root_cause};
use shoal_state::State;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;
use tonic::{Status, transport::Channel};

use super::store::{Blobs, Sender};
use crate::Manager;

/// How long another manager may take to begin with a blob. It may be serving many hosts.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);

/// A connection of its own, so that nothing else waits behind the bytes.
async fn client(manager: &Manager, node: NodeId) -> Result<BlobsClient<Channel>, String> {
    let addr = manager.consensus.state().borrow().nodes.get(&node).map(|node| node.description.control_addr);
    let addr = addr.ok_or_else(|| format!("{node} is not a node of the cluster"))?;
    connect(addr, Expect::Node(node), &manager.credentials).await.map(BlobsClient::new).map_err(|e| root_cause(&e))
}

/// Gets those of the blobs that are not here, from the first of the `sources` that has each.
pub(super) async fn fetch(
    manager: &Manager,
    blobs: &Blobs,
    digests: &BTreeSet<Digest>,
    sources: Vec<NodeId>,
) -> Result<(), String> {
    let mut missing: BTreeSet<Digest> = digests.iter().copied().filter(|it| blobs.keep(*it).is_none()).collect();
    let mut why = "no other manager has it".to_owned();
    for source in sources.into_iter().filter(|source| *source != manager.node) {
        if missing.is_empty() {
            break;
        }
        let mut client = match client(manager, source).await {
            Ok(client) => client,
            Err(unreachable) => {
                why = unreachable;
                continue;
            }
        };
        for digest in missing.clone() {
            match fetch_one(&mut client, blobs, digest).await {
                Ok(()) => _ = missing.remove(&digest),
                Err(failed) => failed.message().clone_into(&mut why),
            }
        }
    }
    missing.first().map_or(Ok(()), |digest| Err(format!("cannot get {digest}: {why}")))
}

async fn fetch_one(client: &mut BlobsClient<Channel>, blobs: &Blobs, digest: Digest) -> Result<(), Status> {
    let part = blobs.part(digest, Sender::Manager).await;
    // Another call may have fetched it while this one waited.
    if blobs.keep(digest).is_some() {
        return Ok(());
    }
    let asked = timeout(TURN_TIMEOUT, client.get_blob(pb::GetBlobRequest { digest: digest.to_string() })).await;
    let chunks = asked.map_err(|_| Status::deadline_exceeded("the other manager is busy"))??.into_inner();
    part.write(0, chunks.map_ok(|chunk| chunk.data)).await?;
    part.finish().await
}

/// Has a majority of the managers store the blobs, which are all here. Returns that majority. The other managers go on
/// by themselves.
pub(crate) async fn spread(
    manager: &Manager,
    state: &State,
    digests: &BTreeSet<Digest>,
) -> Result<BTreeSet<NodeId>, Status> {
    let request = &pb::CopyBlobsRequest { digests: digests.iter().map(ToString::to_string).collect() };
    let copy = |node: NodeId| async move {
        let copied = async {
            client(manager, node).await?.copy_blobs(request.clone()).await.map_err(|e| e.message().to_owned())
        };
        copied.await.map(|_| node).map_err(|why| format!("{}: {why}", state.hostname(node)))
    };
    let others = state.managers().map(|node| node.id).filter(|node| *node != manager.node);
    let mut copies: FuturesUnordered<_> = others.map(copy).collect();
    let (all, mut holders, mut failures) = (copies.len() + 1, BTreeSet::from([manager.node]), Vec::new());
    while holders.len() * 2 <= all {
        match copies.next().await {
            Some(Ok(node)) => _ = holders.insert(node),
            Some(Err(why)) => failures.push(why),
            None => {
                let (stored, failures) = (holders.len(), failures.join("; "));
                return Err(Status::unavailable(format!(
                    "only {stored} of {all} managers could store the image: {failures}"
                )));
            }
        }
    }
    Ok(holders)
}
