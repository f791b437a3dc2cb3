//! Finds the hosts that broken paths have in common. Both ends of a path report it, so one report does not say which is at
//! fault. And one host's word is never enough to take another out of use.

use shoal_common::{NodeId, node::Liveness};
use std::collections::{BTreeMap, BTreeSet};

use crate::state::{DataPath, Node, State};

impl State {
    /// Call this after a change of what a host reports, or of its liveness. A host that is down explains its paths.
    pub(super) fn judge_data_paths(&mut self) {
        let is_ready = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.liveness == Liveness::Ready);
        let reports = self.nodes.values().flat_map(|node| node.description.unreached.iter().map(|to| (node.id, *to)));
        let verdicts = verdicts(&reports.filter(|(from, to)| from != to && is_ready(from) && is_ready(to)).collect());
        let changed = |node: &Node| {
            let data_path = verdicts.get(&node.id).copied().unwrap_or_default();
            (data_path != node.data_path).then(|| Node { data_path, ..node.clone() })
        };
        for node in Vec::from_iter(self.nodes.values().filter_map(changed)) {
            self.nodes.insert(node.id, node);
        }
    }
}

/// Each report is a host, and another that it does not reach.
fn verdicts(reports: &BTreeSet<(NodeId, NodeId)>) -> BTreeMap<NodeId, DataPath> {
    let mut peers: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for (from, to) in reports {
        peers.entry(*from).or_default().insert(*to);
        peers.entry(*to).or_default().insert(*from);
    }
    let verdict = |(node, own): (&NodeId, &BTreeSet<NodeId>)| {
        let witnesses = || own.iter().filter(|peer| reports.contains(&(**peer, *node))).map(|peer| peers[peer].len());
        let has_reported = own.iter().any(|peer| reports.contains(&(*node, *peer)));
        let mut others = own.iter().map(|peer| peers[peer].len());
        let verdict = if has_reported && witnesses().filter(|count| *count < own.len()).count() >= 2 {
            DataPath::Broken
        } else if (witnesses().count() >= 2 || has_reported) && others.any(|count| count <= own.len()) {
            DataPath::Suspect
        } else {
            DataPath::Whole
        };
        (*node, verdict)
    };
    peers.iter().map(verdict).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use DataPath::{Broken, Suspect, Whole};

    #[test]
    fn two_hosts_behind_one_firewall_are_both_blamed() {
        let broken = [(1, 3), (2, 3), (1, 4), (2, 4), (3, 4)].map(|(a, b)| (NodeId(a), NodeId(b)));
        let found = verdicts(&broken.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]).collect());
        assert_eq!(Vec::from_iter(found.into_values()), [Whole, Whole, Broken, Broken]);
    }

    #[test]
    fn the_host_that_broken_paths_have_in_common_is_blamed_and_never_on_one_other_hosts_word() {
        type Reports = &'static [(u64, u64)];
        let cases: [(Reports, [DataPath; 3]); 5] = [
            (&[(1, 3), (2, 3), (3, 1), (3, 2)], [Whole, Whole, Broken]),
            (&[(1, 3), (3, 1)], [Suspect, Whole, Suspect]),
            (&[(1, 3)], [Suspect, Whole, Whole]),
            (&[(1, 2), (1, 3)], [Suspect, Whole, Whole]),
            (&[(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)], [Suspect; 3]),
        ];
        for (reports, expected) in cases {
            let found = verdicts(&reports.iter().map(|(from, to)| (NodeId(*from), NodeId(*to))).collect());
            assert_eq!([1, 2, 3].map(|n| found.get(&NodeId(n)).copied().unwrap_or_default()), expected, "{reports:?}");
        }
    }
}
