//! Waits for the result of a request about snapshots. The request is in the log, so it goes on without this client.

use shoal_proto::pb;
use std::collections::BTreeSet;
use tonic::{Code, Status};

use crate::{
    Client,
    wait::{self, Reconnects},
};

/// Returns at the request's end or at its first failure, which is in the result. `note` gets each new step once, but none
/// before `shows_steps`.
pub async fn wait(
    client: &Client,
    request: &pb::SnapshotRequest,
    shows_steps: impl Fn() -> bool,
    mut note: impl FnMut(&str),
) -> Result<pb::SnapshotProgress, Status> {
    let (mut reconnects, mut said) = (Reconnects::default(), BTreeSet::new());
    loop {
        match client.snapshots().get_snapshot_progress(request.clone()).await.map(tonic::Response::into_inner) {
            Ok(progress) if progress.is_done => return Ok(progress),
            Ok(_) if !shows_steps() => wait::pause().await,
            Ok(progress) => {
                progress.notes.iter().filter(|it| !said.contains(*it)).for_each(|it| note(it));
                said = progress.notes.into_iter().collect();
                wait::pause().await;
            }
            Err(status) if status.code() == Code::Unavailable && reconnects.remain() => reconnects.pause().await,
            Err(status) => return Err(status),
        }
    }
}
