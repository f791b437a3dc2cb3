//! The stream of assignments to one agent. It begins with the whole assignment, or with a delta if the host has missed
//! little, and continues with deltas.

use prost::Message as _;
use shoal_common::{LogIndex, NodeId, node::NodeDescription};
use shoal_proto::pb::{self, assignments_reply::Kind};
use shoal_state::{State, View, view, view_after};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};
use tokio::sync::mpsc;
use tonic::Status;

use super::{
    feed::{AssignmentVersion, Change, Feed},
    streams::Stream,
};
use crate::removed;

/// How many messages may wait for an agent. While the queue is full, changes accumulate in the next message.
pub(super) const UNREAD: usize = 4;

/// Remembers the last assignment that was sent, so that the next message can be a delta.
#[derive(Debug)]
pub(super) struct DeltaEncoder {
    held: AssignmentVersion,
    last: Option<View>,
    /// The last state that was examined.
    examined: LogIndex,
}

impl DeltaEncoder {
    /// `held` is the assignment that the host has. The first state of the stream must not be older than `since`.
    pub(super) fn new(held: AssignmentVersion, since: LogIndex) -> Self {
        Self { held, last: None, examined: since }
    }

    /// The next message for this state, if there is one. The first call always returns one.
    fn next(&mut self, feed: &Feed, state: &State, node: NodeId) -> Result<Option<Message>, Status> {
        if let Some(last) = &self.last
            && state.nodes.contains_key(&node)
            && state.changed_at(node, last.networks()) <= self.examined
        {
            self.examined = state.applied;
            return Ok(None);
        }
        let now = match &self.last {
            Some(last) => view_after(state, node, last),
            None => view(state, node),
        };
        let now = now.ok_or_else(|| removed(node))?;
        self.examined = state.applied;
        let is_first = self.last.is_none();
        let message = match self.last.take().or_else(|| feed.recall(node, self.held)) {
            None => Message { kind: Kind::Complete(feed.whole(&now)), acknowledge: true },
            Some(before) => {
                let Change { delta, is_news, departs } = feed.change(&before, &now);
                if !is_news && !is_first {
                    self.last = Some(before);
                    return Ok(None);
                }
                Message { kind: Kind::Incremental(delta), acknowledge: is_first || departs }
            }
        };
        self.last = Some(now);
        Ok(Some(message))
    }
}

#[derive(Debug, PartialEq)]
struct Message {
    kind: Kind,
    /// Whether the host must confirm that it has applied the message, because another host may wait for that
    /// (`departure.rs`).
    acknowledge: bool,
}

/// The address and the boot of the machine that a stream goes to.
#[derive(Debug)]
pub(super) struct StreamMachine {
    machine: (SocketAddr, Option<u64>),
    /// Whether the state has ever shown this machine for the node. Until it has, another may only mean that this manager lags.
    recorded: bool,
}

impl StreamMachine {
    pub(super) fn new(description: &NodeDescription) -> Self {
        Self { machine: (description.control_addr, description.boot_id), recorded: false }
    }

    /// Fails once the state has another machine for the node. If this one is still alive, its next call shows that.
    fn check(&mut self, state: &State, node: NodeId) -> Result<(), Status> {
        let Some(now) = state.nodes.get(&node).map(|it| &it.description) else { return Ok(()) };
        let (address, boot) = self.machine;
        if now.control_addr == address && now.boot_id.is_none_or(|now| Some(now) == boot) {
            self.recorded = true;
        } else if self.recorded {
            return Err(Status::aborted(format!(
                "another machine, at {}, has taken the place of this one as {node}",
                now.control_addr
            )));
        }
        Ok(())
    }
}

/// Sends assignments until the agent disconnects. If the node is removed, connects elsewhere, or this manager ends the
/// stream, the agent gets the reason.
pub(super) async fn send(
    mut stream: Stream,
    mut machine: StreamMachine,
    mut sent: DeltaEncoder,
    feed: Arc<Feed>,
    vacated: impl Future<Output = ()>,
    agent: mpsc::Sender<Result<pb::AssignmentsReply, Status>>,
) {
    tokio::pin!(vacated);
    let (node, wake, is_unread) = (stream.node, Arc::clone(&stream.wake), Arc::clone(&stream.is_unread));
    loop {
        let ready = async {
            is_unread.store(agent.capacity() == 0, Ordering::Relaxed);
            let permit = agent.reserve().await.ok()?;
            is_unread.store(false, Ordering::Relaxed);
            Some((permit, feed.turn(sent.examined).await?))
        };
        let ready = tokio::select! {
            ready = ready => ready,
            () = &mut vacated => return,
            status = stream.ended() => return end(&agent, status),
        };
        let Some((permit, (state, turn))) = ready else { return };
        let next = machine.check(&state, node).and_then(|()| sent.next(&feed, &state, node));
        drop(turn);
        match next {
            Ok(Some(Message { kind, acknowledge })) => {
                let message = pb::AssignmentsReply { kind: Some(kind), acknowledge, ..Default::default() };
                let bytes = message.encoded_len();
                let send = || {
                    stream.sent(state.applied, acknowledge);
                    permit.send(Ok(message));
                };
                feed.pace.send(bytes, send).await;
            }
            Ok(None) => {
                stream.dealt_with(state.applied, false);
                drop(permit);
            }
            Err(status) => return permit.send(Err(status)),
        }
        tokio::select! {
            () = wake.notified() => {}
            () = agent.closed() => return,
            () = &mut vacated => return,
            status = stream.ended() => return end(&agent, status),
        }
    }
}

fn end(agent: &mpsc::Sender<Result<pb::AssignmentsReply, Status>>, status: Status) {
    // If the agent reads nothing this fails, but the agent still sees the end of the stream.
    let _ = agent.try_send(Err(status));
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use shoal_common::{Mtu, Timestamp, node::Liveness, service::Amount};
    use shoal_proto::convert::digest;
    use shoal_state::{ClusterSettings, Command, Proposal};
    use tokio::sync::watch;
    use tonic::Code;

    const NODE: NodeId = NodeId(1);

    fn description(addr: &str) -> Box<NodeDescription> {
        Box::new(NodeDescription {
            boot_id: None,
            unplugged: Vec::new(),
            tunnel: None,
            keys: Default::default(),
            generic: Default::default(),
            routes: Vec::new(),
            conditions: Vec::new(),
            hostname: "m1".to_owned(),
            control_addr: addr.parse().unwrap(),
            vtep: "192.0.2.1".parse().unwrap(),
            underlay_mtu: Mtu::ETHERNET,
            underlay: vec!["192.0.2.0/24".parse().unwrap()],
            capacity: Amount { nano_cpus: 1, memory_bytes: 1 },
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            version: "0.1.0".to_owned(),
            level: shoal_common::Level::KNOWN,
            addresses: vec![],
            default_bridge: None,
            floating: Default::default(),
            own: Default::default(),
            supports_mesh: false,
            unreached: Default::default(),
            unreached_only: Default::default(),
        })
    }

    struct Log(State, u64);

    impl Log {
        fn begun() -> Self {
            let settings = ClusterSettings {
                encryption: Default::default(),
                id: "c1".to_owned(),
                ca_certificate_pem: String::new(),
                ca_key_pem: String::new(),
                worker_join_secret: "w".to_owned(),
                manager_join_secret: "m".to_owned(),
                address_pools: vec!["10.0.0.0/16".parse().unwrap()],
                subnet_prefix_len: 24,
                ula_prefix: "fd00::/48".parse().unwrap(),
                data_path_port: 4789,
            };
            let mut log = Self(State::default(), 0);
            log.add(Command::InitCluster { cluster: Box::new(settings), node: *description("192.0.2.1:2377") });
            log
        }

        fn add(&mut self, command: Command) {
            self.1 += 1;
            let proposal = Proposal { by: None, at: Timestamp(1), request: None, command };
            self.0.apply(shoal_common::LogIndex(self.1), &proposal).unwrap();
        }
    }

    /// The feed of a manager that has applied the whole log.
    fn feed(log: &Log) -> Feed {
        Feed::new(watch::channel(Arc::new(log.0.clone())).1)
    }

    fn sent(held: Option<&pb::Assignment>) -> DeltaEncoder {
        let held = held.map_or((0, 0), |held| (held.generation, digest(held)));
        DeltaEncoder::new(AssignmentVersion { generation: LogIndex(held.0), digest: held.1 }, LogIndex(0))
    }

    /// Changes the assignments of all hosts.
    fn move_manager(log: &mut Log, addr: &str) {
        log.add(Command::DescribeNode { node: NODE, description: *description(addr) });
    }

    #[test]
    fn changes_that_do_not_concern_the_host_are_not_sent_and_leave_no_gap() {
        let mut log = Log::begun();
        let (feed, mut sent) = (feed(&log), sent(None));
        let Some(Kind::Complete(whole)) = sent.next(&feed, &log.0, NODE).unwrap().map(|message| message.kind) else {
            panic!("first the whole")
        };
        assert_eq!(whole.generation, log.1);

        log.add(Command::SetLiveness { nodes: vec![(NODE, Liveness::Ready)] });
        assert_eq!(sent.next(&feed, &log.0, NODE).unwrap().map(|message| message.kind), None);

        // The next change continues from what the host has, not from the states that were skipped.
        move_manager(&mut log, "192.0.2.1:9999");
        let Some(Kind::Incremental(delta)) = sent.next(&feed, &log.0, NODE).unwrap().map(|message| message.kind) else {
            panic!("then what changed")
        };
        assert_eq!((delta.from, delta.to), (whole.generation, log.1));
        assert_eq!(delta.node.unwrap().managers, [(NODE.0, "192.0.2.1:9999".to_owned())].into());
        assert_eq!(sent.next(&feed, &log.0, NODE).unwrap().map(|message| message.kind), None);
    }

    #[test]
    fn another_manager_does_not_send_everything_again_to_a_host_that_missed_nothing() {
        let mut log = Log::begun();
        let Some(Kind::Complete(held)) =
            sent(None).next(&feed(&log), &log.0, NODE).unwrap().map(|message| message.kind)
        else {
            panic!("the whole")
        };
        log.add(Command::SetLiveness { nodes: vec![(NODE, Liveness::Ready)] });
        let other = feed(&log);
        let next =
            |held: &pb::Assignment| sent(Some(held)).next(&other, &log.0, NODE).unwrap().map(|message| message.kind);
        let Some(Kind::Incremental(delta)) = next(&held) else { panic!("only that it is up to date") };
        assert_eq!((delta.from, delta.to), (held.generation, log.1));
        // If a host has lost data, or an earlier version encoded it differently, everything is sent again.
        let lost = pb::Assignment { node: None, ..held };
        assert!(matches!(next(&lost), Some(Kind::Complete(_))));
    }

    #[tokio::test]
    async fn a_host_that_missed_little_gets_only_the_changes() {
        let mut log = Log::begun();
        let (states, source) = watch::channel(Arc::new(log.0.clone()));
        let feed = Arc::new(Feed::new(source));
        let running = tokio::spawn(Arc::clone(&feed).run(Arc::default()));
        let Some(Kind::Complete(held)) = sent(None).next(&feed, &log.0, NODE).unwrap().map(|message| message.kind)
        else {
            panic!("the whole")
        };
        move_manager(&mut log, "192.0.2.1:9999");
        states.send_replace(Arc::new(log.0.clone()));
        let now = feed.state(LogIndex(log.1)).await.unwrap();
        let Some(Kind::Incremental(delta)) =
            sent(Some(&held)).next(&feed, &now, NODE).unwrap().map(|message| message.kind)
        else {
            panic!("a change")
        };
        assert_eq!((delta.from, delta.to), (held.generation, log.1));
        assert_eq!(delta.node.unwrap().managers, [(NODE.0, "192.0.2.1:9999".to_owned())].into());
        drop(states);
        running.await.unwrap();
    }

    #[tokio::test]
    async fn a_stream_that_waited_for_its_turn_gets_the_newest_state() {
        let mut log = Log::begun();
        let (states, source) = watch::channel(Arc::new(log.0.clone()));
        let feed = Arc::new(Feed::new(source));
        let running = tokio::spawn(Arc::clone(&feed).run(Arc::default()));
        let others: Vec<_> = std::iter::from_fn(|| feed.turn(LogIndex(0)).now_or_never()).collect();
        let mut waiting = Box::pin(feed.turn(LogIndex(0)));
        assert!((&mut waiting).now_or_never().is_none());

        move_manager(&mut log, "192.0.2.1:9999");
        states.send_replace(Arc::new(log.0.clone()));
        feed.state(LogIndex(log.1)).await.unwrap();
        drop(others);
        assert_eq!(waiting.await.unwrap().0.applied, LogIndex(log.1));
        drop(states);
        running.await.unwrap();
    }

    #[test]
    fn a_stream_ends_when_another_machine_becomes_its_node() {
        let of = |address, boot| NodeDescription { boot_id: Some(boot), ..*description(address) };
        for other in [of("192.0.2.7:1", 2), of("192.0.2.8:1", 1)] {
            let (mut log, own) = (Log::begun(), of("192.0.2.7:1", 1));
            let mut machine = StreamMachine::new(&own);
            // This manager does not know the machine yet.
            assert!(machine.check(&log.0, NODE).is_ok());
            log.add(Command::DescribeNode { node: NODE, description: own });
            assert!(machine.check(&log.0, NODE).is_ok());
            log.add(Command::DescribeNode { node: NODE, description: other });
            assert!(machine.check(&log.0, NODE).is_err());
        }
    }

    #[test]
    fn a_host_outside_of_the_cluster_is_refused() {
        let log = Log::begun();
        let refused = sent(None).next(&feed(&log), &log.0, NodeId(9)).unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
    }
}
