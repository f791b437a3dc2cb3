//! The tunnel keys that hosts have told each other, because no manager could log them.

use shoal_common::{
    NodeId,
    assignment::{Assignment, TunnelAssignment},
    tunnel::{PublicKey, Turn},
};
use std::{collections::BTreeMap, sync::Arc};

pub(crate) type Keys = BTreeMap<Turn, PublicKey>;

/// For each host: the keys in the assignment that were found to be outdated, and those that replace them.
#[derive(Debug, Clone, Default)]
pub(crate) struct LearnedKeys(BTreeMap<NodeId, (Keys, Keys)>);

impl LearnedKeys {
    /// Notes the present keys of a host. Returns whether that is news. A host that the assignment lacks is ignored: it may
    /// have been removed.
    pub(crate) fn note(&mut self, assigned: &Assignment, node: NodeId, keys: Keys) -> bool {
        let Some(row) = assigned.tunnels.get(&node).filter(|_| !keys.is_empty()) else { return false };
        if row.keys == keys {
            return self.0.remove(&node).is_some();
        }
        let entry = (row.keys.clone(), keys);
        self.0.insert(node, entry.clone()) != Some(entry)
    }

    /// What the managers have logged since is newer.
    pub(crate) fn apply(&self, assignment: &mut Arc<Assignment>) {
        for (node, (outdated, keys)) in &self.0 {
            if let Some(vtep) = assignment.tunnels.get(node).filter(|row| row.keys == *outdated).map(|row| row.vtep) {
                Arc::make_mut(assignment)
                    .tunnels
                    .insert(*node, Arc::new(TunnelAssignment { vtep, keys: keys.clone() }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, ELSEWHERE};

    #[test]
    fn a_learned_key_counts_for_a_known_host_until_the_managers_log_another() {
        let keys = |n| Keys::from([(Turn(1), PublicKey([n; 32]))]);
        let assigned = |n| {
            let row = Arc::new(TunnelAssignment { vtep: [192, 0, 2, 2].into(), keys: keys(n) });
            Arc::new(Assignment { tunnels: [(ELSEWHERE, row)].into_iter().collect(), ..fixture::assignment(1, &[]) })
        };
        let mut learned = LearnedKeys::default();
        assert!(learned.note(&assigned(1), ELSEWHERE, keys(2)) && !learned.note(&assigned(1), NodeId(9), keys(2)));
        for (logged, used) in [(1, 2), (3, 3)] {
            let mut assignment = assigned(logged);
            learned.apply(&mut assignment);
            assert_eq!(assignment, assigned(used));
        }
    }
}
