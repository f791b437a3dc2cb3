//! Gives the cluster its transport, once the hosts are ready for it.

use shoal_control::Decision;

use super::{PAUSE, driver::drive};
use crate::Manager;

pub(super) async fn run(manager: Manager) {
    drive(manager, PAUSE, |state, _| Decision { commands: Vec::from_iter(state.next_transport_step()), wake_at: None })
        .await;
}
