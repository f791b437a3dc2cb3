//! Collects heartbeats of nodes for the leader, on this host or another.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::NodeId;
use shoal_control::liveness::slowness;
use shoal_rt::clock;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::backlog::Backlog;

/// If no heartbeat has reached a leader for this long, this manager refuses new heartbeats. An agent sends one each
/// second and reconnects within 0.1 s, so it finds another manager before the node timeout of 5 s. An election takes
/// less than this, so it does not drive all agents away from a healthy manager. All these times grow with the cluster.
const STUCK: Duration = Duration::from_secs(3);

/// How often a manager tries the way of a host's heartbeats, and how long that, or a real heartbeat, may take.
const PROBE_EVERY: Duration = Duration::from_millis(500);
const BEHIND: Duration = Duration::from_secs(1);
/// A follower asks for heartbeats more often than this, unless it was paused. It then takes a moment to read its sockets.
const PAUSED: Duration = Duration::from_secs(4);
const READ_SOCKETS: Duration = Duration::from_millis(500);

/// Each node with the other manager that has relayed its heartbeat.
pub(crate) type Nodes = BTreeMap<NodeId, Option<NodeId>>;

/// The nodes whose heartbeats have not reached the leader yet. Clones share the data.
#[derive(Debug, Clone, Default)]
pub struct Heard(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Waiting>,
    told: Notify,
    backlog: Backlog,
}

#[derive(Debug, Default)]
struct Waiting {
    nodes: Nodes,
    /// Since when something has not reached the leader.
    since: Option<Instant>,
    has_reached_a_leader: bool,
    /// The last other manager that has led.
    leader: Option<NodeId>,
    /// The other managers that have reported since the leader last asked.
    relays: BTreeSet<NodeId>,
    /// When the last probe that has arrived began.
    probed: Option<Instant>,
    /// When this manager, or one that reports to it, was last known to be behind.
    behind_at: Option<Instant>,
}

impl Heard {
    /// Records a heartbeat of this node.
    pub fn tell(&self, node: NodeId) {
        self.add([(node, None)]);
    }

    /// It travels to the leader with the heartbeats.
    pub(crate) fn backlog(&self) -> &Backlog {
        &self.0.backlog
    }

    /// Records the report of another manager.
    pub(crate) fn relay(&self, manager: NodeId, nodes: impl Iterator<Item = NodeId>, is_behind: bool) {
        let mut waiting = self.waiting();
        waiting.relays.insert(manager);
        waiting.behind_at = is_behind.then(Instant::now).or(waiting.behind_at);
        drop(waiting);
        self.add(nodes.map(|node| (node, Some(manager))));
    }

    fn add(&self, nodes: impl IntoIterator<Item = (NodeId, Option<NodeId>)>) {
        let mut waiting = self.waiting();
        waiting.nodes.extend(nodes);
        if !waiting.nodes.is_empty() {
            waiting.since.get_or_insert_with(Instant::now);
            drop(waiting);
            self.0.told.notify_one();
        }
    }

    pub(crate) fn take_relays(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.waiting().relays)
    }

    /// Measures whether this manager keeps up. `way` waits in each queue that a connecting host has to pass.
    pub async fn probe<F: Future<Output = ()>>(self, way: impl Fn() -> F) {
        self.waiting().probed = Some(Instant::now());
        loop {
            let began = Instant::now();
            way().await;
            {
                let mut waiting = self.waiting();
                if waiting.probed.replace(began).is_some_and(|before| before.elapsed() > BEHIND) {
                    waiting.behind_at = Some(Instant::now());
                }
            }
            clock::tick(PROBE_EVERY).await;
        }
    }

    /// Whether a host may have failed to reach a manager, now or in the last moment.
    pub(crate) fn is_behind(&self) -> bool {
        let waiting = self.waiting();
        [waiting.probed, waiting.since].into_iter().flatten().any(|at| at.elapsed() > BEHIND)
            || waiting.behind_at.is_some_and(|at| at.elapsed() < BEHIND)
    }

    /// Whether heartbeats have not reached a leader for too long, in a cluster of this size. A manager that was behind
    /// meanwhile is probably slow rather than cut off, and waits twice as long: hosts that move would add to the load.
    pub fn is_stuck(&self, nodes: usize) -> bool {
        let waiting = self.waiting();
        waiting.since.is_some_and(|since| {
            let is_slow = waiting.behind_at.is_some_and(|at| at >= since)
                || waiting.probed.is_some_and(|at| at.elapsed() > BEHIND);
            since.elapsed() >= STUCK * slowness(nodes) * (1 + u32::from(is_slow))
        })
    }

    /// Records that this manager has heard of a new leader, which gives each host a whole timeout.
    pub(crate) fn follow_new_leader(&self, other: Option<NodeId>) {
        let mut waiting = self.waiting();
        waiting.leader = other.or(waiting.leader);
        waiting.since = waiting.since.map(|_| Instant::now());
    }

    pub(crate) fn take_last_leader(&self) -> Option<NodeId> {
        self.waiting().leader.take()
    }

    /// Waits for the next heartbeats.
    pub(crate) async fn next(&self) -> Nodes {
        loop {
            let told = self.0.told.notified();
            let nodes = self.waiting().nodes.clone();
            if !nodes.is_empty() {
                return nodes;
            }
            told.await;
        }
    }

    /// Like [`Self::next`], for a follower, and returns nothing after `limit`. `asked` is the time of its last call. After a
    /// pause of this process, heartbeats in memory and in sockets are old, and the leader would take a host that has died
    /// since for alive. They are dropped, and this manager says that it is behind.
    pub(crate) async fn next_recent(&self, limit: Duration, asked: &mut Instant, nodes: usize) -> Nodes {
        let mut next = timeout(limit, self.next()).await.unwrap_or_default();
        if asked.elapsed() > PAUSED * slowness(nodes) {
            sleep(READ_SOCKETS).await;
            let mut waiting = self.waiting();
            (next, waiting.nodes, waiting.behind_at) = (Nodes::new(), Nodes::new(), Some(Instant::now()));
        }
        *asked = Instant::now();
        next
    }

    /// Records that the leader has received the heartbeats of these nodes.
    pub(crate) fn delivered(&self, nodes: &Nodes) {
        let mut waiting = self.waiting();
        waiting.nodes.retain(|node, _| !nodes.contains_key(node));
        waiting.since = (!waiting.nodes.is_empty()).then(Instant::now);
        waiting.has_reached_a_leader = true;
    }

    /// Records that a report which began `at` has not reached the leader, even one without heartbeats. A manager that is
    /// stuck drops what it has, because the leader would take a host that has died since for alive.
    pub(crate) fn undelivered(&self, at: Instant, nodes: usize) {
        self.waiting().since.get_or_insert(at);
        if self.is_stuck(nodes) {
            self.waiting().nodes.clear();
        }
    }

    /// Records that this manager leads. Returns whether hosts have probably been without a manager until now.
    pub(crate) fn lead(&self, nodes: usize) -> bool {
        let was_cut_off = self.is_stuck(nodes) || !self.waiting().has_reached_a_leader;
        self.delivered(&Nodes::new());
        was_cut_off
    }

    /// Forgets heartbeats that reached no leader. A later leader would mistake them for new ones.
    pub fn clear(&self) {
        *self.waiting() = Waiting::default();
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.waiting.lock()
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
        assert_eq!(heard.next().await, [(one, None)].into());
        // The heartbeat was not delivered, so it is returned again.
        assert_eq!(heard.next().await, [(one, None)].into());
        heard.tell(two);
        heard.delivered(&[(one, None)].into());
        assert_eq!(heard.next().await, [(two, None)].into());
        tokio::time::advance(STUCK).await;
        assert!(heard.is_stuck(2) && !heard.is_stuck(10_000));
        heard.delivered(&[(one, None), (two, None)].into());
        assert!(!heard.is_stuck(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_that_is_cut_off_refuses_its_first_host_and_keeps_no_old_heartbeat() {
        let heard = Heard::default();
        heard.delivered(&Nodes::new());
        heard.undelivered(Instant::now(), 2);
        tokio::time::advance(STUCK).await;
        assert!(heard.is_stuck(2));
        heard.tell(NodeId(1));
        heard.undelivered(Instant::now(), 2);
        assert!(tokio::time::timeout(STUCK, heard.next()).await.is_err());
        assert_eq!([heard.lead(2), heard.is_stuck(2), heard.lead(2)], [true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_manager_keeps_its_hosts_for_longer_and_a_new_leader_starts_the_time_again() {
        let heard = Heard::default();
        heard.tell(NodeId(1));
        heard.waiting().behind_at = Some(Instant::now());
        for is_stuck in [false, true] {
            tokio::time::advance(STUCK).await;
            assert_eq!(heard.is_stuck(2), is_stuck);
        }
        heard.follow_new_leader(None);
        assert!(!heard.is_stuck(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_was_paused_relays_no_old_heartbeat() {
        let (heard, mut asked) = (Heard::default(), Instant::now());
        for (pause, relayed) in [(BEHIND, 1), (PAUSED * 2, 0), (Duration::ZERO, 1)] {
            tokio::time::advance(pause).await;
            heard.tell(NodeId(1));
            let nodes = heard.next_recent(BEHIND, &mut asked, 2).await;
            assert_eq!(nodes.len(), relayed);
            heard.delivered(&nodes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_leader_gets_no_heartbeats_that_were_forgotten() {
        let heard = Heard::default();
        heard.tell(NodeId(1));
        heard.clear();
        assert!(tokio::time::timeout(STUCK, heard.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_is_behind_while_its_probe_waits_and_for_a_moment_after_it() {
        let (heard, queue) = (Heard::default(), tokio::sync::Mutex::new(()));
        let after = async |time| {
            tokio::time::sleep(time).await;
            heard.is_behind()
        };
        let steps = async {
            assert!(!after(BEHIND * 3).await);
            let held = queue.lock().await;
            assert!(after(BEHIND * 3).await);
            drop(held);
            assert!(after(BEHIND / 2).await && !after(BEHIND * 2).await);
            heard.relay(NodeId(2), [].into_iter(), true);
            assert!(heard.is_behind() && !heard.is_stuck(2));
        };
        tokio::select! {
            () = heard.clone().probe(|| async { drop(queue.lock().await) }) => {}
            () = steps => {}
        }
    }
}
