//! Tells causes from their effects. Every finding stays in the list, for scripts and alerts; an effect names its cause.

use shoal_common::finding::Code;
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

use crate::{ClusterSnapshot, paths};

/// What a cause and its effect have in common.
#[derive(Clone, Copy)]
enum Scope {
    Cluster,
    Host,
    Object,
}

const OF_SILENCE: &[Code] = &[
    Code::HostDown,
    Code::ManagerMissing,
    Code::TaskUnknown,
    Code::DataUnavailable,
    Code::AddressUnheld,
    Code::SnapshotLate,
    Code::SnapshotFailing,
];
const OF_PATHS: &[Code] = &[Code::PathBroken, Code::PathNarrow, Code::PathDropsTcp, Code::PathLossy];

/// A cause, its scope, and its effects. The first row that fits an effect counts. No chain of rows leads back to its start.
const RULES: &[(Code, Scope, &[Code])] = &[
    (Code::DaemonStopped, Scope::Host, OF_SILENCE),
    (Code::ControlPortBlocked, Scope::Host, OF_SILENCE),
    (Code::ClusterSplit, Scope::Host, OF_SILENCE),
    (Code::HistoryLost, Scope::Host, &[Code::TaskStuck, Code::TaskBlocked]),
    (Code::HostDown, Scope::Host, OF_SILENCE.split_at(1).1),
    (Code::MostHostsSilent, Scope::Cluster, &[Code::HostDown]),
    (Code::LogUnwritable, Scope::Host, &[Code::ManagerMissing, Code::Stalled]),
    (Code::NoQuorum, Scope::Cluster, &[Code::ManagerMissing]),
    (Code::FirewallBlocks, Scope::Host, OF_PATHS),
    (Code::FirewallBlocks, Scope::Host, &[Code::PortDark]),
    (Code::DiskLow, Scope::Host, &[Code::SnapshotFailing, Code::SnapshotLate]),
    (Code::MemoryNearLimit, Scope::Object, &[Code::OutOfMemory]),
    (Code::CrashLoop, Scope::Object, &[Code::UpdatePaused]),
    (Code::TaskGivenUp, Scope::Object, &[Code::UpdatePaused]),
    (Code::TaskStuck, Scope::Object, &[Code::UpdatePaused]),
];

impl Scope {
    fn of(self, finding: &pb::Finding) -> Option<&str> {
        match self {
            Self::Cluster => Some(""),
            Self::Host => Some(finding.host.as_str()).filter(|host| !host.is_empty()),
            Self::Object => Some(finding.object.as_str()).filter(|object| !object.is_empty()),
        }
    }
}

/// Sets `cause` in each finding that is the effect of another.
pub(crate) fn link(it: &ClusterSnapshot, all: &mut [pb::Finding]) {
    let mut causes: BTreeMap<usize, usize> = BTreeMap::new();
    for (code, scope, effects) in RULES {
        let found = all.iter().enumerate().filter(|(_, finding)| finding.is(*code));
        let found: BTreeMap<&str, usize> = found.filter_map(|(at, finding)| Some((scope.of(finding)?, at))).collect();
        for (at, finding) in all.iter().enumerate().filter(|_| !found.is_empty()) {
            if let Some(cause) = scope.of(finding).and_then(|key| found.get(key))
                && effects.iter().any(|code| finding.is(*code))
            {
                causes.entry(at).or_insert(*cause);
            }
        }
    }
    for (effect, cause) in OF_PATHS.iter().flat_map(|code| of_paths(it, all, *code)) {
        causes.entry(effect).or_insert(cause);
    }
    for (effect, cause) in &causes {
        let root = std::iter::successors(Some(*cause), |at| causes.get(at).copied()).take(all.len()).last();
        all[*effect].cause = all[root.unwrap_or(*cause)].id.clone();
    }
}

/// Both ends of a path report its fault. A host that has it towards only one other is an effect of that one, if that is
/// part of more faulty paths. Between equals, the first name is the cause.
fn of_paths(it: &ClusterSnapshot, all: &[pb::Finding], code: Code) -> Vec<(usize, usize)> {
    let found = all.iter().enumerate().filter(|(_, finding)| finding.is(code));
    let found =
        BTreeMap::from_iter(found.filter_map(|(at, finding)| Some((it.state.find_node(&finding.host)?.id, at))));
    let mut peers: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (node, peer) in
        found.keys().flat_map(|node| paths::faulty(it, *node, code.as_str()).into_keys().map(|it| (*node, it)))
    {
        peers.entry(node).or_default().insert(peer);
        peers.entry(peer).or_default().insert(node);
    }
    let cause = |(node, own): (_, &BTreeSet<_>)| {
        let peer = own.first().filter(|_| own.len() == 1)?;
        let (effect, cause) = (*found.get(node)?, *found.get(peer)?);
        let has_firewall = |at: usize| all.iter().any(|it| it.is(Code::FirewallBlocks) && it.host == all[at].host);
        let is_first = || (!has_firewall(cause), cause) < (!has_firewall(effect), effect);
        (peers[peer].len() > 1 || is_first()).then_some((effect, cause))
    };
    peers.iter().filter_map(cause).collect()
}

#[cfg(test)]
mod tests;
