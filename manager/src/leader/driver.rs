//! Runs a duty that needs only the state and the time: it reads, decides, proposes, and sleeps.

use shoal_common::Timestamp;
use shoal_control::Decision;
use shoal_rt::{Paced, clock};
use shoal_state::State;
use std::time::Duration;
use tokio::time::sleep;

use super::{propose, retry};
use crate::Manager;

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
        for command in commands {
            if propose(&manager, command).await {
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
