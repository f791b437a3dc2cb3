//! Chooses the hosts of floating addresses.

use shoal_common::Timestamp;
use shoal_control::{Decision, floating};
use shoal_state::State;
use std::time::Duration;

use super::driver::drive;
use crate::Manager;

const PACE: Duration = Duration::from_millis(500);

pub(super) async fn run(manager: Manager) {
    drive(manager, PACE, decide).await;
}

fn decide(state: &State, now: Timestamp) -> Decision {
    match floating::decide(state, now) {
        // Each address has a command of its own.
        Some(command) => Decision { commands: vec![command], wake_at: Some(now) },
        None => Decision { commands: Vec::new(), wake_at: floating::has_silent_holder(state).then(|| now + PACE) },
    }
}
