//! Takes the next step of a rotation of the CA, once all hosts have confirmed the last one.

use shoal_control::Decision;
use shoal_state::{CaStep, Command};
use std::time::Duration;
use tokio::time::Instant;

use super::{PAUSE, driver::drive};
use crate::Manager;

/// When the old CA is dropped, hosts close the connections that were opened with its certificates. Calls on them get
/// this much time to finish.
const CALLS_END: Duration = Duration::from_secs(3);

pub(super) async fn run(manager: Manager) {
    // The step that is due, and since when.
    let mut due = None;
    drive(manager, PAUSE, |state, now| {
        let cluster = state.cluster.as_ref().filter(|_| state.may_advance_rotation());
        let Some((after, drops)) = cluster.and_then(|it| Some((it.trust.step, it.rotation.as_ref()?.issues))) else {
            due = None;
            return Decision::default();
        };
        due.take_if(|(step, _)| *step != after);
        let rest = CALLS_END.saturating_sub(due.get_or_insert((after, Instant::now())).1.elapsed());
        match drops && !rest.is_zero() {
            true => Decision { commands: Vec::new(), wake_at: Some(now + rest) },
            false => Decision { commands: vec![Command::RotateCa { step: CaStep::Advance { after } }], wake_at: None },
        }
    })
    .await;
}
