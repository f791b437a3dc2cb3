//! Whether the managers keep their quorum when one of them stops being a manager.

use shoal_common::{NodeId, node::Liveness};
use shoal_state::State;
use std::collections::BTreeMap;

use super::epoch;
use crate::{Manager, refusal::Refusal};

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
    let others = state.managers().filter(|other| other.id != leaving);
    let others = others.map(|other| (other.id, other.liveness != Liveness::Down && !faults.contains_key(&other.id)));
    match silent_majority(&others.collect::<Vec<_>>()) {
        None => Ok(()),
        Some(silent) => {
            let silent = silent.into_iter().map(|node| state.node_name(node)).collect();
            Err(Refusal::LosesQuorum { leaving: state.node_name(leaving), silent })
        }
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
