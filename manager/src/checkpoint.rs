//! Logs digests of this manager's state, and compares them with those of the others.

use shoal_common::{LogIndex, finding::Code};
use shoal_rt::{Paced, clock};
use shoal_state::{Checkpoint, Command, Proposal, State, Verdict, digest};
use std::{sync::Arc, time::Duration};

use crate::Manager;

/// The pause between two checks of the state.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs until this manager's state differs from the majority's. Then returns an error message with the remedy.
pub async fn run(manager: Manager) -> String {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let mut own: Option<Checkpoint> = None;
    let mut reported = Verdict::Open;
    loop {
        let state = states.borrow_and_update().clone();
        if let Some((index, then)) = state.boundary()
            && own.as_ref().is_none_or(|own| own.index < index)
        {
            own = take(&manager, index, then).await.or(own);
            reported = Verdict::Open;
        }
        if let Some(own) = &own {
            let verdict = state.verdict(own);
            match verdict {
                Verdict::Open | Verdict::Agrees => {}
                Verdict::Differs => {
                    let (code, node, index, digest) =
                        (Code::StateDiverged, state.node_name(manager.node), own.index, &own.digest);
                    return format!(
                        "{code}: the state of {node} differs from that of most managers after log entry \
                         {index} ({digest}), so it stops being a manager before it hands out an address or id twice. \
                         To recover: 'shoal node demote {node}' on another manager, then 'shoal node promote {node}'"
                    );
                }
                Verdict::Split if reported == verdict => {}
                Verdict::Split => tracing::error!(
                    index = %own.index,
                    digest = own.digest,
                    "the managers hold different states, and no majority agrees on one: demote all but one of them, and \
                     report this"
                ),
            }
            reported = verdict;
        }
        if states.changed().await.is_err() {
            // The Raft member has stopped.
            std::future::pending::<()>().await;
        }
    }
}

/// Computes the digest outside of the async workers, and logs it.
async fn take(manager: &Manager, index: LogIndex, then: Arc<State>) -> Option<Checkpoint> {
    let level = then.level;
    let digest = match tokio::task::spawn_blocking(move || digest(&then)).await {
        Ok(digest) => digest,
        Err(error) => {
            tracing::error!(%error, %index, "cannot compute the digest of the state");
            return None;
        }
    };
    let checkpoint = Checkpoint { index, digest };
    let command = Command::Checkpoint { node: manager.node, checkpoint: checkpoint.clone() };
    // Nothing is logged before the raise of an old cluster.
    if command.level() <= level {
        let proposal = Proposal { by: None, at: clock::now(), request: None, command };
        match manager.consensus.propose(proposal).await {
            Ok((_, Ok(_))) => {}
            Ok((_, Err(rejection))) => tracing::warn!(%rejection, "this manager's checkpoint was refused"),
            // The next checkpoint comes soon.
            Err(error) => tracing::info!(%error, %index, "this manager's checkpoint is not in the log"),
        }
    }
    Some(checkpoint)
}
