//! Connections from this manager to other hosts. A worker that cannot be dialled opens a [line](shoal_rt::line).
//!
//! The order for a line travels over the worker's session, with whichever manager that is. The line itself leads to the manager
//! that wants it, so no manager makes a call for another.
//!
//! A line is a connection of its own, so a large `cp` delays no heartbeat. Calls to managers, and calls that test an
//! address, are only dialled.

use futures::{FutureExt as _, Stream, StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use shoal_common::{
    Level, NodeId,
    node::{Liveness, Role},
};
use shoal_proto::pb::{self, node_lines_client::NodeLinesClient, node_peers_client::NodePeersClient};
use shoal_rt::{
    Channels, Credentials, Expect,
    connect::{REACH_TIMEOUT, connect_worker, root_cause},
    line::{Ask, Attempt, Ticket},
    tasks,
};
use shoal_state::{Node, State};
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};
use tonic::transport::Channel;

/// A line is kept for this long after its last use. It closes then, or when its calls have ended.
const IDLE: Duration = Duration::from_secs(15);
/// How long a kept line may take to show that it works. A router may have forgotten it.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long another manager may take to pass an order on.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);
/// How many orders may wait for one host. Further ones are repeated.
const UNREAD: usize = 32;

/// Clones share the sessions and the kept lines.
#[derive(Clone)]
pub struct Lines(Arc<Shared>);

struct Shared {
    own: NodeId,
    credentials: Credentials,
    states: watch::Receiver<Arc<State>>,
    /// The hosts that have their session with this manager.
    sessions: Mutex<BTreeMap<NodeId, mpsc::Sender<pb::LineOrder>>>,
    managers: Channels,
    /// Each with its last use.
    kept: Mutex<BTreeMap<NodeId, (Channel, Instant)>>,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lines").finish_non_exhaustive()
    }
}

impl Lines {
    pub(crate) fn new(credentials: Credentials, states: watch::Receiver<Arc<State>>) -> Self {
        let (own, (sessions, managers, kept)) = (credentials.current().node, Default::default());
        Self(Arc::new(Shared { own, credentials, states, sessions, managers, kept }))
    }

    /// Connects to a host, for calls that may share a line with others. An error is a sentence.
    pub async fn connect(&self, node: NodeId) -> Result<Channel, String> {
        let kept = self.0.kept.lock().get(&node).map(|(channel, _)| channel.clone());
        if let Some(channel) = kept
            && works(channel.clone()).await
        {
            self.keep(node, channel.clone());
            return Ok(channel);
        }
        let (channel, is_line) = self.establish(node).await?;
        if is_line {
            self.keep(node, channel.clone());
        }
        Ok(channel)
    }

    /// Connects for a call that sends a stream. If the host does not read that, no other call of the connection can send.
    pub async fn connect_apart(&self, node: NodeId) -> Result<Channel, String> {
        Ok(self.establish(node).await?.0)
    }

    /// A new connection, and whether it is a line.
    async fn establish(&self, node: NodeId) -> Result<(Channel, bool), String> {
        let found = self.0.states.borrow().nodes.get(&node).map(|it| (it.description.control_addr, opens_lines(it)));
        let (addr, may_ask) = found.ok_or("it has left the cluster")?;
        let (credentials, begun) = (&self.0.credentials, Instant::now());
        let connected = if may_ask && node != self.0.own {
            connect_worker(addr, node, credentials, self.asking(node)).await
        } else {
            shoal_rt::connect(addr, Expect::Node(node), credentials).await.map(|channel| (channel, false))
        };
        connected.map_err(|error| match begun.elapsed() >= REACH_TIMEOUT {
            true => "it does not answer".to_owned(),
            false => root_cause(&error),
        })
    }

    fn asking(&self, node: NodeId) -> Ask {
        // The channel of a kept line holds this, and must not keep its owner alive.
        let shared = Arc::downgrade(&self.0);
        Arc::new(move |attempt: Attempt| {
            let lines = shared.upgrade().map(Self);
            async move {
                match lines {
                    Some(lines) => lines.ask(node, attempt).await,
                    None => false,
                }
            }
            .boxed()
        })
    }

    /// Returns whether some manager has a session with the node.
    async fn ask(&self, node: NodeId, Attempt { ticket, is_repeated }: Attempt) -> bool {
        let is_here = self.order(node, self.0.own, ticket);
        // The host may have given up its session here, unnoticed.
        if is_here && !is_repeated {
            return true;
        }
        let state = self.0.states.borrow().clone();
        let mut asked = FuturesUnordered::new();
        for other in state.managers().filter(|other| other.id != self.0.own) {
            asked.push(self.order_through(other.id, other.description.control_addr, node, ticket));
        }
        while let Some(has_session) = asked.next().await {
            if has_session {
                return true;
            }
        }
        is_here
    }

    async fn order_through(&self, manager: NodeId, addr: SocketAddr, node: NodeId, ticket: Ticket) -> bool {
        let credentials = self.0.credentials.clone();
        let connecting = self.0.managers.get(manager, addr, || async move {
            shoal_rt::connect(addr, Expect::Node(manager), &credentials).await.map_err(|error| root_cause(&error))
        });
        let request = pb::OrderLineRequest { node: node.0, ticket: ticket.0 };
        let call = async move {
            let mut client = NodeLinesClient::new(connecting.await.ok()?);
            client.order_line(request).await.ok()
        };
        timeout(ORDER_TIMEOUT, call).await.ok().flatten().is_some_and(|reply| reply.get_ref().has_session)
    }

    /// Orders a line from `node` to `manager`. Returns whether the node has its session here.
    pub(crate) fn order(&self, node: NodeId, manager: NodeId, ticket: Ticket) -> bool {
        let Some(session) = self.0.sessions.lock().get(&node).cloned() else { return false };
        let _ = session.try_send(pb::LineOrder { manager: manager.0, ticket: ticket.0 });
        true
    }

    /// The orders for a host that begins a session here. The stream of its last session ends.
    pub(crate) fn orders(&self, node: NodeId) -> Orders {
        let (session, unread) = mpsc::channel(UNREAD);
        self.0.sessions.lock().insert(node, session);
        Orders { node, unread, lines: self.clone() }
    }

    fn keep(&self, node: NodeId, channel: Channel) {
        let is_new = self.0.kept.lock().insert(node, (channel, Instant::now())).is_none();
        if is_new {
            tasks::detached("closing of an idle line", close_when_idle(Arc::downgrade(&self.0), node));
        }
    }
}

/// Managers stay reachable, an outdated worker has no session, and one that is down has no session to wait for.
fn opens_lines(node: &Node) -> bool {
    node.role == Role::Worker && node.description.level >= Level::OLDEST && node.liveness != Liveness::Down
}

async fn works(channel: Channel) -> bool {
    let mut client = NodePeersClient::new(channel);
    matches!(timeout(CHECK_TIMEOUT, client.identify(pb::IdentifyRequest {})).await, Ok(Ok(_)))
}

async fn close_when_idle(shared: Weak<Shared>, node: NodeId) {
    while let Some(due) = shared.upgrade().and_then(|shared| shared.drop_if_idle(node)) {
        sleep_until(due).await;
    }
}

impl Shared {
    /// Returns when the node's line will be idle, if it is still kept.
    fn drop_if_idle(&self, node: NodeId) -> Option<Instant> {
        let mut kept = self.kept.lock();
        let due = kept.get(&node)?.1 + IDLE;
        if due <= Instant::now() {
            kept.remove(&node);
            return None;
        }
        Some(due)
    }
}

/// The orders for one host. It has a session here until this is dropped.
pub(crate) struct Orders {
    node: NodeId,
    unread: mpsc::Receiver<pb::LineOrder>,
    lines: Lines,
}

impl Stream for Orders {
    type Item = pb::LineOrder;
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.unread.poll_recv(cx)
    }
}

impl Drop for Orders {
    fn drop(&mut self) {
        self.unread.close();
        let mut sessions = self.lines.0.sessions.lock();
        // A newer session may have taken the place of this one.
        if sessions.get(&self.node).is_some_and(mpsc::Sender::is_closed) {
            sessions.remove(&self.node);
        }
    }
}
