//! Notices when the conditions of a host in the state differ from those that its session has reported.
//!
//! A host describes itself only when a session begins. The proposal of an earlier session may be committed later, for
//! example when a quorum returns. The stream is then ended, so that the host reports its current conditions. Proposing
//! them again from here would let an abandoned session overwrite the host's current one.

use shoal_common::{NodeId, condition::Condition};
use shoal_state::State;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

const CHECK: Duration = Duration::from_secs(5);
/// How many checks in a row must differ. This manager may lag, and after a rise of the feature level the conditions are
/// logged a moment later.
const CHECKS: u32 = 3;

/// Returns when the reported and the stored conditions have differed for [`CHECKS`] checks.
pub(super) async fn conditions(states: watch::Receiver<Arc<State>>, node: NodeId, reported: Vec<Condition>) {
    let differ = |state: &State| state.nodes.get(&node).is_some_and(|it| it.description.conditions != reported);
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
        let state = crate::fixture::cluster();
        let (_sender, states) = watch::channel(Arc::new(state));
        let ends = |reported| timeout(CHECK * 100, conditions(states.clone(), NodeId(2), reported));
        assert!(ends(Vec::new()).await.is_err());
        assert!(ends(vec![Condition::new("PathBroken", "", Effect::Warning).unwrap()]).await.is_ok());
    }
}
