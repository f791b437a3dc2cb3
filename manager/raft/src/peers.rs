//! Sends openraft's messages to the other members.

use futures::{Stream, StreamExt as _};
use openraft::{
    OptionalSend,
    async_runtime::Select3,
    async_runtime::watch::WatchReceiver as _,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    impls::BasicNode,
    network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::WatchReceiverOf,
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use shoal_common::NodeId;
use shoal_proto::pb::ReadIndexReply;
use shoal_state::State;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::{
    appended::{Append, Appended, Committed},
    codec,
    health::Health,
    progress::Progress,
    rt::{self, watch},
    store::{
        disk::Disk,
        snapshot::{Data, PIECE_BYTES, Snapshot},
    },
    transport::{Kind, Pieces, SendError, Transport},
    types::{Announced, LogId, Metrics, TypeConfig, Vote},
};

/// A transfer of entries or of a snapshot makes no progress if [`PIECE_BYTES`] take longer than this. A fixed limit for the
/// whole would need a fast link. The keepalive of the connection notices a lost member much sooner.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// How long votes, heartbeats and a few small entries may take. openraft leaves all deadlines to its transport.
const TIMEOUT: Duration = Duration::from_secs(1);

/// All other members.
#[derive(Clone)]
pub(crate) struct Peers {
    /// Where each member was last known to be. Shared, because Raft keeps a [`Peer`] when the member's address changes.
    addresses: Arc<Mutex<BTreeMap<NodeId, String>>>,
    transport: Arc<dyn Transport>,
    disk: Disk,
    health: Health,
    own: Own,
}

/// What the member that sends knows.
#[derive(Clone)]
struct Own {
    state: watch::Receiver<Arc<State>>,
    progress: Progress,
    /// Set as soon as Raft runs.
    metrics: Arc<OnceLock<WatchReceiverOf<TypeConfig, Metrics>>>,
}

/// One other member, as this one sees it.
#[derive(Clone)]
pub(crate) struct Peer {
    node: NodeId,
    addresses: Arc<Mutex<BTreeMap<NodeId, String>>>,
    transport: Arc<dyn Transport>,
    disk: Disk,
    health: Health,
    own: Own,
    /// Whether the peer has answered the last request. If not, it may have restarted with another log.
    has_answered: bool,
    /// The last entry that the peer has acknowledged. It is not shared between `Peer` values, because a member that
    /// leaves and returns starts again with an empty log.
    matched: Option<LogId>,
}

impl Peers {
    /// `disk` reads snapshots while they are sent.
    pub(crate) fn new(transport: Arc<dyn Transport>, disk: Disk, state: watch::Receiver<Arc<State>>) -> Self {
        let own = Own { state, progress: Progress::default(), metrics: Arc::default() };
        Self { addresses: Arc::default(), transport, disk, health: Health::default(), own }
    }

    pub(crate) fn follow(&self, metrics: WatchReceiverOf<TypeConfig, Metrics>) {
        self.own.metrics.get_or_init(|| metrics);
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.own.progress
    }

    /// From now on, this member is reached at `addr`.
    pub(crate) fn locate(&self, node: NodeId, addr: &str) {
        self.addresses.lock().insert(node, addr.to_owned());
    }

    pub(crate) fn peer(&self, node: NodeId, addr: &str) -> Peer {
        self.locate(node, addr);
        Peer {
            node,
            addresses: Arc::clone(&self.addresses),
            transport: Arc::clone(&self.transport),
            disk: self.disk.clone(),
            health: self.health.clone(),
            own: self.own.clone(),
            has_answered: false,
            matched: None,
        }
    }
}

impl Peer {
    fn addr(&self) -> String {
        self.addresses.lock().get(&self.node).cloned().unwrap_or_default()
    }

    /// Sends a request, and returns the member's encoded answer.
    pub(crate) async fn ask(&self, limit: Duration, kind: Kind, payload: Vec<u8>) -> Result<Vec<u8>, SendError> {
        self.within(limit, self.transport.ask(self.node, &self.addr(), kind, payload)).await
    }

    pub(crate) async fn read_index(&self, limit: Duration) -> Result<ReadIndexReply, SendError> {
        self.within(limit, self.transport.read_index(self.node, &self.addr())).await
    }

    async fn within<T: Send>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, SendError>> + Send,
    ) -> Result<T, SendError> {
        rt::timeout(limit, work).await.unwrap_or(Err(SendError::Timeout { node: self.node, limit }))
    }

    fn encode(&self, value: &impl Serialize) -> Result<Vec<u8>, SendError> {
        codec::encode(value).map_err(|e| SendError::Codec { node: self.node, why: e.to_string() })
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, SendError> {
        codec::decode(payload).map_err(|e| SendError::Codec { node: self.node, why: e.to_string() })
    }

    fn acknowledged(&mut self, upto: Option<LogId>) {
        if upto >= self.matched && upto.is_some() {
            self.matched = upto;
            self.health.follows(self.node);
        }
    }

    /// The last entry that the peer has acknowledged to the leader of this term, on any connection.
    fn held(&self, term: u64) -> Option<LogId> {
        let known = self.own.metrics.get().and_then(|metrics| {
            let metrics = metrics.borrow_watched();
            *metrics.replication.as_ref().filter(|_| metrics.current_term == term)?.get(&self.node.0)?
        });
        known.max(self.matched)
    }

    async fn exchange<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: Kind,
        question: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<TypeConfig>> {
        let payload = codec::encode(question).map_err(|e| RPCError::Unreachable(Unreachable::new(&e)))?;
        let transfer = PROGRESS_TIMEOUT.mul_f64(payload.len() as f64 / PIECE_BYTES as f64);
        let answer = self.ask(option.soft_ttl().max(TIMEOUT).max(transfer), kind, payload).await;
        if let (Err(error), Kind::AppendEntries) = (&answer, kind) {
            self.health.fails(self.node, error.reason());
        }
        answer.and_then(|payload| self.decode(&payload)).map_err(|e| RPCError::Unreachable(Unreachable::new(&e)))
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.peer(NodeId(target), &node.addr)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Data;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let has_answered = std::mem::take(&mut self.has_answered);
        let history = (rpc.entries.is_empty() || !has_answered).then(|| Committed::of(&self.own.state.borrow()));
        let rpc = Append::new(rpc, history, self.own.progress.is_stalled());
        let (last, answer) = (rpc.last(), self.exchange::<_, Appended>(Kind::AppendEntries, &rpc, &option).await?);
        self.has_answered = true;
        let result = answer.into_result(rpc.prev_log_id, last);
        let result = result.ok_or_else(|| Unreachable::from_string("the answer does not fit the request"))?;
        self.health.answers(self.node);
        match &result {
            Ok(upto) => self.acknowledged(*upto),
            Err(AppendError::Conflict { log_id, hint: _ }) => {
                if let Some(matched) = self.held(rpc.term()).filter(|matched| log_id <= matched) {
                    self.health.has_lost(self.node, matched);
                    // openraft must not see this answer. It has only a debug assertion for it, and would go on with a broken invariant.
                    return Err(Unreachable::from_string("the member has lost entries that it had acknowledged").into());
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(result)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.exchange(Kind::Vote, &rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.exchange(Kind::PreVote, &rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable = |e: &dyn std::error::Error| StreamingError::Unreachable(Unreachable::from_string(e));
        let Snapshot { meta, snapshot: data } = snapshot;
        let mut announced = Announced { vote, meta, sha256: data.sha256, after: None };
        let taken = Arc::new(AtomicU64::new(0));
        let sending = async {
            // An earlier transfer may have been interrupted.
            let asked = Pieces::new(futures::stream::iter([self.encode(&announced)?]));
            let held = self.transport.install_snapshot(self.node, &self.addr(), asked).await?;
            let held = self.decode(&held)?;
            announced.after = Some(held);
            let rest = pieces(self.disk.clone(), data, held, Arc::clone(&taken));
            let pieces = Pieces::new(futures::stream::iter([self.encode(&announced)?]).chain(rest));
            self.transport.install_snapshot(self.node, &self.addr(), pieces).await
        };
        match rt::select3(cancel, sending, stuck(&taken)).await {
            Select3::First(closed) => Err(closed.into()),
            Select3::Second(answer) => answer.and_then(|payload| self.decode(&payload)).map_err(|e| unreachable(&e)),
            Select3::Third(()) => Err(unreachable(&SendError::Timeout { node: self.node, limit: PROGRESS_TIMEOUT })),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.exchange(Kind::TransferLeader, &request, &option).await
    }
}

/// Reads a snapshot from the byte `after` on, as fast as the receiver takes it. If reading fails the stream ends
/// early, and the receiver finds a wrong digest.
fn pieces(disk: Disk, data: Data, after: u64, taken: Arc<AtomicU64>) -> impl Stream<Item = Vec<u8>> + Send + 'static {
    futures::stream::unfold(after, move |at| {
        let (disk, data, taken) = (disk.clone(), data.clone(), Arc::clone(&taken));
        async move {
            let piece = disk.blocking(move || data.piece(at)).await.unwrap_or_else(|error| {
                tracing::error!(%error, "a snapshot that is being sent cannot be read");
                Vec::new()
            });
            taken.fetch_add(1, Ordering::Relaxed);
            let next = at + piece.len() as u64;
            (!piece.is_empty()).then_some((piece, next))
        }
    })
}

/// Resolves when the receiver has taken no piece for too long. After the last piece, the receiver must check and sync
/// the snapshot within the same limit.
async fn stuck(taken: &AtomicU64) {
    let mut before = None;
    loop {
        let now = taken.load(Ordering::Relaxed);
        if before.replace(now) == Some(now) {
            return;
        }
        rt::sleep(PROGRESS_TIMEOUT).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{entry::RaftEntry as _, impls::leader_id_std::LeaderId, vote::RaftLeaderId as _};
    use parking_lot::Mutex;

    use crate::{files::os::Os, types::Entry};

    /// A transport that returns prepared answers.
    struct ScriptedTransport(Mutex<Vec<Appended>>);

    #[async_trait::async_trait]
    impl Transport for ScriptedTransport {
        async fn ask(&self, to: NodeId, _: &str, _: Kind, _: Vec<u8>) -> Result<Vec<u8>, SendError> {
            match self.0.lock().pop() {
                Some(answer) => Ok(codec::encode(&answer).unwrap()),
                None => Err(SendError::Timeout { node: to, limit: TIMEOUT }),
            }
        }

        async fn read_index(&self, _: NodeId, _: &str) -> Result<ReadIndexReply, SendError> {
            unreachable!("nobody reads")
        }

        async fn install_snapshot(&self, _: NodeId, _: &str, _: Pieces) -> Result<Vec<u8>, SendError> {
            unreachable!("there is no snapshot")
        }
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, voted_for: 1 }.to_committed(), index)
    }

    fn request(prev: u64, upto: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(prev)),
            entries: (prev + 1..=upto).map(|index| Entry::new_blank(log_id(index))).collect(),
            leader_commit: None,
        }
    }

    /// Even a member that answers heartbeats must be reported if it has lost acknowledged entries.
    #[tokio::test]
    async fn a_member_that_refuses_to_continue_after_an_acknowledged_entry_has_lost_it() {
        use Appended::{Conflict, Success};
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::new(Arc::new(Os::open(dir.path()).unwrap())).unwrap();
        // The answers are taken from the end.
        let answers = Mutex::new(vec![Success, Conflict, Success, Conflict]);
        let peers =
            Peers::new(Arc::new(ScriptedTransport(answers)), disk, watch::Sender::new(Arc::default()).subscribe());
        let mut peer = peers.peer(NodeId(2), "");
        let option = || RPCOption::new(TIMEOUT);
        // The leader is still searching for the member's last entry, so this is no fault.
        peer.append_entries(request(9, 9), option()).await.unwrap().unwrap_err();
        peer.append_entries(request(4, 9), option()).await.unwrap().unwrap();
        assert!(peers.health().faults().is_empty());
        peer.append_entries(request(9, 9), option()).await.unwrap_err();
        let faults = peers.health().faults();
        assert!(faults[&NodeId(2)].contains("E-LOG-BEHIND") && faults[&NodeId(2)].contains("entry 9"), "{faults:?}");
        // An answered heartbeat changes nothing. An acknowledged entry ends the fault.
        peers.health().answers(NodeId(2));
        assert_eq!(peers.health().faults(), faults);
        peer.append_entries(request(9, 10), option()).await.unwrap().unwrap();
        assert!(peers.health().faults().is_empty());
        // A member that does not answer is reported after a second.
        assert!(peer.append_entries(request(10, 10), option()).await.is_err());
        assert!(peers.health().faults().is_empty());
        rt::sleep(Duration::from_millis(1100)).await;
        assert!(peers.health().faults()[&NodeId(2)].contains("did not answer"));
    }
}
