//! Makes this manager's blobs those that the state names, and tells the log which images it has whole.

use shoal_common::{NodeId, Reference, upload::Digest};
use shoal_rt::{Backoff, Paced};
use shoal_state::{Command, State, Upload, UploadChange};
use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};
use tokio::{task::spawn_blocking, time::timeout};

use super::{Blobs, transfer::fetch};
use crate::{Manager, propose::propose};

/// How often the state is checked for new uploads, at most.
const PAUSE: Duration = Duration::from_millis(200);
/// How often the directory is compared with a state that has not changed.
const CHECK_EVERY: Duration = Duration::from_secs(60);
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// How many images one entry of the log names.
const HELD_AT_ONCE: usize = 512;

/// Runs for as long as this host is a manager.
pub async fn run(manager: Manager, blobs: Blobs) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let mut backoff = Backoff::new(RETRY_FIRST, CHECK_EVERY);
    loop {
        let known = states.borrow_and_update().uploads.clone();
        let pause = match pass(&manager, &blobs, known.is_empty()).await {
            Ok(()) => {
                backoff.reset();
                CHECK_EVERY
            }
            Err(why) => {
                tracing::warn!(why, "this manager does not have all uploaded images");
                backoff.delay()
            }
        };
        let changed = async {
            while states.borrow_and_update().uploads.diff(&known).next().is_none() {
                if states.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        // Either is a reason for the next pass.
        let _ = timeout(pause, changed).await;
    }
}

async fn pass(manager: &Manager, blobs: &Blobs, has_no_uploads: bool) -> Result<(), String> {
    if has_no_uploads && !blobs.dir().exists() {
        return Ok(());
    }
    // A state that is behind would not name the newest blobs.
    let state = manager.consensus.read().await.map_err(|e| e.to_string())?;
    let needed: BTreeSet<Digest> = state.uploads.values().flat_map(|upload| digests(upload)).collect();
    let swept = blobs.clone();
    let present = spawn_blocking(move || {
        swept.sweep(&needed, SystemTime::now());
        swept.present()
    });
    let present = present.await.map_err(|e| e.to_string())?;
    if let Some(change) = correction(&state, manager.node, &present) {
        return propose(manager, Command::ChangeUploads { change }).await.map(drop).map_err(|e| e.message().to_owned());
    }
    let mut incomplete: Vec<_> = state.uploads.iter().filter(|(_, it)| !digests(it).is_subset(&present)).collect();
    incomplete.sort_by_key(|(_, upload)| std::cmp::Reverse(upload.created));
    let mut failure = None;
    for (key, upload) in incomplete {
        let sources: Vec<NodeId> = state.upload_holders(upload).map(|node| node.id).collect();
        // A finding names an image that nobody has.
        if sources.is_empty() {
            continue;
        }
        let held = async {
            fetch(manager, blobs, &digests(upload), sources).await?;
            let change = UploadChange::Hold { node: manager.node, has: vec![key.clone()], lacks: Vec::new() };
            propose(manager, Command::ChangeUploads { change }).await.map_err(|e| e.message().to_owned())
        };
        failure = held.await.err().or(failure);
    }
    failure.map_or(Ok(()), Err)
}

fn digests(upload: &Upload) -> BTreeSet<Digest> {
    upload.blobs().map(|blob| blob.digest).collect()
}

/// What the state has wrong about this manager's disk. The change leads to another pass.
fn correction(state: &State, node: NodeId, present: &BTreeSet<Digest>) -> Option<UploadChange> {
    let (mut has, mut lacks): (Vec<Reference>, Vec<Reference>) = (Vec::new(), Vec::new());
    for (key, upload) in &state.uploads {
        match (digests(upload).is_subset(present), state.upload_holders(upload).any(|holder| holder.id == node)) {
            (true, false) if has.len() < HELD_AT_ONCE => has.push(key.clone()),
            (false, true) if lacks.len() < HELD_AT_ONCE => lacks.push(key.clone()),
            _ => {}
        }
    }
    (state.is_manager(node) && has.len() + lacks.len() > 0).then_some(UploadChange::Hold { node, has, lacks })
}
