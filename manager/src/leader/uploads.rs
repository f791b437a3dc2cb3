//! Proposes the removal of uploads that nothing needs.

use shoal_rt::clock;
use shoal_state::{Command, UploadChange};
use std::time::Duration;
use tokio::time::sleep;

use super::propose;
use crate::Manager;

const CHECK_EVERY: Duration = Duration::from_secs(60);

pub(super) async fn run(manager: Manager) {
    loop {
        sleep(CHECK_EVERY).await;
        let state = manager.consensus.state().borrow().clone();
        if state.is_sweep_due(clock::now()) {
            drop(state);
            propose(&manager, Command::ChangeUploads { change: UploadChange::Sweep }).await;
        }
    }
}
