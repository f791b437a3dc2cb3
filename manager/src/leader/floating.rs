//! Chooses the hosts of floating addresses.

use shoal_control::floating;
use shoal_rt::{Paced, clock};
use tokio::time::sleep;

use super::{PAUSE, propose, retry};
use crate::Manager;

pub(super) async fn run(manager: Manager) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), 5 * PAUSE), retry());
    loop {
        let state = states.borrow_and_update().clone();
        match floating::decide(&state, clock::now()) {
            Some(command) => match propose(&manager, command).await {
                true => backoff.reset(),
                false => sleep(backoff.delay()).await,
            },
            None if floating::has_silent_holder(&state) => sleep(5 * PAUSE).await,
            None if states.changed().await.is_err() => return,
            None => {}
        }
    }
}
