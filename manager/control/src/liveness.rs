//! Which nodes send heartbeats. The leader's own clock decides, so every new leader starts from zero.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use imbl::ordmap::DiffItem;
use shoal_common::{NodeId, Timestamp, node};
use shoal_state::{Node, State, rows::Rows};

/// A node that is silent for this long is down. Agents send five heartbeats within it. Both times grow with the cluster:
/// see [`slowness`].
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// In a small cluster, each node sends one heartbeat in this period.
pub const PERIOD: Duration = Duration::from_secs(1);
/// The most heartbeats that the managers get in a [`PERIOD`]. More would dominate the work of idle managers, and would
/// end the sessions of a busy cluster.
const HEARTBEATS: usize = 2_000;
/// The most nodes of a small cluster. Its hosts reconnect at once when their manager fails, and the other managers must
/// accept them all within [`TIMEOUT`]. With a longer period, hosts spread their reconnects (`shoal_rt::Tempo`).
const SMALL_CLUSTER: usize = 1_000;

/// How long a node that no leader has heard yet may take for its first heartbeat. Such a node has just joined, or its
/// cluster has lost all managers but one. In the second case the node tries the lost managers first, each for up to 3
/// s.
pub const FIRST_CONTACT: Duration = Duration::from_secs(30);

/// Up to this many nodes that fall silent at once always count as down, however small the cluster is.
const FEW: usize = 5;
/// If more than [`FEW`] nodes, and more than 1/`SHARE` of the ready nodes, fall silent at once, an overloaded leader or
/// network is the likelier cause. These nodes get a second timeout, once.
const SHARE: usize = 5;

/// How long a leader that hears no heartbeat from its own host assumes that it is overloaded. Meanwhile it marks no
/// node as down, because replacing tasks would add load. After this long, a fault of that host's agent is more likely.
pub const DEAF: Duration = Duration::from_secs(60);

/// The factor by which [`PERIOD`] and [`TIMEOUT`] grow in a cluster with this many nodes.
pub fn slowness(nodes: usize) -> u32 {
    let least = if nodes <= SMALL_CLUSTER { 1 } else { 2 };
    u32::try_from(nodes.div_ceil(HEARTBEATS)).unwrap_or(u32::MAX).max(least)
}

/// Times are milliseconds of one steady clock with any origin. Do not use the wall clock, which can jump.
///
/// Every node gets a whole timeout from the moment when this leader first knows of it, so that a new leader marks no
/// node as down before it could hear from it. The same happens after a pause (a stopped process, a starved machine): a
/// leader that did not listen for a whole timeout cannot know that others were silent. If a large part of the cluster
/// falls silent at once, it gets a second timeout.
///
/// A heartbeat or a new state only costs work for the nodes that it concerns.
#[derive(Debug, Clone)]
pub struct Liveness {
    contacts: BTreeMap<NodeId, Contact>,
    /// When each node will have been silent for too long.
    deadlines: BTreeSet<(Timestamp, NodeId)>,
    /// Nodes whose liveness may differ from that in the state.
    open: BTreeSet<NodeId>,
    /// The nodes in the last state.
    nodes: Rows<Node>,
    /// The timeout in a small cluster.
    least: Duration,
    timeout: Duration,
    /// The time of the last call.
    attentive_at: Timestamp,
    /// The leader's own node, and its last heartbeat.
    own: Option<(NodeId, Timestamp)>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    /// The last heartbeat, or the beginning of the node's first timeout.
    at: Timestamp,
    heard: bool,
    /// Whether the node fell silent together with too many others, and has got its second timeout.
    doubted: bool,
}

impl Liveness {
    /// Starts tracking for a leadership that began at `now`. `timeout` applies to a small cluster.
    pub fn new(now: Timestamp, timeout: Duration) -> Self {
        Self {
            contacts: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            open: BTreeSet::new(),
            nodes: Rows::default(),
            least: timeout,
            timeout,
            attentive_at: now,
            own: None,
        }
    }

    /// Sets the leader's own node. See [`DEAF`].
    #[must_use]
    pub fn on(self, node: NodeId) -> Self {
        Self { own: Some((node, self.attentive_at)), ..self }
    }

    /// The node's agent sent a heartbeat.
    pub fn heard(&mut self, node: NodeId, now: Timestamp) {
        self.attend(now);
        if self.own.is_some_and(|(own, _)| own == node) {
            self.own = Some((node, now));
        }
        self.set(node, Contact { at: now, heard: true, doubted: false });
    }

    /// Nodes whose liveness differs from that in the state, for `Command::SetLiveness`.
    /// Call it at least every half timeout, see [`Liveness::wake_at`].
    pub fn verdicts(&mut self, state: &State, now: Timestamp) -> Vec<(NodeId, node::Liveness)> {
        self.attend(now);
        self.follow(&state.nodes, now);
        if self.deadlines.first().is_some_and(|(at, _)| *at <= now) {
            self.doubt(state, now);
        }
        while let Some(&(at, node)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(at, node));
            self.open.insert(node);
        }
        let mut verdicts = Vec::new();
        for id in std::mem::take(&mut self.open) {
            let (Some(known), Some(contact)) = (state.nodes.get(&id), self.contacts.get(&id)) else { continue };
            if known.left {
                continue;
            }
            let verdict = match (now.since(contact.at) >= self.timeout, contact.heard) {
                (true, _) => node::Liveness::Down,
                (false, true) => node::Liveness::Ready,
                (false, false) => known.liveness,
            };
            if verdict != known.liveness {
                // The node is checked again until the state has this verdict.
                self.open.insert(id);
                verdicts.push((id, verdict));
            }
        }
        verdicts
    }

    /// When to call [`Liveness::verdicts`] again: at the next deadline, and at most half a timeout from now, because
    /// the calls also show that this process was not paused.
    pub fn wake_at(&self, now: Timestamp) -> Timestamp {
        let half = now + self.timeout / 2;
        let next = self.deadlines.range((now + Duration::from_millis(1), NodeId(0))..).next();
        next.map_or(half, |(at, _)| (*at).min(half))
    }

    /// Extends the timeouts if many nodes are silent at once, or if the leader does not hear its own host. Nodes that fall silent
    /// together do so within one heartbeat period, so they can be counted half a timeout before their deadlines.
    fn doubt(&mut self, state: &State, now: Timestamp) {
        let is_ready = |node: &Node| node.liveness == node::Liveness::Ready;
        // The lower bound is longer than an agent needs to find another manager.
        let is_deaf = self.own.is_some_and(|(_, at)| (self.timeout * 3 / 4..DEAF).contains(&now.since(at)));
        let soon = (now + self.timeout / 2, NodeId(u64::MAX));
        let silent = self.deadlines.range(..=soon).map(|(_, node)| *node);
        let silent: Vec<NodeId> = silent
            .filter(|id| state.nodes.get(id).is_some_and(is_ready))
            .filter(|id| is_deaf || self.contacts.get(id).is_some_and(|contact| !contact.doubted))
            .collect();
        let ready = || state.nodes.values().filter(|node| is_ready(node)).count();
        if is_deaf || (silent.len() > FEW && silent.len() * SHARE > ready()) {
            silent.into_iter().for_each(|id| self.set(id, Contact { at: now, heard: false, doubted: true }));
        } else if silent.len() * 2 > ready() {
            // Most hosts go down in one entry. Otherwise the tasks of the first would be replaced.
            let contacts: Vec<_> = silent.iter().filter_map(|id| Some((*id, *self.contacts.get(id)?))).collect();
            let at = contacts.iter().map(|(_, contact)| contact.at).max().unwrap_or(now);
            contacts.into_iter().for_each(|(id, contact)| self.set(id, Contact { at, ..contact }));
        }
    }

    /// Follows the nodes that are new, removed or changed in the state.
    fn follow(&mut self, nodes: &Rows<Node>, now: Timestamp) {
        self.use_timeout(self.least * slowness(nodes.len()));
        let before = std::mem::replace(&mut self.nodes, nodes.clone());
        for row in before.diff(nodes) {
            match row {
                DiffItem::Remove(id, _) => self.forget(*id),
                DiffItem::Add(id, node) | DiffItem::Update { new: (id, node), .. } => {
                    if !self.contacts.contains_key(id) {
                        let is_new = node.liveness == node::Liveness::Unknown;
                        let extra = if is_new { FIRST_CONTACT.saturating_sub(self.timeout) } else { Duration::ZERO };
                        self.set(*id, Contact { at: now + extra, heard: false, doubted: false });
                    }
                    self.open.insert(*id);
                }
            }
        }
        // Heartbeats may come from a node that is not in the state yet, and may never be.
        let strangers: Vec<NodeId> = self.open.iter().filter(|id| !nodes.contains_key(*id)).copied().collect();
        strangers.into_iter().for_each(|id| self.forget(id));
    }

    fn use_timeout(&mut self, timeout: Duration) {
        if std::mem::replace(&mut self.timeout, timeout) != timeout {
            self.deadlines = self.contacts.iter().map(|(node, contact)| (contact.at + timeout, *node)).collect();
        }
    }

    fn set(&mut self, node: NodeId, contact: Contact) {
        if let Some(before) = self.contacts.insert(node, contact) {
            self.deadlines.remove(&(before.at + self.timeout, node));
        }
        self.deadlines.insert((contact.at + self.timeout, node));
        self.open.insert(node);
    }

    fn forget(&mut self, node: NodeId) {
        if let Some(contact) = self.contacts.remove(&node) {
            self.deadlines.remove(&(contact.at + self.timeout, node));
        }
        self.open.remove(&node);
    }

    fn attend(&mut self, now: Timestamp) {
        if now.since(self.attentive_at) >= self.timeout {
            let all: Vec<NodeId> = self.contacts.keys().copied().collect();
            all.into_iter().for_each(|node| self.set(node, Contact { at: now, heard: false, doubted: false }));
        }
        self.attentive_at = self.attentive_at.max(now);
    }
}
