//! Creates, places and ends tasks: proposes what [`shoal_control::decide`] returns until nothing is left.

use shoal_control::Survey;
use shoal_rt::{Paced, clock};
use tokio::time::{Duration, sleep};

use super::{propose, retry};
use crate::Manager;

/// The pause between two decisions that change nothing, because each decision runs on a blocking thread.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) async fn run(manager: Manager) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    let mut backoff = retry();
    let mut survey = Survey::default();
    loop {
        let state = states.borrow_and_update().clone();
        let mut last = std::mem::take(&mut survey);
        // This must not run on the async workers, because the first decision of a leader examines every task.
        let deciding = tokio::task::spawn_blocking(move || (last.decide(&state, clock::now()), last));
        let decision = match deciding.await {
            Ok((decision, next)) => {
                survey = next;
                decision
            }
            Err(error) => {
                // Do not end this process: the next leader would panic on the same state, and no manager would be left
                // to accept the command that repairs it.
                tracing::error!(%error, "the orchestrator cannot decide what to do");
                sleep(backoff.delay()).await;
                continue;
            }
        };
        let nothing = decision.commands.is_empty();
        let mut done = true;
        for command in decision.commands {
            done &= propose(&manager, command).await;
        }
        if !done {
            sleep(backoff.delay()).await;
            continue;
        }
        backoff.reset();
        if !nothing {
            // The next state that is read contains what was applied.
            continue;
        }
        let wake = async {
            match decision.wake_at {
                Some(at) => sleep(Duration::from_millis(at.0.saturating_sub(clock::now().0) + 1)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = wake => {}
        }
    }
}
