//! One stream of assignments for each node, which is woken when a new state concerns the node.

use parking_lot::Mutex;
use shoal_common::{LogIndex, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tonic::Status;

/// The current stream of each node.
type Newest = Arc<Mutex<BTreeMap<NodeId, Open>>>;

/// A stream younger than this is not ended for balancing. So a host that reaches no other manager can reconnect and
/// stay for a while.
const SETTLED: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Open {
    number: u64,
    since: Instant,
    end: watch::Sender<Option<End>>,
    wake: Arc<Notify>,
    is_unread: Arc<AtomicBool>,
    progress: Progress,
}

/// How far a host has followed the states of its manager.
#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The newest state that may concern the host.
    due: LogIndex,
    /// The last state before those that are due.
    before_due: LogIndex,
    /// The newest state that the stream has dealt with.
    dealt_with: LogIndex,
    /// The newest message that the host has to acknowledge.
    sent: LogIndex,
    acknowledged: LogIndex,
    /// The newest message of any kind.
    last_message: LogIndex,
}

impl Progress {
    /// A new stream sends at least one message.
    const BEGINNING: Progress = Progress {
        due: LogIndex(1),
        before_due: LogIndex(0),
        dealt_with: LogIndex(0),
        sent: LogIndex(0),
        acknowledged: LogIndex(0),
        last_message: LogIndex(0),
    };

    fn lags(&self) -> bool {
        self.dealt_with < self.due
    }

    /// `state` concerns the host, and `before` is the one that the streams got before it.
    fn expect(&mut self, before: LogIndex, state: LogIndex) {
        if !self.lags() {
            self.before_due = before;
        }
        self.due = state;
    }
}

/// The streams that were lagging at one moment, each with the step that it still has to take.
#[derive(Debug, Default)]
pub(super) struct Behind(BTreeMap<NodeId, Step>);

#[derive(Debug, Clone, Copy)]
enum Step {
    DealWith(LogIndex),
    Acknowledge(LogIndex),
}

/// Why a stream ends before its host disconnects.
#[derive(Debug, Clone, Copy)]
enum End {
    /// A host with this identity has opened another stream from this address.
    Replaced(SocketAddr),
    PassedOn,
}

#[derive(Debug, Default)]
pub(super) struct Streams {
    newest: Newest,
    last: Mutex<u64>,
    /// The newest state that the streams have got. It is locked after `newest`.
    expected: Mutex<LogIndex>,
}

/// An open stream. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) node: NodeId,
    /// Notified when a new state may concern the node.
    pub(super) wake: Arc<Notify>,
    /// Set while the stream waits for its host to read earlier messages.
    pub(super) is_unread: Arc<AtomicBool>,
    number: u64,
    from: SocketAddr,
    end: watch::Receiver<Option<End>>,
    newest: Newest,
}

impl Streams {
    /// The newest stream replaces the older one: a host that lost its connection opens another before the managers
    /// notice.
    pub(super) fn open(&self, node: NodeId, from: SocketAddr) -> Stream {
        let number = {
            let mut last = self.last.lock();
            *last += 1;
            *last
        };
        let (tx, end) = watch::channel(None);
        let (wake, is_unread) = (Arc::<Notify>::default(), Arc::<AtomicBool>::default());
        let open = Open {
            number,
            since: Instant::now(),
            end: tx,
            wake: Arc::clone(&wake),
            is_unread: Arc::clone(&is_unread),
            progress: Progress::BEGINNING,
        };
        if let Some(before) = self.newest.lock().insert(node, open) {
            before.end.send_replace(Some(End::Replaced(from)));
        }
        Stream { node, wake, is_unread, number, from, end, newest: Arc::clone(&self.newest) }
    }

    pub(super) fn len(&self) -> usize {
        self.newest.lock().len()
    }

    /// Ends this many streams. Their hosts then choose another manager.
    pub(super) fn pass_on(&self, count: usize) {
        let streams = self.newest.lock();
        let settled =
            streams.values().filter(|stream| stream.since.elapsed() >= SETTLED && stream.end.borrow().is_none());
        for stream in settled.take(count) {
            stream.end.send_replace(Some(End::PassedOn));
        }
    }

    /// Records that this state concerns the streams of these nodes, or all streams for `None`.
    pub(super) fn expect(&self, nodes: Option<&BTreeSet<NodeId>>, state: LogIndex) {
        let mut streams = self.newest.lock();
        let before = std::mem::replace(&mut *self.expected.lock(), state);
        match nodes {
            None => streams.values_mut().for_each(|stream| stream.progress.expect(before, state)),
            Some(nodes) => nodes.iter().for_each(|node| {
                if let Some(stream) = streams.get_mut(node) {
                    stream.progress.expect(before, state);
                }
            }),
        }
    }

    /// Wakes the streams of these nodes (`None`: all streams). Returns the number of streams that it woke.
    pub(super) fn wake(&self, nodes: Option<&BTreeSet<NodeId>>) -> usize {
        let streams = self.newest.lock();
        let concerned: Vec<&Open> = match nodes {
            None => streams.values().collect(),
            Some(nodes) => nodes.iter().filter_map(|node| streams.get(node)).collect(),
        };
        concerned.iter().for_each(|stream| stream.wake.notify_one());
        concerned.len()
    }

    /// How many streams of these nodes (`None`: of all) have not yet dealt with a state that concerns them.
    pub(super) fn lagging(&self, nodes: Option<&BTreeSet<NodeId>>) -> usize {
        let streams = self.newest.lock();
        let lags = |stream: &&Open| stream.progress.lags();
        match nodes {
            None => streams.values().filter(lags).count(),
            Some(nodes) => nodes.iter().filter_map(|node| streams.get(node)).filter(lags).count(),
        }
    }

    /// The entry up to which all changes have been sent, or `None` without streams. What a host does not read is its own delay.
    pub(super) fn sent(&self) -> Option<LogIndex> {
        let streams = self.newest.lock();
        let expected = *self.expected.lock();
        let of = |stream: &Open| match stream.progress.lags() && !stream.is_unread.load(Ordering::Relaxed) {
            true => stream.progress.before_due.max(stream.progress.dealt_with),
            false => expected,
        };
        streams.values().map(of).min()
    }

    /// Records that the host has applied its assignment of this generation. Returns that of the last message to it,
    /// or `None` if it has no stream.
    pub(super) fn applied(&self, node: NodeId, generation: LogIndex) -> Option<LogIndex> {
        let mut streams = self.newest.lock();
        let stream = streams.get_mut(&node)?;
        stream.progress.acknowledged = generation;
        Some(stream.progress.last_message)
    }

    /// Returns the hosts that have not caught up with the current state.
    pub(super) fn behind(&self) -> Behind {
        let streams = self.newest.lock();
        Behind(streams.iter().map(|(node, stream)| (*node, Step::DealWith(stream.progress.due))).collect())
    }

    /// Whether all these hosts have caught up by now. Later states and disconnected hosts are ignored.
    pub(super) fn have_caught_up(&self, behind: &mut Behind) -> bool {
        let streams = self.newest.lock();
        behind.0.retain(|node, step| {
            let Some(Progress { dealt_with, sent, acknowledged, .. }) = streams.get(node).map(|s| s.progress) else {
                return false;
            };
            if matches!(step, Step::DealWith(state) if dealt_with >= *state) {
                *step = Step::Acknowledge(sent);
            }
            match step {
                Step::DealWith(_) => true,
                Step::Acknowledge(message) => acknowledged < *message,
            }
        });
        behind.0.is_empty()
    }
}

impl Stream {
    /// Records that the stream has sent what this state changes for the host, if anything. With `acknowledge`, the host
    /// has to confirm that it has applied the change.
    pub(super) fn dealt_with(&self, state: LogIndex, acknowledge: bool) {
        if let Some(stream) = self.newest.lock().get_mut(&self.node).filter(|stream| stream.number == self.number) {
            stream.progress.dealt_with = state;
            if acknowledge {
                stream.progress.sent = state;
            }
        }
    }

    /// Like [`Self::dealt_with`], for a state that has caused a message.
    pub(super) fn sent(&self, state: LogIndex, acknowledge: bool) {
        self.dealt_with(state, acknowledge);
        if let Some(stream) = self.newest.lock().get_mut(&self.node).filter(|stream| stream.number == self.number) {
            stream.progress.last_message = state;
        }
    }

    /// Resolves when this stream has to end, with the message for the agent. Two hosts with the same identity, such as
    /// copies of a virtual machine, take the stream from each other, so the message names both.
    pub(super) async fn ended(&mut self) -> Status {
        let end = self.end.wait_for(Option::is_some).await.ok().and_then(|end| *end);
        let (node, from) = (self.node, self.from);
        let by = match end {
            Some(End::Replaced(by)) => by,
            Some(End::PassedOn) | None => return shoal_rt::passed_on::status(),
        };
        if by.ip() != from.ip() {
            tracing::warn!(%node, %from, %by, "a node connects from another address while it is connected: was its host copied?");
        }
        Status::aborted(format!(
            "{node} has connected from {by}, which replaces the connection from {from}: if these are two hosts, one \
             is a copy of the other and must leave with 'shoal leave --force'"
        ))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut newest = self.newest.lock();
        if newest.get(&self.node).is_some_and(|newest| newest.number == self.number) {
            newest.remove(&self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn the_newest_stream_of_a_node_is_the_only_one() {
        let streams = Streams::default();
        let at = |last: u8| SocketAddr::from(([192, 0, 2, last], 1));
        let mut first = streams.open(NodeId(1), at(1));
        let mut other = streams.open(NodeId(2), at(2));
        assert!(first.ended().now_or_never().is_none());
        let second = streams.open(NodeId(1), at(3));
        let status = first.ended().await;
        assert!(status.message().contains("192.0.2.1:1") && status.message().contains("192.0.2.3:1"), "{status}");
        assert!(other.ended().now_or_never().is_none());
        // Dropping the old stream does not remove the newer one.
        drop(first);
        assert_eq!(streams.newest.lock().len(), 2);
        drop((second, other));
        assert!(streams.newest.lock().is_empty());
    }

    #[tokio::test]
    async fn a_state_wakes_the_streams_of_the_nodes_that_it_concerns() {
        let streams = Streams::default();
        let open = |node| streams.open(NodeId(node), SocketAddr::from(([192, 0, 2, 1], 1)));
        let (one, two) = (open(1), open(2));
        assert_eq!(streams.wake(Some(&[NodeId(2), NodeId(3)].into())), 1);
        assert!(one.wake.notified().now_or_never().is_none());
        assert!(two.wake.notified().now_or_never().is_some());
        assert_eq!(streams.wake(None), 2);
        assert!(one.wake.notified().now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_departure_is_over_when_every_host_that_it_concerns_has_applied_it() {
        let streams = Streams::default();
        let open = |node| streams.open(NodeId(node), SocketAddr::from(([192, 0, 2, 1], 1)));
        let (one, two, three) = (open(1), open(2), open(3));
        for stream in [&one, &two, &three] {
            stream.dealt_with(LogIndex(5), true);
            streams.applied(stream.node, LogIndex(5));
        }
        assert!(streams.have_caught_up(&mut streams.behind()));
        // Entry 7 removes a task of node 3. Node 2 shares no network with that task.
        streams.expect(Some(&[NodeId(1), NodeId(3)].into()), LogIndex(7));
        let mut behind = streams.behind();
        assert!(!streams.have_caught_up(&mut behind));
        one.dealt_with(LogIndex(7), true);
        three.dealt_with(LogIndex(7), false);
        assert!(!streams.have_caught_up(&mut behind), "node 1 still sends to the task");
        // A later state does not delay the departure.
        streams.expect(None, LogIndex(9));
        streams.applied(NodeId(1), LogIndex(7));
        assert!(streams.have_caught_up(&mut behind));
        let mut behind = streams.behind();
        assert!(!streams.have_caught_up(&mut behind));
        drop((one, two, three));
        assert!(streams.have_caught_up(&mut behind), "hosts that are gone delay nobody");
    }

    #[tokio::test]
    async fn a_change_is_unsent_while_it_waits_for_the_manager_but_not_while_it_waits_for_its_host() {
        let streams = Streams::default();
        assert_eq!(streams.sent(), None);
        let open = |node| streams.open(NodeId(node), SocketAddr::from(([192, 0, 2, 1], 1)));
        let (one, two) = (open(1), open(2));
        let expect = |node, state| streams.expect(Some(&[NodeId(node)].into()), LogIndex(state));
        [&one, &two].iter().for_each(|stream| stream.dealt_with(LogIndex(5), false));
        expect(3, 20);
        assert_eq!(streams.sent(), Some(LogIndex(20)), "nothing since entry 5 concerns these hosts");
        [(1, 21), (2, 22), (1, 23)].into_iter().for_each(|(node, state)| expect(node, state));
        assert_eq!(streams.sent(), Some(LogIndex(20)));
        one.sent(LogIndex(23), false);
        assert_eq!(streams.sent(), Some(LogIndex(21)));
        two.is_unread.store(true, Ordering::Relaxed);
        assert_eq!(streams.sent(), Some(LogIndex(23)));
        let _new = open(3);
        assert_eq!(streams.sent(), Some(LogIndex(0)), "its host may lack everything");
    }

    #[tokio::test(start_paused = true)]
    async fn some_of_the_settled_streams_are_passed_on() {
        let streams = Streams::default();
        let open = |node| streams.open(NodeId(node), SocketAddr::from(([192, 0, 2, 1], 1)));
        let mut settled = [open(1), open(2)];
        tokio::time::advance(SETTLED).await;
        let mut young = open(3);
        let mut ended = |count| {
            streams.pass_on(count);
            let ends = settled.iter_mut().filter_map(|stream| stream.ended().now_or_never());
            ends.filter(shoal_rt::passed_on::is_in).count()
        };
        assert_eq!([ended(0), ended(1), ended(9)], [0, 1, 2]);
        assert!(young.ended().now_or_never().is_none());
    }
}
