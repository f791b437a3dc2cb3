//! Finds the hosts that broken paths have in common. Both ends of a path report it, so one report does not say which is at
//! fault. And one host's word is never enough to take another out of use.

use shoal_common::{
    NodeId,
    node::{Liveness, Transport},
};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    migration,
    state::{DataPath, Node, State},
};

impl State {
    /// Call this after a change of what a host reports, or of its liveness. A host that is down explains its paths.
    pub(in crate::apply) fn judge_data_paths(&mut self) {
        let is_ready = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.liveness == Liveness::Ready);
        let reports = self.nodes.values().flat_map(|node| node.description.unreached.iter().map(|to| (node.id, *to)));
        let reports = BTreeSet::from_iter(reports.filter(|(from, to)| from != to && is_ready(from) && is_ready(to)));
        let mut verdicts = verdicts(&reports);
        let mut transports: BTreeMap<NodeId, BTreeSet<Option<Transport>>> = BTreeMap::new();
        for (from, to) in &reports {
            let only = self.nodes[from].description.unreached_only.get(to).copied();
            for end in [from, to] {
                transports.entry(*end).or_default().insert(only);
            }
        }
        for (node, verdict) in verdicts.iter_mut().filter(|(_, verdict)| verdict.is_broken()) {
            if let [Some(only)] = Vec::from_iter(&transports[node])[..] {
                *verdict = DataPath::BrokenFor(*only);
            }
        }
        let changed = |node: &Node| {
            let data_path = match self.level >= migration::JUDGES_HOSTS && node.description.refuses_mesh() {
                true => DataPath::Broken,
                false => verdicts.get(&node.id).copied().unwrap_or_default(),
            };
            (data_path != node.data_path).then(|| Node { data_path, ..node.clone() })
        };
        for node in Vec::from_iter(self.nodes.values().filter_map(changed)) {
            self.nodes.insert(node.id, node);
        }
    }
}

/// Each report is a host, and another that it does not reach.
fn verdicts(reports: &BTreeSet<(NodeId, NodeId)>) -> BTreeMap<NodeId, DataPath> {
    // Only a host's own reports count here. Those of a host without tasks are old, and must not discredit a witness.
    let misses = |node: NodeId| reports.range((node, NodeId(0))..=(node, NodeId(u64::MAX))).count();
    let mut witnesses: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, to) in reports.iter().filter(|(from, to)| misses(*to) > 0 && misses(*from) < misses(*to).max(2)) {
        *witnesses.entry(*to).or_default() += 1;
    }
    let is_broken = |node: &NodeId| witnesses.get(node).is_some_and(|count| *count >= 2);
    let unexplained = reports.iter().copied().filter(|(from, to)| !is_broken(from) && !is_broken(to)).collect();
    let broken = witnesses.keys().copied().filter(is_broken).map(|node| (node, DataPath::Broken));
    suspects(&unexplained).into_iter().map(|node| (node, DataPath::Suspect)).chain(broken).collect()
}

/// The hosts that have at least as many broken paths as one of their other ends.
fn suspects(reports: &BTreeSet<(NodeId, NodeId)>) -> Vec<NodeId> {
    let mut peers: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for (from, to) in reports {
        peers.entry(*from).or_default().insert(*to);
        peers.entry(*to).or_default().insert(*from);
    }
    let is_suspect = |(node, own): &(&NodeId, &BTreeSet<NodeId>)| {
        let witnesses = own.iter().filter(|peer| reports.contains(&(**peer, **node))).count();
        let has_reported = own.iter().any(|peer| reports.contains(&(**node, *peer)));
        (witnesses >= 2 || has_reported) && own.iter().any(|peer| peers[peer].len() <= own.len())
    };
    peers.iter().filter(is_suspect).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use DataPath::{Broken, Suspect, Whole};

    #[test]
    fn two_hosts_behind_one_firewall_are_both_blamed() {
        let broken = [(1, 3), (2, 3), (1, 4), (2, 4), (3, 4)].map(|(a, b)| (NodeId(a), NodeId(b)));
        let found = verdicts(&broken.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]).collect());
        assert_eq!(found, [(NodeId(3), Broken), (NodeId(4), Broken)].into());
    }

    #[test]
    fn what_a_host_without_tasks_remembers_hides_no_other_broken_host() {
        let reports = [(1, 3), (2, 3), (3, 1), (3, 2), (4, 1), (4, 2)].map(|(a, b)| (NodeId(a), NodeId(b)));
        assert_eq!(verdicts(&reports.into()), [(NodeId(3), Broken), (NodeId(4), Suspect)].into());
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
