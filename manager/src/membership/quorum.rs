//! Whether the managers keep their quorum when one of them stops being a manager.

use shoal_common::{NodeId, node::Liveness};
use shoal_state::{Node, State};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

use super::epoch;
use crate::{Manager, refusal::Refusal};

/// How long a promotion waits for the new manager to fetch the log, and the pause between two checks.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);
const PROMOTION_CHECK: Duration = Duration::from_millis(100);

/// The managers that are failing now, each with the reason. `state` must come from a fresh read, which also tells which
/// managers the leader cannot reach. The rest are asked directly, because the leader needs seconds to notice a loss.
pub(crate) async fn faults(manager: &Manager, state: &State) -> BTreeMap<NodeId, String> {
    let mut faults = manager.consensus.faults();
    let others = || state.managers().filter(|other| other.id != manager.node);
    let sound = others().filter(|other| other.liveness != Liveness::Down && !faults.contains_key(&other.id));
    let asked = sound.map(|other| (other.id, other.description.control_addr)).collect();
    let answering = epoch::survey(&manager.credentials, asked).await.answering;
    for silent in others().filter(|other| !answering.contains(&other.id)) {
        faults.entry(silent.id).or_insert_with(|| "it does not answer".to_owned());
    }
    faults
}

/// Refuses a change after which no majority of the managers would answer.
pub(crate) async fn keeps_without(manager: &Manager, state: &State, leaving: NodeId) -> Result<(), Refusal> {
    let faults = faults(manager, state).await;
    // A manager that has stepped down while it was asked does not answer as one, and counts in no majority.
    let state = manager.consensus.state().borrow().clone();
    let others = state.managers().filter(|other| other.id != leaving);
    let voters = manager.consensus.leadership().borrow().voters.clone();
    // A manager that was just promoted answers before it has the log.
    let answers = |other: &Node| {
        other.liveness != Liveness::Down && !faults.contains_key(&other.id) && voters.contains(&other.id)
    };
    let others = others.map(|other| (other.id, answers(other)));
    match silent_majority(&others.collect::<Vec<_>>()) {
        None => Ok(()),
        Some(silent) => {
            let silent = silent.into_iter().map(|node| state.node_name(node)).collect();
            Err(Refusal::LosesQuorum { leaving: state.node_name(leaving), silent })
        }
    }
}

/// Waits until a node that was promoted votes, and has the log up to its promotion.
pub(crate) async fn has_log(manager: &Manager, node: NodeId) -> Result<(), Refusal> {
    let (promoted, end) = (manager.consensus.read().await?.applied, Instant::now() + PROMOTION_TIMEOUT);
    loop {
        // The read also fetches what the leader knows of the members.
        let state = manager.consensus.read().await?;
        let votes = manager.consensus.leadership().borrow().voters.contains(&node);
        if votes && manager.consensus.held().get(&node).is_some_and(|held| *held >= promoted) {
            return Ok(());
        }
        let is_down = state.nodes.get(&node).is_none_or(|it| it.liveness == Liveness::Down);
        if is_down || Instant::now() >= end {
            let why = manager.consensus.faults().remove(&node).or(is_down.then(|| "it is down".to_owned()));
            let why = why.unwrap_or_else(|| format!("it has not caught up within {PROMOTION_TIMEOUT:?}"));
            return Err(Refusal::LacksLog { node: state.node_name(node), why });
        }
        sleep(PROMOTION_CHECK).await;
    }
}

/// The managers that do not answer. `None` if a majority answers.
fn silent_majority(managers: &[(NodeId, bool)]) -> Option<Vec<NodeId>> {
    let silent: Vec<NodeId> = managers.iter().filter(|(_, answers)| !answers).map(|(node, _)| *node).collect();
    (!silent.is_empty() && silent.len() * 2 >= managers.len()).then_some(silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_may_go_if_a_majority_of_the_others_answers() {
        for (answers, silent) in [
            (&[][..], None),
            (&[true], None),
            (&[false], Some(1)),
            (&[true, true], None),
            (&[true, false], Some(1)),
            (&[true, true, false], None),
            (&[true, false, false, true], Some(2)),
        ] {
            let managers: Vec<_> = (1..).map(NodeId).zip(answers.iter().copied()).collect();
            assert_eq!(silent_majority(&managers).map(|silent| silent.len()), silent, "{answers:?}");
        }
    }
}
