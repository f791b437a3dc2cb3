//! Collects heartbeats of nodes for the leader, on this host or another.

use shoal_common::NodeId;
use shoal_control::liveness::slowness;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

/// If no heartbeat has reached a leader for this long, this manager refuses new heartbeats. An agent sends one each
/// second and reconnects within 0.1 s, so it finds another manager before the node timeout of 5 s. An election takes
/// less than this, so it does not drive all agents away from a healthy manager. All these times grow with the cluster.
const STUCK: Duration = Duration::from_secs(3);

/// The nodes whose heartbeats have not reached the leader yet. Clones share the data.
#[derive(Debug, Clone, Default)]
pub struct Heard(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Waiting>,
    told: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    nodes: BTreeSet<NodeId>,
    since: Option<Instant>,
}

impl Heard {
    /// Records a heartbeat of this node.
    pub fn tell(&self, node: NodeId) {
        let mut waiting = self.waiting();
        waiting.nodes.insert(node);
        waiting.since.get_or_insert_with(Instant::now);
        drop(waiting);
        self.0.told.notify_one();
    }

    /// Whether heartbeats have not reached a leader for too long, in a cluster of this size.
    pub fn is_stuck(&self, nodes: usize) -> bool {
        self.waiting().since.is_some_and(|since| since.elapsed() >= STUCK * slowness(nodes))
    }

    /// Waits for the next heartbeats.
    pub async fn next(&self) -> BTreeSet<NodeId> {
        loop {
            let told = self.0.told.notified();
            let nodes = self.waiting().nodes.clone();
            if !nodes.is_empty() {
                return nodes;
            }
            told.await;
        }
    }

    /// Records that the leader has received the heartbeats of these nodes.
    pub fn delivered(&self, nodes: &BTreeSet<NodeId>) {
        let mut waiting = self.waiting();
        waiting.nodes.retain(|n| !nodes.contains(n));
        waiting.since = (!waiting.nodes.is_empty()).then(Instant::now);
    }

    /// Forgets heartbeats that reached no leader. A later leader would mistake them for new ones.
    pub fn clear(&self) {
        *self.waiting() = Waiting::default();
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeats_stay_queued_until_delivered_and_are_refused_when_stuck() {
        let heard = Heard::default();
        let (one, two) = (NodeId(1), NodeId(2));
        heard.tell(one);
        heard.tell(one);
        assert!(!heard.is_stuck(2));
        assert_eq!(heard.next().await, [one].into());
        // The heartbeat was not delivered, so it is returned again.
        assert_eq!(heard.next().await, [one].into());
        heard.tell(two);
        heard.delivered(&[one].into());
        assert_eq!(heard.next().await, [two].into());
        tokio::time::advance(STUCK).await;
        assert!(heard.is_stuck(2) && !heard.is_stuck(10_000));
        heard.delivered(&[one, two].into());
        assert!(!heard.is_stuck(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_leader_gets_no_heartbeats_that_were_forgotten() {
        let heard = Heard::default();
        heard.tell(NodeId(1));
        heard.clear();
        assert!(tokio::time::timeout(STUCK, heard.next()).await.is_err());
    }
}
