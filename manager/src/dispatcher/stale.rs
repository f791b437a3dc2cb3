//! Notices that the state has other conditions of a host than its session.
//!
//! A host describes itself only when a session begins. The proposal of an earlier session may be committed after that, for example
//! when a quorum returns. The stream then ends, so that the host says what holds now. To propose again here would let a session
//! that the host has left overwrite its present one.

use shoal_common::{Level, NodeId, condition::Condition};
use shoal_state::State;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

const CHECK: Duration = Duration::from_secs(5);
/// In a row. This manager may lag, and a new level brings the conditions after a moment.
const CHECKS: u32 = 3;

/// Returns when they have differed for a while.
pub(super) async fn conditions(states: watch::Receiver<Arc<State>>, node: NodeId, told: Vec<Condition>) {
    let differ = |state: &State| {
        state.level >= Level::PULLS_FIRST && state.nodes.get(&node).is_some_and(|it| it.description.conditions != told)
    };
    let mut differing = 0;
    while differing < CHECKS {
        sleep(CHECK).await;
        differing = if differ(&states.borrow()) { differing + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::condition::Effect;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_if_the_state_keeps_other_conditions() {
        let mut state = crate::fixture::cluster();
        state.level = Level::KNOWN;
        let (_sender, states) = watch::channel(Arc::new(state));
        let ends = |told| timeout(CHECK * 100, conditions(states.clone(), NodeId(2), told));
        assert!(ends(Vec::new()).await.is_err());
        assert!(ends(vec![Condition::new("PathBroken", "", Effect::Warning).unwrap()]).await.is_ok());
    }
}
