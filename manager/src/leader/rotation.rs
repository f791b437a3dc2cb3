//! Takes the next step of a rotation of the CA, once all hosts have confirmed the last one.

use shoal_rt::Paced;
use shoal_state::{CaStep, Command};
use std::time::Duration;
use tokio::time::sleep;

use super::{PAUSE, propose, retry};
use crate::Manager;

/// When the old CA is dropped, hosts close the connections that were opened with its certificates. Calls on them get
/// this much time to finish.
const CALLS_END: Duration = Duration::from_secs(3);

pub(super) async fn run(manager: Manager) {
    let (mut states, mut backoff) = (Paced::new(manager.consensus.state(), PAUSE), retry());
    loop {
        let due = {
            let state = states.borrow_and_update().clone();
            let cluster = state.cluster.as_ref().filter(|_| state.may_advance_rotation());
            cluster.and_then(|cluster| Some((cluster.trust.step, cluster.rotation.as_ref()?.issues)))
        };
        if let Some((after, drops)) = due {
            if drops {
                sleep(CALLS_END).await;
            }
            if !propose(&manager, Command::RotateCa { step: CaStep::Advance { after } }).await {
                sleep(backoff.delay()).await;
                continue;
            }
            backoff.reset();
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
