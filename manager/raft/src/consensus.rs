//! One member of the Raft group, as the rest of the manager uses it.

mod config;
mod faults;
mod history;
mod tries;

use futures::{FutureExt as _, future::BoxFuture};
use openraft::{
    ServerState,
    async_runtime::{Instant as _, Select3, WatchReceiver as _},
    errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError},
    impls::BasicNode,
    raft::ReadPolicy,
};
use parking_lot::Mutex;
use shoal_common::{LogIndex, NodeId};
use shoal_proto::pb::ReadIndexReply;
use shoal_state::{Outcome, Proposal, State};
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use crate::{
    Connector, Settings,
    batches::Batches,
    codec,
    error::{LeaderError, ProposeError, fits, reason, stopped},
    failure::Failure,
    files::Files,
    leadership::{Leadership, QUORUM_TIMEOUT, follow, stand},
    log_store::{self, LogStore},
    machine::{Machine, Published, Raft},
    membership::{is_settled, next_step},
    open::{OpenError, files_in, on_disk},
    peers::Peers,
    rt::{self, watch},
    space,
    store::{self, disk::Disk, snapshot::Snapshots},
    transport::{Connections, Kind, Transport},
    types::{Logged, Metrics},
};
use config::config;

/// How long a proposal waits for a newly elected leader to hear from a majority. After that, it is refused.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit of one request to the leader. A proposal or read repeats the request until its own deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the last write may take when a member ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The text of ENOSPC. openraft keeps only the text of an error, not its code.
const NO_SPACE: &str = "No space left on device";

/// How long a proposal waits for the feature level that it needs. A member that has just started may not have applied
/// `RaiseLevel` yet.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(1);

/// One member of the group. Clones are the same member.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

struct Inner {
    settings: Settings,
    raft: Raft,
    batches: Batches,
    log: LogStore,
    disk: Disk,
    snapshots: Snapshots,
    peers: Peers,
    published: Published,
    leadership: watch::Receiver<Leadership>,
    /// What another leader last reported of the members. See [`Consensus::faults`] and [`Consensus::held`].
    leader_report: Mutex<ReadIndexReply>,
    space: watch::Receiver<space::Level>,
    /// Set when a background task of this member has panicked.
    defect: Failure,
    /// Set by [`Consensus::shutdown`].
    ending: watch::Sender<bool>,
    /// The time of the leader's last message.
    led: Mutex<Option<(NodeId, rt::Instant)>>,
    history: history::Guard,
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus").field("node", &self.0.settings.node()).finish_non_exhaustive()
    }
}

impl Consensus {
    /// Opens the store that [`crate::create`] has created, and starts Raft on it. Never creates a store.
    ///
    /// The code of an `async fn` is compiled in the crate that awaits it. The box keeps all of openraft in this one.
    pub fn open(settings: Settings, connector: Arc<dyn Connector>) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            let files = files_in(&settings.dir).await?;
            Self::open_on(settings, files, Arc::new(Connections::new(connector))).await
        })
    }

    /// Like [`Self::open`], with the given files and transport.
    pub(crate) async fn open_on(
        settings: Settings,
        files: Arc<dyn Files>,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, OpenError> {
        let owner = settings.owner.clone();
        let opened = on_disk(&settings.dir, &files, move |files| {
            let opened = store::open(files, &owner)?;
            let inner = log_store::Inner::read(&opened.writer)?;
            Ok((opened, inner))
        });
        let (opened, inner) = opened.await?;
        let started = LogStore::start(opened.disk.clone(), opened.writer, inner);
        let log = started.map_err(|error| OpenError::of(&settings.dir, &error))?;
        let published = Published::default();
        let machine = Machine::new(opened.disk.clone(), opened.snapshots.clone(), published.clone());
        let peers = Peers::new(transport, opened.disk.clone(), published.state.subscribe());
        let config = config(&settings).validate().map_err(|e| OpenError::Raft(e.to_string()))?;
        let raft = Raft::new(settings.owner.node, Arc::new(config), peers.clone(), log.clone(), machine)
            .await
            .map_err(|e| OpenError::of_raft(&e))?;
        peers.follow(raft.metrics());
        let defect = Failure::default();
        let (progress, is_full) = (peers.progress().clone(), log.short_of_space());
        // Until a leader says otherwise: this member may be the next one.
        progress.set_stalled(is_full.load(Ordering::Relaxed));
        let observe =
            move |metrics: &Metrics| progress.observe(metrics, is_full.load(Ordering::Relaxed), rt::Instant::now());
        let leadership = follow(&raft, &settings, &defect, observe);
        defect.own("candidature", stand(raft.clone(), settings.stands_from));
        let space = space::watch(raft.clone(), opened.disk.clone(), log.short_of_space(), &defect);
        Ok(Self(Arc::new(Inner {
            settings,
            batches: Batches::start(raft.clone(), &defect),
            raft,
            log,
            disk: opened.disk,
            snapshots: opened.snapshots,
            peers,
            published,
            leadership,
            leader_report: Mutex::default(),
            space,
            defect,
            ending: watch::Sender::new(false),
            led: Mutex::default(),
            history: history::Guard::new(),
        })))
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.0.snapshots
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    /// Whether this member is or was part of a group.
    pub fn is_initialised(&self) -> bool {
        !self.0.log.is_pristine()
    }

    /// Creates the group of a new cluster. This member, reached at `addr`, is the only one in it.
    pub async fn bootstrap(&self, addr: SocketAddr) -> Result<(), ProposeError> {
        let me = self.0.settings.owner.node;
        match self.0.raft.initialize(BTreeMap::from([(me, BasicNode::new(addr))])).await {
            Ok(()) => Ok(()),
            // The group exists already.
            Err(RaftError::APIError(_)) => Ok(()),
            Err(RaftError::Fatal(e)) => Err(stopped(&e)),
        }
    }

    /// Returns when a majority has logged the proposal and the leader has applied it. A follower forwards it to the
    /// leader.
    ///
    /// An attempt with an unknown outcome is repeated, so a command that must not take effect twice needs a request id.
    #[tracing::instrument(name = "proposal", level = "debug", skip_all, fields(command = proposal.command.name()))]
    pub async fn propose(&self, proposal: Proposal) -> Result<(LogIndex, Outcome), ProposeError> {
        let logged = self.admit(proposal).await?;
        let mut tries = self.tries()?;
        loop {
            let why = match tries.within(self.try_propose(&logged, tries.limit()).boxed()).await {
                Ok(done) => return Ok(noted(done)),
                Err(why) => why,
            };
            tries.again(why).await?;
        }
    }

    /// Refuses what [`Self::propose`] would refuse for its level or its size, and logs nothing.
    pub async fn check(&self, proposal: Proposal) -> Result<(), ProposeError> {
        self.admit(proposal).await.map(drop)
    }

    async fn admit(&self, proposal: Proposal) -> Result<Logged, ProposeError> {
        self.is_level(&proposal).await?;
        let logged = Logged(Arc::new(proposal));
        fits(&codec::encode(&logged).map_err(|e| ProposeError::Stopped(e.to_string()))?)?;
        Ok(logged)
    }

    /// Like [`Self::propose`], but makes only one attempt, and only if this member leads.
    #[tracing::instrument(name = "proposal", level = "debug", skip_all, fields(command = proposal.command.name()))]
    pub async fn propose_leading(&self, proposal: Proposal) -> Result<(LogIndex, Outcome), ProposeError> {
        let logged = self.admit(proposal).await?;
        match self.propose_as_leader(logged).await {
            Ok(done) => Ok(noted(done)),
            Err(LeaderError::NotLeader) => {
                Err(ProposeError::NoLeader { reachable: "this manager is no longer the leader".to_owned() })
            }
            Err(LeaderError::Unsure(why)) => Err(ProposeError::Unconfirmed { why }),
        }
    }

    /// Refuses a command above the cluster's feature level, because some managers could not read it.
    ///
    /// The level is never lowered, so a command at or below the level that this member has applied is safe.
    async fn is_level(&self, proposal: &Proposal) -> Result<(), ProposeError> {
        let needs = proposal.command.level();
        let mut states = self.state();
        let reached = async { states.wait_for(|state| state.level >= needs).await.is_ok() };
        if mutant!(LevelIgnored) {
            return Ok(());
        }
        if let Ok(true) = rt::timeout(LEVEL_TIMEOUT, reached).await {
            return Ok(());
        }
        // A member that has applied nothing knows no level.
        let applied = self.state().borrow().clone();
        let level = if applied.cluster.is_some() { applied.level } else { self.read().await?.level };
        if level >= needs { Ok(()) } else { Err(ProposeError::AboveLevel { needs, level }) }
    }

    /// A linearizable read: the state contains everything that was acknowledged before the call.
    pub async fn read(&self) -> Result<Arc<State>, ProposeError> {
        let mut tries = self.tries()?;
        loop {
            let why = match tries.within(self.try_read(tries.limit()).boxed()).await {
                Ok(state) => return Ok(state),
                Err(why) => why,
            };
            tries.again(why).await.map_err(ProposeError::of_a_read)?;
        }
    }

    /// Makes one attempt. Its error is the reason to report to the user, if there is one.
    async fn try_propose(&self, logged: &Logged, limit: Duration) -> Result<(LogIndex, Outcome), Option<String>> {
        let (leader, addr) = self.leader().ok_or(None)?;
        if leader == self.0.settings.node() {
            return self.propose_as_leader(logged.clone()).await.map_err(LeaderError::because);
        }
        let peer = self.0.peers.peer(leader, &addr);
        let payload = codec::encode(logged).map_err(|e| Some(e.to_string()))?;
        let answer = peer.ask(limit, Kind::Propose, payload).await;
        answer.and_then(|payload| peer.decode(&payload)).map_err(reason)
    }

    async fn try_read(&self, limit: Duration) -> Result<Arc<State>, Option<String>> {
        let (leader, addr) = self.leader().ok_or(None)?;
        let index = if leader == self.0.settings.node() {
            self.read_index_as_leader().await.map_err(LeaderError::because)?
        } else {
            let reply = self.0.peers.peer(leader, &addr).read_index(limit).await.map_err(reason)?;
            let index = reply.index;
            *self.leader_report() = reply;
            index
        };
        let mut applied = self.0.published.applied.subscribe();
        match applied.wait_for(|at| at.is_some_and(|at| at >= index)).await {
            Ok(_) => Ok(self.0.published.state.borrow().clone()),
            Err(_) => Err(Some("the state machine has ended".to_owned())),
        }
    }

    /// The state that this member has applied. The receiver is notified when it changes.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.0.published.state.subscribe()
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Takes the next step, if one is needed, towards a group of exactly these members. Only the leader can do this.
    /// Returns whether the membership is now as wanted.
    ///
    /// A new member joins as a learner and becomes a voter once it has caught up. Unwanted members are removed.
    pub async fn align_membership(&self, wanted: &BTreeMap<NodeId, SocketAddr>) -> Result<bool, ProposeError> {
        for (node, addr) in wanted {
            self.0.peers.locate(*node, &addr.to_string());
        }
        let (behind, timeout) = (self.0.peers.progress().behind(), self.0.settings.election().1 * 2);
        let Some((change, last)) = next_step(&self.0.raft, wanted, &behind, timeout).await else {
            return Ok(is_settled(&self.metrics(), wanted));
        };
        tracing::info!(%change, "the managers' membership changes");
        let work = self.0.raft.change_membership(change, false);
        match rt::timeout(self.0.settings.deadline, work).await {
            Ok(Ok(_)) => Ok(last),
            Ok(Err(RaftError::Fatal(e))) => Err(stopped(&e)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(ProposeError::NoLeader { reachable: "this manager is no longer the leader".to_owned() })
            }
            Ok(Err(RaftError::APIError(e))) => Err(ProposeError::NoLeader { reachable: e.to_string() }),
            Err(_) => Err(ProposeError::late(self.0.settings.deadline)),
        }
    }

    /// Resolves with the reason when this member cannot continue: its disk, Raft or a background task has failed. The
    /// daemon must then end, unless [`Self::ended_for_space`].
    pub async fn fatal(&self) -> String {
        // Raft reports only its own failed operations. The sync of a snapshot that is received or written can fail too.
        if mutant!(FailureUnheard) {
            return self.raft_ended().await;
        }
        let disk = async { format!("a sync of this manager's files has failed: {}", self.0.disk.failed().await) };
        match rt::select3(self.raft_ended(), disk, self.0.defect.happened()).await {
            Select3::First(why) | Select3::Second(why) | Select3::Third(why) => why,
        }
    }

    async fn raft_ended(&self) -> String {
        // The other metrics change with each write and each tick. This channel is quiet, and closes when Raft ends.
        let mut roles = self.0.raft.server_metrics();
        while roles.changed().await.is_ok() {}
        let is_ending = *self.0.ending.borrow();
        match self.metrics().running_state {
            Err(fatal) if !matches!(fatal, Fatal::Stopped) => fatal.to_string(),
            _ if is_ending => std::future::pending().await,
            _ => "Raft has ended unexpectedly: see the log of the daemon".to_owned(),
        }
    }

    /// Whether this member ended because its disk is full. No sync has failed, so it can be opened again once there is
    /// space.
    pub fn ended_for_space(&self, why: &str) -> bool {
        self.0.disk.is_sound() && (self.is_full() || why.contains(NO_SPACE))
    }

    pub async fn shutdown(&self) {
        self.0.ending.send_replace(true);
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        if rt::timeout(CLOSE_TIMEOUT, self.0.log.close()).await.is_err() {
            tracing::warn!("timed out waiting for the last write to the log, which may still be in progress");
        }
    }

    /// Resolves when this member shuts down.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut ending = self.0.ending.subscribe();
        async move {
            // An error means that the member is gone.
            let _ = ending.wait_for(|ending| *ending).await;
        }
    }

    /// Whether the node is a voter or a learner in the newest membership in this member's log.
    pub(crate) fn is_in_group(&self, node: NodeId) -> bool {
        self.0.raft.metrics().borrow_watched().membership_config.get_node(&node.0).is_some()
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.0.leadership.borrow().voters.iter().eq([&self.0.settings.node()])
    }

    pub(crate) fn term(&self) -> u64 {
        self.0.raft.metrics().borrow_watched().current_term
    }

    /// Notes a message (entries or a heartbeat) from this node. It counts only if the node is the current leader.
    pub(crate) fn heard(&self, from: NodeId, is_stalled: bool) {
        if self.0.raft.metrics().borrow_watched().current_leader == Some(from.0) {
            *self.0.led.lock() = Some((from, rt::Instant::now()));
            self.0.peers.progress().set_stalled(is_stalled);
        }
    }

    /// Time since the last message of a leader other than `sender`. Zero while this member leads with a majority.
    pub(crate) fn led_since(&self, sender: NodeId) -> Option<Duration> {
        if self.0.leadership.borrow().is_self {
            return Some(Duration::ZERO);
        }
        self.0.led.lock().filter(|(by, _)| *by != sender).map(|(_, at)| rt::Instant::now() - at)
    }

    /// Whether this member leads with a majority, or has heard another leader lately.
    pub fn is_led(&self) -> bool {
        self.led_since(self.0.settings.node()).is_some_and(|since| since < QUORUM_TIMEOUT)
    }

    /// How long after its last message a leader still counts as leading.
    pub(crate) fn lease(&self) -> Duration {
        self.0.settings.election().0
    }

    pub(crate) async fn propose_as_leader(&self, logged: Logged) -> Result<(LogIndex, Outcome), LeaderError> {
        // Refuse to log without a majority. The entry could be committed when the majority returns, long after the
        // caller got an error.
        let leads = self.0.raft.metrics().borrow_watched().state == ServerState::Leader;
        if leads && !self.is_answered().await {
            return Err(LeaderError::Unsure("no majority of the managers has answered lately".to_owned()));
        }
        if let Some(why) = self.why_not_logged(&logged.0.command) {
            return Err(LeaderError::Unsure(why.to_owned()));
        }
        let write = async {
            self.begin_timeline(&logged).await?;
            self.0.batches.write(logged).await
        };
        let written = rt::timeout(self.0.settings.deadline, write).await;
        written.unwrap_or_else(|_| Err(LeaderError::Unsure("no majority of the managers has answered".to_owned())))
    }

    pub(crate) async fn read_index_as_leader(&self) -> Result<u64, LeaderError> {
        let work = self.0.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match rt::timeout(ATTEMPT_TIMEOUT, work).await {
            Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => Err(LeaderError::NotLeader),
            Ok(Err(RaftError::Fatal(e))) => Err(LeaderError::Unsure(e.to_string())),
            Ok(Err(RaftError::APIError(_))) | Err(_) => {
                Err(LeaderError::Unsure("no majority of the managers has answered".to_owned()))
            }
        }
    }

    /// Whether a majority answers this leader. Waits briefly, because a newly elected leader has no answers yet.
    async fn is_answered(&self) -> bool {
        let mut leadership = self.leadership();
        let answered = async { leadership.wait_for(|now| now.is_self).await.is_ok() };
        matches!(rt::timeout(NEW_LEADER_TIMEOUT, answered).await, Ok(true))
    }

    fn metrics(&self) -> Metrics {
        self.0.raft.metrics().borrow_watched().clone()
    }

    fn leader(&self) -> Option<(NodeId, String)> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        Some((NodeId(leader), metrics.membership_config.get_node(&leader)?.addr.clone()))
    }
}

fn noted(done: (LogIndex, Outcome)) -> (LogIndex, Outcome) {
    tracing::debug!(index = done.0.0, is_rejected = done.1.is_err(), "applied");
    done
}
