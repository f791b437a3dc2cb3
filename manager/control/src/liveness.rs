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

/// How long a host waits for a manager that does not answer, before it tries the next.
const ATTEMPT: Duration = Duration::from_secs(3);

/// For how long at most a node's timeout is put off because the managers could not have heard it.
pub const DEAF: Duration = Duration::from_secs(60);

/// The factor by which [`PERIOD`] and [`TIMEOUT`] grow in a cluster with this many nodes.
pub fn slowness(nodes: usize) -> u32 {
    let least = if nodes <= SMALL_CLUSTER { 1 } else { 2 };
    u32::try_from(nodes.div_ceil(HEARTBEATS)).unwrap_or(u32::MAX).max(least)
}

/// Times are milliseconds of one steady clock with any origin. Do not use the wall clock, which can jump.
///
/// **Silence counts only while the managers could have heard.** So a node gets a whole timeout after each of these:
///
/// - this leader has first known of it, or has been paused for a whole timeout;
/// - some manager was [behind](Liveness::behind), so that a host may have waited there;
/// - the node could have noticed that the manager which relayed its heartbeats is lost.
///
/// A manager may fall behind again and again. So two timeouts in all also suffice, of the time in which none was.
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
    /// When a manager was last behind.
    behind_at: Timestamp,
    /// For how long in all some manager was behind.
    behind_for: Duration,
    /// The last message of each other manager.
    relays: BTreeMap<NodeId, Timestamp>,
    follows_outage: bool,
    predecessor: Option<NodeId>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    /// The beginning of the node's present timeout.
    at: Timestamp,
    /// The last heartbeat, or the beginning of the node's first timeout.
    silent_since: Timestamp,
    /// The value of [`Liveness::behind_for`] at that time.
    behind_before: Duration,
    heard: bool,
    /// The other manager that has relayed the last heartbeat.
    through: Option<NodeId>,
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
            behind_at: now,
            behind_for: Duration::ZERO,
            relays: BTreeMap::new(),
            follows_outage: false,
            predecessor: None,
        }
    }

    /// Hosts have been without any manager, and try one after the other. So their first timeout begins later, by an attempt
    /// at each manager that a quorum can do without. Call this before [`Liveness::verdicts`].
    pub fn follow_outage(&mut self) {
        self.follows_outage = true;
    }

    /// The last leader may only be cut off, and keeps its hosts until it has noticed that. So the first timeout of all hosts
    /// but its own begins later. Call this before [`Liveness::verdicts`].
    pub fn follow_leader(&mut self, predecessor: NodeId) {
        self.predecessor = Some(predecessor);
    }

    /// The node's agent sent a heartbeat, to this leader or `through` another manager.
    pub fn heard(&mut self, node: NodeId, through: Option<NodeId>, now: Timestamp) {
        self.attend(now);
        self.set(node, Contact { heard: true, through, ..self.unheard(now) });
    }

    /// Another manager has reported, as it does in each [`PERIOD`].
    pub fn relayed(&mut self, manager: NodeId, now: Timestamp) {
        self.relays.insert(manager, now);
    }

    /// Some manager does not keep up with the handshakes and heartbeats of its hosts.
    pub fn behind(&mut self, now: Timestamp) {
        self.behind_for += now.since(self.behind_at.max(self.attentive_at));
        self.behind_at = now;
    }

    /// Nodes whose liveness differs from that in the state, for `Command::SetLiveness`.
    /// Call it at least every half timeout, see [`Liveness::wake_at`].
    pub fn verdicts(&mut self, state: &State, now: Timestamp) -> Vec<(NodeId, node::Liveness)> {
        self.attend(now);
        self.follow(&state.nodes, now);
        if self.deadlines.first().is_some_and(|(at, _)| *at <= now) {
            self.put_off(now);
            self.gather(state, now);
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

    /// Restarts each timeout that has ended, but during which the managers may not have heard the node.
    fn put_off(&mut self, now: Timestamp) {
        // A host leaves a manager within three of its five periods.
        let notice = self.timeout * 3 / 5;
        let due = Vec::from_iter(self.deadlines.range(..=(now, NodeId(u64::MAX))).map(|(_, node)| *node));
        for node in due {
            let Some(contact) = self.contacts.get(&node).copied() else { continue };
            // A manager that is lost says enough about its own host.
            let relay = contact.through.filter(|manager| *manager != node).and_then(|it| self.relays.get(&it));
            let noticed = relay.map(|last| *last + notice).filter(|noticed| *noticed <= now);
            let second_timeout = contact.silent_since + (self.behind_for - contact.behind_before) + self.timeout;
            let at =
                self.behind_at.min(second_timeout).max(noticed.unwrap_or_default()).min(contact.silent_since + DEAF);
            if at > contact.at {
                self.set(node, Contact { at, heard: false, ..contact });
            }
        }
    }

    /// Lets most hosts go down in one entry, because otherwise the tasks of the first would be replaced. Nodes that fall
    /// silent together do so within one heartbeat period, so they can be counted half a timeout before their deadlines.
    fn gather(&mut self, state: &State, now: Timestamp) {
        let is_ready = |node: &Node| node.liveness == node::Liveness::Ready;
        let soon = self.deadlines.range(..=(now + self.timeout / 2, NodeId(u64::MAX))).map(|(_, node)| *node);
        let silent = soon.filter(|id| state.nodes.get(id).is_some_and(is_ready));
        let silent = Vec::from_iter(silent.filter_map(|id| Some((id, *self.contacts.get(&id)?))));
        if silent.len() * 2 > state.nodes.values().filter(|node| is_ready(node)).count() {
            let at = silent.iter().map(|(_, contact)| contact.at).max().unwrap_or(now);
            silent.into_iter().for_each(|(id, contact)| self.set(id, Contact { at, ..contact }));
        }
    }

    /// Follows the nodes that are new, removed or changed in the state.
    fn follow(&mut self, nodes: &Rows<Node>, now: Timestamp) {
        self.use_timeout(self.least * slowness(nodes.len()));
        let before = std::mem::replace(&mut self.nodes, nodes.clone());
        let managers = || nodes.values().filter(|node| node.role == node::Role::Manager).count();
        let spare = if std::mem::take(&mut self.follows_outage) { managers().saturating_sub(1) / 2 } else { 0 };
        let search = ATTEMPT * slowness(nodes.len()) * u32::try_from(spare).unwrap_or_default();
        let (predecessor, handover) = (self.predecessor.take(), self.timeout * 4 / 5);
        for row in before.diff(nodes) {
            match row {
                DiffItem::Remove(id, _) => self.forget(*id),
                DiffItem::Add(id, node) | DiffItem::Update { new: (id, node), .. } => {
                    if !self.contacts.contains_key(id) {
                        let is_new = node.liveness == node::Liveness::Unknown;
                        let extra = match predecessor {
                            _ if is_new => FIRST_CONTACT.saturating_sub(self.timeout),
                            Some(leader) if leader != *id => search.max(handover),
                            Some(_) | None => search,
                        };
                        self.set(*id, self.unheard(now + extra));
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

    fn unheard(&self, at: Timestamp) -> Contact {
        Contact { at, silent_since: at, behind_before: self.behind_for, heard: false, through: None }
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
        self.relays.remove(&node);
    }

    fn attend(&mut self, now: Timestamp) {
        if now.since(self.attentive_at) >= self.timeout {
            let all: Vec<NodeId> = self.contacts.keys().copied().collect();
            all.into_iter().for_each(|node| self.set(node, self.unheard(now)));
        }
        self.attentive_at = self.attentive_at.max(now);
    }
}
