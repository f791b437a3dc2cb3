//! Closes the connections of nodes that have left the cluster or are no longer managers, with all streams on them.

use shoal_common::node::Role;
use shoal_rt::{Connections, PeerIdentity};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{MissedTickBehavior, interval};

use super::{Members, Standing};

/// How long a stream may outlive its node's membership. A removed node gets twice as long, so that it learns of the
/// removal before it loses its connection.
const CHECK: Duration = Duration::from_secs(1);

/// Runs until the daemon ends.
pub async fn close_departed(members: Members, connections: Connections) {
    let mut check = interval(CHECK);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = LastCheck::default();
    loop {
        check.tick().await;
        let peers = connections.peers().into_iter().filter_map(|(id, peer)| Some((id, peer.identity?)));
        let now = peers.map(|(id, identity)| {
            let standing = members.standing(identity.node);
            let manages = standing == Standing::Manager || members.is_member(identity.node);
            (id, identity, NodeStatus { removed: standing == Standing::Removed, manages })
        });
        for (id, identity) in seen.departed(now) {
            tracing::info!(node = %identity.node, role = %identity.role, "closing a connection, because the certificate of its node is out of date");
            connections.close(id);
        }
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct NodeStatus {
    removed: bool,
    manages: bool,
}

/// The membership status of each connected node at the last check.
#[derive(Debug, Default)]
struct LastCheck(BTreeMap<u64, NodeStatus>);

impl LastCheck {
    /// Returns the connections to close. A demoted manager reconnects with its old certificate until it gets a new one.
    /// The new connection never had a manager's rights, so it stays open.
    fn departed(&mut self, now: impl Iterator<Item = (u64, PeerIdentity, NodeStatus)>) -> Vec<(u64, PeerIdentity)> {
        let mut seen = BTreeMap::new();
        let mut departed = Vec::new();
        for (id, identity, now) in now {
            let before = self.0.get(&id).copied().unwrap_or_default();
            let demoted = identity.role == Role::Manager && before.manages && !now.manages && !now.removed;
            if demoted || (before.removed && now.removed) {
                departed.push((id, identity));
            } else {
                seen.insert(id, now);
            }
        }
        self.0 = seen;
        departed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::NodeId;

    #[test]
    fn connections_end_with_the_membership_that_opened_them() {
        let mut seen = LastCheck::default();
        let mut look = |connections: &[(u64, u64, Role, bool, bool)]| {
            let now = connections.iter().map(|&(id, node, role, removed, manages)| {
                (id, PeerIdentity { node: NodeId(node), role }, NodeStatus { removed, manages })
            });
            seen.departed(now).into_iter().map(|(id, _)| id).collect::<Vec<_>>()
        };
        let (worker, manager) = (Role::Worker, Role::Manager);
        assert_eq!(look(&[(1, 1, manager, false, true), (2, 2, worker, false, false)]), [0; 0]);
        // Node 1 is demoted: its open connection is closed, once.
        assert_eq!(look(&[(1, 1, manager, false, false), (2, 2, worker, false, false)]), [1]);
        assert_eq!(look(&[(3, 1, manager, false, false), (2, 2, worker, false, false)]), [0; 0]);
        // Removed nodes learn of the removal first. Then all their connections are closed.
        assert_eq!(look(&[(3, 1, manager, true, false), (2, 2, worker, true, false)]), [0; 0]);
        assert_eq!(look(&[(3, 1, manager, true, false), (2, 2, worker, true, false)]), [3, 2]);
    }
}
