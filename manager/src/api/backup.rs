//! Sends a backup of the cluster's state.

use futures::{StreamExt as _, stream::BoxStream};
use shoal_proto::pb;
use shoal_rt::clock;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use tonic::Status;

use super::status::Refusal;
use crate::{Manager, membership::backup};

pub(super) type Pieces = BoxStream<'static, Result<pb::BackupReply, Status>>;

const PIECE_BYTES: usize = 256 << 10;

pub(super) async fn take(manager: &Manager) -> Result<Pieces, Refusal> {
    let state = manager.consensus.read().await?;
    let (pieces, to) = tokio::io::duplex(PIECE_BYTES);
    let to = std::io::BufWriter::with_capacity(PIECE_BYTES, SyncIoBridge::new(to));
    tokio::task::spawn_blocking(move || {
        // Fails only if the caller has gone. What it has got lacks an end, so its digest does not match.
        let _ = backup::write(&state, clock::now(), to);
    });
    let pieces = ReaderStream::with_capacity(pieces, PIECE_BYTES);
    let message = |piece: std::io::Result<tonic::codegen::Bytes>| Ok(pb::BackupReply { data: piece?.into() });
    Ok(pieces.map(message).boxed())
}
