//! Limits how often a worker may call. Most calls of its users add a log entry, which every manager syncs.

use parking_lot::Mutex;
use shoal_common::{NodeId, node::Role};
use shoal_rt::{Buckets, Peer, Rate};
use std::{sync::Arc, time::Duration};

/// A worker gets a burst, for example for a script that runs containers, and then a hundred calls a second. That is
/// several times what one host can start.
const CALLS: Rate = Rate { at_once: 300, period: Duration::from_millis(10) };

#[derive(Debug, Clone)]
pub(super) struct Pace(Arc<Mutex<Buckets<NodeId>>>);

impl Default for Pace {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Buckets::new(CALLS))))
    }
}

impl Pace {
    /// Counts one call of the node, and returns how long that call has to wait.
    pub(super) fn take(&self, node: NodeId) -> Duration {
        self.0.lock().take(node)
    }
}

/// The node whose rate limit applies to this peer. Managers have none, because they forward the calls of others.
pub(super) fn is_paced(peer: &Peer) -> Option<NodeId> {
    peer.identity.filter(|i| i.role == Role::Worker).map(|i| i.node)
}
