//! Proposes the rotations of the tunnel keys.

use shoal_control::Keys;
use shoal_rt::{Paced, clock};
use std::time::Duration;
use tokio::time::sleep;

use super::{PAUSE, propose, retry};
use crate::Manager;

pub(super) async fn run(manager: Manager) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let (mut keys, mut backoff) = (Keys::default(), retry());
    loop {
        let state = states.borrow_and_update().clone();
        let due = match keys.decide(&state, clock::now()) {
            Ok(command) => {
                if propose(&manager, command).await {
                    backoff.reset();
                } else {
                    sleep(backoff.delay()).await;
                }
                continue;
            }
            Err(due) => due.map(|due| due.since(clock::now())),
        };
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = sleep(due.unwrap_or(Duration::MAX)) => {}
        }
    }
}
