//! Runs a duty that needs only the state and the time: it reads, decides, proposes, and sleeps.

use futures::future::join_all;
use shoal_common::Timestamp;
use shoal_control::Decision;
use shoal_rt::{Paced, clock};
use shoal_state::{Command, RouteChange, State};
use std::time::Duration;
use tokio::time::sleep;

use super::{propose, retry};
use crate::Manager;

/// How many independent proposals are on their way at a time.
const AT_ONCE: usize = 64;

/// Decides again when the state has changed, but at most once per `pace` for that; when the decision's time has come; and after a
/// proposal has failed.
pub(super) async fn drive(manager: Manager, pace: Duration, mut decide: impl FnMut(&State, Timestamp) -> Decision) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), pace), retry());
    loop {
        let Decision { commands, wake_at } = {
            let state = states.borrow_and_update().clone();
            decide(&state, clock::now())
        };
        let mut has_failed = false;
        for together in commands.chunk_by(are_independent).flat_map(|run| run.chunks(AT_ONCE)) {
            let proposed = together.iter().map(|command| propose(&manager, command.clone()));
            if !join_all(Vec::from_iter(proposed)).await.contains(&false) {
                backoff.reset();
            } else {
                has_failed = true;
                sleep(backoff.delay()).await;
            }
        }
        if !has_failed {
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = sleep(wake_at.map_or(Duration::MAX, |at| at.since(clock::now()))) => {}
            }
        }
    }
}

/// A decision stores at most one certificate for a name, so their order does not matter.
fn are_independent(a: &Command, b: &Command) -> bool {
    [a, b]
        .iter()
        .all(|it| matches!(it, Command::ChangeRoutes { change } if matches!(**change, RouteChange::Store { .. })))
}
