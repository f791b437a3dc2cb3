//! Proposes the rotations of the tunnel keys.

use shoal_control::{Decision, Keys};

use super::{PAUSE, driver::drive};
use crate::Manager;

pub(super) async fn run(manager: Manager) {
    let mut keys = Keys::default();
    drive(manager, PAUSE, |state, now| match keys.decide(state, now) {
        Ok(command) => Decision { commands: vec![command], wake_at: None },
        Err(wake_at) => Decision { commands: Vec::new(), wake_at },
    })
    .await;
}
