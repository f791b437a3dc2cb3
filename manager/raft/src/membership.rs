//! Changes the members of the group step by step until they are the wanted ones.

use openraft::{
    ChangeMembers,
    async_runtime::{Instant as _, WatchReceiver as _},
    impls::BasicNode,
};
use shoal_common::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use crate::{
    machine::Raft,
    rt::{self, Instant},
    types::Metrics,
};

/// A learner becomes a voter when it lacks at most this many entries, and is not behind: few entries may be large.
const CAUGHT_UP: u64 = 100;

/// A change, and whether it is the last.
type Step = (ChangeMembers<u64, BasicNode>, bool);

/// Returns the next step, once the members that it relies on have answered a message that was sent after this call. A
/// member that answered a moment ago may have lost power since, and the group could not leave the joint configuration
/// without it. `timeout` is how long an answer may take.
pub(crate) async fn next_step(
    raft: &Raft,
    wanted: &BTreeMap<NodeId, SocketAddr>,
    behind: &BTreeSet<NodeId>,
    timeout: Duration,
) -> Option<Step> {
    let (asked, mut metrics) = (Instant::now(), raft.metrics());
    let likely = next_change(&metrics.borrow_watched(), wanted, behind, |at| at.elapsed() < timeout)?;
    raft.trigger().heartbeat().await.ok()?;
    let confirmed = async {
        loop {
            let sure = next_change(&metrics.borrow_and_update(), wanted, behind, |at| at >= asked);
            if sure.as_ref() == Some(&likely) {
                return sure;
            }
            metrics.changed().await.ok()?;
        }
    };
    rt::timeout(timeout, confirmed).await.ok()?
}

/// Whether exactly these members vote, whatever happens to the leader. A membership counts from when it is appended, but
/// until it is committed, the others may still have the joint configuration, and need this leader for an election.
pub(crate) fn is_settled(metrics: &Metrics, wanted: &BTreeMap<NodeId, SocketAddr>) -> bool {
    let membership = &metrics.membership_config;
    *membership == metrics.committed_membership_config
        && membership.get_joint_config().len() == 1
        && membership.voter_ids().eq(wanted.keys().map(|id| id.0))
}

/// Decides the next step from the current membership. A member counts as reachable if `is_recent` accepts its last
/// answer.
fn next_change(
    metrics: &Metrics,
    wanted: &BTreeMap<NodeId, SocketAddr>,
    behind: &BTreeSet<NodeId>,
    is_recent: impl Fn(Instant) -> bool,
) -> Option<Step> {
    let membership = &metrics.membership_config;
    if wanted.is_empty() {
        return None;
    }
    if membership.get_joint_config().len() > 1 {
        // Finish a change whose leader may be gone: adding an empty set of voters exits the joint configuration.
        return Some((ChangeMembers::AddVoterIds(BTreeSet::new()), false));
    }
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    if !voters.contains(&metrics.id) {
        // This leader has just removed itself, and leads until Raft notices. The next leader continues.
        return None;
    }
    let present: BTreeMap<u64, &BasicNode> = membership.nodes().map(|(id, node)| (*id, node)).collect();
    let wanted: BTreeMap<u64, BasicNode> = wanted.iter().map(|(id, addr)| (id.0, BasicNode::new(addr))).collect();

    let new: BTreeMap<u64, BasicNode> =
        wanted.iter().filter(|(id, _)| !present.contains_key(id)).map(|(id, n)| (*id, n.clone())).collect();
    if !new.is_empty() {
        return Some((ChangeMembers::AddNodes(new), false));
    }
    let moved: BTreeMap<u64, BasicNode> =
        wanted.iter().filter(|(id, n)| present.get(id) != Some(n)).map(|(id, n)| (*id, n.clone())).collect();
    if !moved.is_empty() {
        return Some((ChangeMembers::SetNodes(moved), false));
    }
    let last = metrics.last_log_index.unwrap_or(0);
    let caught_up = |id: &u64| {
        let matched = metrics.replication.as_ref().and_then(|r| r.get(id).cloned().flatten());
        matched.is_some_and(|at| at.index + CAUGHT_UP >= last) && !behind.contains(&NodeId(*id))
    };
    let answers = |id: &u64| {
        let heard = metrics.heartbeat.as_ref().and_then(|h| h.get(id).copied().flatten());
        *id == metrics.id || heard.is_some_and(|at| is_recent(*at))
    };
    let joins = |id: &u64| !voters.contains(id) && caught_up(id) && answers(id);
    let ready: BTreeSet<u64> = wanted.keys().copied().filter(joins).collect();
    if !ready.is_empty() {
        let all = voters.len() + ready.len() == wanted.len() && present.len() == wanted.len();
        return Some((ChangeMembers::AddVoterIds(ready), all));
    }
    let gone: BTreeSet<u64> = voters.iter().copied().filter(|id| !wanted.contains_key(id)).collect();
    // Remove voters only while a majority of the remaining ones answers. Without it, the group could not leave the
    // joint configuration. For example, two managers of which one is dead have no quorum.
    let stay = voters.difference(&gone);
    let answering = stay.clone().filter(|id| answers(id)).count();
    if !gone.is_empty() && answering * 2 > stay.count() {
        return Some((ChangeMembers::RemoveVoters(gone), false));
    }
    let idle: BTreeSet<u64> =
        present.keys().copied().filter(|id| !wanted.contains_key(id) && !voters.contains(id)).collect();
    (!idle.is_empty()).then_some((ChangeMembers::RemoveNodes(idle), voters.len() == wanted.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{Membership, StoredMembership};
    use std::sync::Arc;

    #[test]
    fn a_membership_is_settled_once_it_is_uniform_and_committed() {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let stored = |configs: &[&[u64]]| {
            let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
            let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, BasicNode::new(addr))));
            Arc::new(StoredMembership::new(None, Membership::new(configs, nodes).unwrap()))
        };
        let (joint, uniform) = (stored(&[&[1], &[1, 2, 3]]), stored(&[&[1, 2, 3]]));
        let wanted = BTreeMap::from([1, 2, 3].map(|id| (NodeId(id), addr)));
        for (newest, committed, expected) in
            [(&joint, &joint, false), (&uniform, &joint, false), (&uniform, &uniform, true)]
        {
            let mut metrics = Metrics::new_initial(1);
            (metrics.membership_config, metrics.committed_membership_config) = (newest.clone(), committed.clone());
            assert_eq!(is_settled(&metrics, &wanted), expected);
        }
    }
}
