//! What all streams of a manager share: the current state, recent states, and encoded changes.

use parking_lot::Mutex;
use prost::bytes::Bytes;
use shoal_common::{Generation, LogIndex, NodeId, assignment::Endpoints};
use shoal_proto::{convert::digest, pb};
use shoal_state::{State, View, view};
use std::{
    collections::{BTreeSet, VecDeque},
    mem::take,
    sync::Arc,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::{Duration, Instant, sleep, timeout},
};

use super::{
    encoded::{Encoded, Rows},
    ingress::{IngressChanges, WholeIngress, loses_backends},
    pace::{MAX_PAUSE, Pace},
    streams::Streams,
};

/// How many recent states are kept for hosts that reconnect. The states share their unchanged parts.
const KEPT: usize = 64;
/// They are dropped after this time without a change, so that what a burst has removed does not stay in memory.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The assignment that a host says it has, from an earlier stream of any manager.
#[derive(Debug, Clone, Copy)]
pub(super) struct AssignmentVersion {
    pub(super) generation: LogIndex,
    pub(super) digest: u64,
}

#[derive(Debug)]
pub(super) struct Feed {
    /// The manager's states. The channel also identifies the manager, because a process may become a manager several
    /// times.
    source: watch::Receiver<Arc<State>>,
    shown: watch::Sender<Arc<State>>,
    /// The newest state that a caller has waited for. It cuts a long pause short.
    awaited: watch::Sender<LogIndex>,
    /// The recent states that were passed to streams, oldest first.
    kept: Mutex<VecDeque<Arc<State>>>,
    encoded: Encoded,
    ingress: IngressChanges,
    whole_ingress: WholeIngress,
    /// Limits how many streams compute a message at once, to one less than there are cores. Raft, heartbeats and
    /// handshakes must not wait for a thousand streams.
    turns: Semaphore,
    pub(super) pace: Pace,
}

impl Feed {
    pub(super) fn new(source: watch::Receiver<Arc<State>>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let first = source.borrow().clone();
        Self {
            source,
            kept: Mutex::new([first.clone()].into()),
            shown: watch::Sender::new(first),
            awaited: watch::Sender::new(LogIndex(0)),
            encoded: Encoded::default(),
            ingress: IngressChanges::default(),
            whole_ingress: WholeIngress::default(),
            turns: Semaphore::new(cores.saturating_sub(1).max(1)),
            pace: Pace::new(cores),
        }
    }

    pub(super) fn is_of(&self, source: &watch::Receiver<Arc<State>>) -> bool {
        self.source.same_channel(source)
    }

    /// Passes each new state to the streams that it concerns, until the manager ends.
    pub(super) async fn run(self: Arc<Self>, streams: Arc<Streams>) {
        let mut source = self.source.clone();
        let mut ready = Instant::now();
        let first = self.shown.borrow().applied;
        streams.expect(Some(&BTreeSet::new()), first);
        while self.changed(&mut source).await {
            let state = source.borrow_and_update().clone();
            self.keep(Arc::clone(&state));
            let touched = state.touched_since(&self.shown.borrow());
            // Mark the streams before publishing the state, so that a reader of the state also sees which streams lag behind it.
            streams.expect(touched.as_ref(), state.applied);
            self.shown.send_replace(state);
            let messages = streams.wake(touched.as_ref());
            if Pace::pauses(messages, ready.elapsed()) {
                let (shown, mut awaited) = (self.shown.borrow().applied, self.awaited.subscribe());
                let is_needed = async {
                    sleep(MAX_PAUSE).await;
                    awaited.wait_for(|awaited| *awaited > shown).await.map(drop)
                };
                tokio::select! {
                    () = self.pace.pause(messages, || streams.lagging(touched.as_ref())) => {}
                    _ = is_needed => {}
                }
            }
            ready = Instant::now();
        }
    }

    /// Waits for the next state. Returns false if the manager has ended.
    async fn changed(&self, source: &mut watch::Receiver<Arc<State>>) -> bool {
        if let Ok(changed) = timeout(KEPT_FOR, source.changed()).await {
            return changed.is_ok();
        }
        *self.kept.lock() = [self.shown.borrow().clone()].into();
        source.changed().await.is_ok()
    }

    fn keep(&self, state: Arc<State>) {
        let mut kept = self.kept.lock();
        kept.push_back(state);
        if kept.len() > KEPT {
            kept.pop_front();
        }
    }

    /// Waits for a permit to build a message, and returns it with the newest state, which is no older than `at_least`.
    /// On a busy manager the wait takes seconds, and one message then carries all changes of that time.
    pub(super) async fn turn(&self, at_least: LogIndex) -> Option<(Arc<State>, SemaphorePermit<'_>)> {
        self.state(at_least).await?;
        let turn = self.turns.acquire().await.ok()?;
        Some((self.shown.borrow().clone(), turn))
    }

    /// Like [`Self::state`], for a caller that cannot wait for the end of a long pause.
    pub(super) async fn state_soon(&self, at_least: LogIndex) -> Option<Arc<State>> {
        self.awaited.send_modify(|awaited| *awaited = at_least.max(*awaited));
        self.state(at_least).await
    }

    /// Waits until streams have a state that is at least this new.
    pub(super) async fn state(&self, at_least: LogIndex) -> Option<Arc<State>> {
        let mut shown = self.shown.subscribe();
        shown.wait_for(|state| state.applied >= at_least).await.ok().map(|state| state.clone())
    }

    /// The assignment that the host has, if this manager can compute the same one.
    pub(super) fn recall(&self, node: NodeId, held: AssignmentVersion) -> Option<View> {
        let state = {
            let kept = self.kept.lock();
            kept.iter().find(|state| state.applied >= held.generation).cloned()?
        };
        let view = view(&state, node)?;
        let is_unchanged = state.changed_at(node, view.networks()) <= held.generation;
        let then = view.at(Generation::from(held.generation));
        (is_unchanged && digest(&self.whole(&then)) == held.digest).then_some(then)
    }

    pub(super) fn whole(&self, view: &View) -> pb::Assignment {
        let none = Endpoints::default();
        let endpoints = view.endpoints().iter().map(|(network, rows)| self.encoded.between(*network, &none, rows));
        let mut rest = view.rest().clone();
        let ingress = take(&mut rest.ingress).into_iter().map(|row| self.whole_ingress.row(row)).collect();
        let entries = self.whole_ingress.nodes(&take(&mut rest.ingress_nodes));
        pb::Assignment { generation: view.generation().0, endpoints: some(endpoints), ingress, entries, ..rest.into() }
    }

    pub(super) fn change(&self, before: &View, now: &View) -> Change {
        let (mut rest, had) = (now.rest_changed(before), before.rest());
        let networks = now.networks_changed(before);
        let rows = networks.iter().map(|(network, old, new)| self.encoded.between(*network, old, new));
        let rows: Vec<Rows> = rows.collect();
        let mut departs = rows.iter().any(|rows| rows.departs)
            || rest.ingress.remove.iter().filter_map(|id| had.ingress.get(id)).any(|old| loses_backends(old, None));
        let endpoints = some(rows.into_iter());
        let is_news = !endpoints.is_empty() || !rest.changes_nothing(had);
        let mut ingress_patches = Vec::new();
        rest.ingress.upsert.retain(|service, new| {
            let Some(old) = had.ingress.get(service) else { return true };
            let changed = self.ingress.between(*service, old, new, &had.ingress_nodes);
            departs |= changed.departs;
            changed.patch.map(|patch| ingress_patches.push(patch)).is_none()
        });
        let keeps_node = rest.node.take_if(|node| had.node.as_ref() == Some(node)).is_some();
        let ingress = take(&mut rest.ingress.upsert).into_iter().map(|row| self.whole_ingress.row(row)).collect();
        let first_nodes = had.ingress_nodes.is_empty().then(|| {
            rest.ingress_nodes.upsert.clear();
            self.whole_ingress.nodes(&now.rest().ingress_nodes)
        });
        let mut delta = pb::AssignmentDelta { endpoints, ingress, ingress_patches, keeps_node, ..rest.into() };
        delta.entries = first_nodes.unwrap_or(delta.entries);
        Change { delta, is_news, departs }
    }
}

/// The difference between two assignments.
pub(super) struct Change {
    pub(super) delta: pb::AssignmentDelta,
    /// Whether more than the generation has changed.
    pub(super) is_news: bool,
    /// Whether the host has to stop sending to some destination.
    pub(super) departs: bool,
}

fn some(rows: impl Iterator<Item = Rows>) -> Vec<Bytes> {
    rows.map(|rows| rows.bytes).filter(|bytes| !bytes.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_idle_manager_keeps_only_its_newest_state() {
        let (states, source) = watch::channel(Arc::new(State::default()));
        let first = Arc::downgrade(&states.borrow());
        let steps = async {
            states.send_replace(Arc::default());
            sleep(KEPT_FOR / 2).await;
            assert!(first.upgrade().is_some());
            sleep(KEPT_FOR).await;
            assert!(first.upgrade().is_none());
        };
        tokio::select! {
            () = Arc::new(Feed::new(source)).run(Arc::default()) => panic!("it ended"),
            () = steps => {}
        }
    }
}
