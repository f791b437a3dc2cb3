//! Proposes the removal of uploads that nothing needs.

use shoal_control::Decision;
use shoal_state::{Command, Sweeps, UploadChange};
use std::time::Duration;
use tokio::time::sleep;

use super::driver::drive;
use crate::Manager;

const CHECK_EVERY: Duration = Duration::from_secs(60);

pub(super) async fn run(manager: Manager) {
    sleep(CHECK_EVERY).await;
    let mut sweeps = Sweeps::default();
    drive(manager, CHECK_EVERY, |state, now| {
        let sweep = sweeps.is_due(state, now).then_some(Command::ChangeUploads { change: UploadChange::Sweep });
        Decision { commands: Vec::from_iter(sweep), wake_at: Some(now + CHECK_EVERY) }
    })
    .await;
}
