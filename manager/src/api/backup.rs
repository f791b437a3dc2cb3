//! Sends a backup of the cluster's state.

use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use shoal_proto::pb;
use shoal_rt::{chunks, clock};
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::{Manager, membership::backup, refusal::Refusal};

pub(super) type Pieces = BoxStream<'static, Result<pb::BackupReply, Status>>;

pub(super) async fn take(manager: &Manager) -> Result<Pieces, Refusal> {
    let state = manager.consensus.read().await?;
    let chunks =
        chunks::from_writer(|to| async move { spawn_blocking(move || backup::write(&state, clock::now(), to)).await? });
    Ok(chunks.map_ok(|data| pb::BackupReply { data }).map_err(Status::from).boxed())
}
