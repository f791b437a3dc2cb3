//! The agent's session with the managers: with one of them at a time, and with the next one when that fails.

mod arrivals;
mod assignments;
mod calls;
pub(crate) mod departures;
mod flows;
mod health_report;
mod heartbeats;
mod lines;
pub(crate) mod managers;
mod merge;
mod removal;
pub(crate) mod report;
pub(crate) mod stall;
mod storing;

use rand::seq::SliceRandom;
use shoal_common::{
    Generation, NodeId,
    assignment::{Assignment, NodeAssignment},
    chain,
    directory::HostPaths,
    node::NodeDescription,
};
use shoal_proto::{Heartbeats, MAX_ASSIGNMENT_BYTES, pb::dispatcher_client::DispatcherClient};
use shoal_rt::{
    Attempts, Credentials, Removed, Tempo, connect::connect_session, introduction, passed_on, tls::Purpose,
};
use shoal_runtime::Volumes;
use std::{
    collections::BTreeSet,
    future::Future,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Channel};

use crate::{
    files::ManagerClient,
    network::progress::{Converged, LinkFacts},
    session::{
        arrivals::Arrivals, departures::Departures, managers::Managers, removal::Removal, report::Reports, stall::Stall,
    },
    store::AssignmentStore,
    surroundings::Surroundings,
};

/// How long the first heartbeat of a daemon waits for the reports on tasks that have ended.
const FIRST_REPORTS_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between attempts, if the host was removed from its cluster but has not left it.
const REMOVED_RETRY: Duration = Duration::from_secs(10);

/// A session ends after this time, and the next one begins with a new handshake and the current certificates. The time
/// is shortened at random, so that agents that connected together do not return together. Managers close connections
/// that are older than this.
const SESSION_AGE: Duration = Duration::from_secs(50 * 60);

/// A host is alone when no manager has accepted a heartbeat for this long. That outlasts an election. And after a power cut,
/// the managers need time to start too.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// How long a host that is alone stays with a manager that refuses it, if it lacks secrets.
const SECRETS_TIME: Duration = Duration::from_secs(2);

/// The state of the connection to the managers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SessionState {
    pub(crate) connected: bool,
    /// Whether the managers say that this host was removed from the cluster.
    pub(crate) removed: bool,
    /// See [`ALONE_AFTER`]. A manager without a quorum may accept a session, but no heartbeat.
    pub(crate) is_alone: bool,
}

pub(crate) struct Session {
    pub(crate) host: crate::Host,
    pub(crate) credentials: Credentials,
    pub(crate) description: NodeDescription,
    /// The facts about this host's links. Like `surroundings`, they are a part of its description that may change.
    pub(crate) found: watch::Receiver<LinkFacts>,
    pub(crate) surroundings: watch::Receiver<Surroundings>,
    pub(crate) managers: Managers,
    pub(crate) store: AssignmentStore,
    /// The newest assignment that is stored.
    pub(crate) assignment: watch::Sender<Arc<Assignment>>,
    /// The newest assignment.
    pub(crate) received: watch::Sender<Arc<Assignment>>,
    pub(crate) unstored: watch::Sender<Option<Arc<storing::Change>>>,
    pub(crate) node: watch::Sender<Option<NodeAssignment>>,
    pub(crate) session_state: watch::Sender<SessionState>,
    /// Why the last session ended, or the last attempt failed.
    pub(crate) lost: watch::Sender<String>,
    pub(crate) converged: watch::Receiver<Converged>,
    pub(crate) proxy: watch::Receiver<crate::routes::Progress>,
    pub(crate) reports: Reports,
    pub(crate) departures: Departures,
    /// The client of this session's manager, for other parts of the agent that need to call it.
    pub(crate) manager: watch::Sender<ManagerClient>,
    pub(crate) volumes: watch::Receiver<Arc<Volumes>>,
    pub(crate) mounts: watch::Receiver<crate::volumes::MadeMounts>,
    pub(crate) removed_instances: watch::Receiver<Vec<shoal_common::data::VolumeInstanceId>>,
    /// This receiver never reads, so each session's clone of it begins with a change.
    pub(crate) paths: watch::Receiver<HostPaths>,
    /// Until when heartbeats wait for the first reports. The first connection sets it.
    pub(crate) first_reports_due: OnceLock<Instant>,
    /// Signals each heartbeat that a manager has accepted.
    pub(crate) heard: Notify,
}

/// Why a session ended.
#[derive(Debug)]
enum End {
    Shutdown,
    /// A new session must begin, because this host has a new certificate or description, because this session is too
    /// old, or because its manager has too many hosts.
    Renewed,
    /// The manager says that this host was removed from the cluster.
    Removed(String),
    /// The manager says that this machine is a copy, which it has found in this boot.
    Copy(u64, String),
    /// The manager has another history than this host.
    OtherHistory(String),
    Lost(String),
}

impl End {
    fn of(own: NodeId, doing: &str, status: &Status) -> Self {
        if passed_on::is_in(status) {
            return End::Renewed;
        }
        let reason = format!(
            "{doing}: {}",
            if status.message().is_empty() { chain(status) } else { status.message().to_owned() }
        );
        if let Some(boot) = introduction::copied_in(status) {
            return End::Copy(boot, status.message().to_owned());
        }
        // A refusal that names another node is not meant for this host, and must not end its containers.
        match Removed::in_status(status) {
            Some(removed) if removed.node == own => End::Removed(reason),
            Some(_) | None if shoal_proto::lost_history::is_in(status) => End::OtherHistory(reason),
            Some(_) | None => End::Lost(reason),
        }
    }
}

impl Session {
    /// Talks to managers until `shutdown`.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let has_other_history = AtomicBool::new(false);
        tokio::select! {
            () = self.rounds(&has_other_history, shutdown) => {}
            () = self.store_changes() => {}
            () = self.notice_when_alone(&has_other_history) => {}
            () = flows::run(&self.host, self.assignment.subscribe(), self.manager.subscribe()) => {}
        }
    }

    async fn notice_when_alone(&self, has_other_history: &AtomicBool) {
        loop {
            let is_unheard = timeout(ALONE_AFTER, self.heard.notified()).await.is_err();
            // Managers of another history accept heartbeats, but replace no task.
            let is_refused = has_other_history.load(Ordering::Relaxed);
            let is_alone = is_unheard || (is_refused && !self.session_state.borrow().connected);
            self.session_state.send_if_modified(|state| std::mem::replace(&mut state.is_alone, is_alone) != is_alone);
        }
    }

    async fn rounds(&self, has_other_history: &AtomicBool, shutdown: CancellationToken) {
        let (mut tempo, mut stall) = (Tempo::default(), Stall::default());
        let (mut last, mut attempts) = (None, Attempts::default());
        let mut removal = Removal::default();
        'rounds: loop {
            let mut refusals = BTreeSet::new();
            let managers = self.managers(last);
            let known = managers.len();
            for &(asked, addr) in &managers {
                let credentials = self.credentials.clone();
                let connect = async move {
                    let channel = connect_session(Purpose::Heartbeats, addr, asked, &credentials).await;
                    channel.map(|channel| (addr, channel)).map_err(|error| chain(&error))
                };
                let connected = tokio::select! {
                    () = shutdown.cancelled() => return,
                    connected = attempts.next(asked, tempo.connect_timeout(), connect) => connected,
                    () = self.managers.announced_besides(&managers) => {
                        (last, attempts) = Default::default();
                        continue 'rounds;
                    }
                };
                let begun = Instant::now();
                let (node, addr, end) = match connected {
                    Err(why) => (asked, addr, End::Lost(why)),
                    Ok((node, (addr, channel))) => {
                        let end = self.with((node, addr), channel, &mut tempo, &mut stall, &shutdown).await;
                        if matches!(end, End::Lost(_) | End::OtherHistory(_)) {
                            shutdown.run_until_cancelled(self.fetch_secrets(node, addr)).await;
                        }
                        (node, addr, end)
                    }
                };
                let mut is_settled = false;
                if self.session_state.send_if_modified(|session_state| std::mem::take(&mut session_state.connected)) {
                    removal.accepted();
                    is_settled = tempo.served(begun.elapsed());
                }
                last = Some(node);
                if !matches!(end, End::Renewed) {
                    has_other_history.store(matches!(end, End::OtherHistory(_)), Ordering::Relaxed);
                }
                match end {
                    End::Shutdown => return,
                    End::Renewed => continue 'rounds,
                    End::Removed(reason) => {
                        refusals.insert(node);
                        self.log_failure(&format!("manager {node} at {addr} refuses this host"), reason);
                    }
                    End::Copy(boot, reason) => {
                        self.stand_down(boot).await;
                        self.log_failure(&format!("manager {node} at {addr} refuses this machine"), reason);
                    }
                    End::Lost(reason) | End::OtherHistory(reason) => {
                        self.log_failure(&format!("no session with manager {node} at {addr}"), reason);
                        if is_settled {
                            shutdown.run_until_cancelled(sleep(tempo.session_failed())).await;
                            continue 'rounds;
                        }
                    }
                }
            }
            let removed = removal.is_certain(refusals.len(), known, Instant::now());
            if removed {
                self.drop_assignment().await;
                self.session_state
                    .send_if_modified(|session_state| !std::mem::replace(&mut session_state.removed, true));
            }
            let delay = if removed { REMOVED_RETRY } else { tempo.round_failed() };
            let mut renewed = self.credentials.changes();
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = sleep(delay) => {}
                _ = renewed.changed() => {}
                () = self.managers.announced_besides(&managers) => (last, attempts) = Default::default(),
            }
        }
    }

    /// Lets the agent call a manager that has refused a session, probably for lack of a quorum.
    async fn fetch_secrets(&self, node: NodeId, addr: SocketAddr) {
        if !self.session_state.borrow().is_alone || !self.host.take_wish_for_secrets() {
            return;
        }
        let _manager = ManagerGuard(&self.manager);
        let offer = async {
            self.connect_for_calls(node, addr).await.ok()?;
            std::future::pending::<Option<()>>().await
        };
        let _ = timeout(SECRETS_TIME, offer).await;
    }

    /// Connects to a manager, and shares the client with the rest of the agent. The caller holds a [`ManagerGuard`].
    async fn connect_for_calls(
        &self,
        node: NodeId,
        addr: SocketAddr,
    ) -> Result<(DispatcherClient<Channel>, Channel), String> {
        let channel = connect_session(Purpose::Calls, addr, node, &self.credentials).await.map_err(|it| chain(&it))?;
        let client = DispatcherClient::new(channel.clone()).max_decoding_message_size(MAX_ASSIGNMENT_BYTES);
        self.manager.send_replace(Some(client.clone()));
        Ok((client, channel))
    }

    /// Logs why there is no session. A repeated reason is logged only at debug level.
    fn log_failure(&self, what: &str, reason: String) {
        self.host.standing().set_unconnected(Some(format!("{what}: {reason}")));
        if *self.lost.borrow() == reason {
            tracing::debug!("{what}: {reason}");
        } else {
            tracing::warn!("{what}: {reason}");
            self.lost.send_replace(reason);
        }
    }

    fn own(&self) -> NodeId {
        self.credentials.current().node
    }

    /// All known managers in random order, so that a thousand agents spread over them. The last one used comes last, and
    /// those that were announced come first.
    fn managers(&self, last: Option<NodeId>) -> Vec<(NodeId, SocketAddr)> {
        let mut managers = Vec::from_iter(self.managers.addresses());
        managers.shuffle(&mut rand::rng());
        let announced = self.host.announced().borrow();
        managers.sort_by_key(|(node, _)| (Some(*node) == last, !announced.contains_key(node)));
        managers
    }

    /// Runs one session to its end. Heartbeats have their own connection. Otherwise they would queue behind megabytes of
    /// assignments.
    async fn with(
        &self,
        (node, addr): (NodeId, SocketAddr),
        for_heartbeats: Channel,
        tempo: &mut Tempo,
        stall: &mut Stall,
        shutdown: &CancellationToken,
    ) -> End {
        let (mut renewed, mut found) = (self.credentials.changes(), self.found.clone());
        let mut surroundings = self.surroundings.clone();
        found.mark_unchanged();
        surroundings.mark_unchanged();
        let ((owed, owes), (has_calls, mut calls_begun)) = (watch::channel(Generation(0)), watch::channel(false));
        let arrivals = watch::Sender::<Arrivals>::default();
        let calls = async {
            let (client, channel) = match self.connect_for_calls(node, addr).await {
                Ok(connected) => connected,
                Err(why) => return End::Lost(why),
            };
            self.host.standing().set_manager(node, addr);
            has_calls.send_replace(true);
            let (first, has_first) = watch::channel(None);
            let assignments = async {
                self.first_reports().await;
                self.assignments((node, addr), client.clone(), (owed, first), &arrivals, stall).await
            };
            tokio::select! {
                end = assignments => end,
                end = self.note_connected(has_first) => end,
                end = self.confirm_departures(client.clone()) => end,
                end = self.report(client.clone()) => end,
                end = self.lines((node, addr), channel) => end,
            }
        };
        // Heartbeats do not wait for the second handshake, except for the first reports of a daemon.
        let heartbeats = async {
            drop(calls_begun.wait_for(|has_calls| *has_calls || self.first_reports_due.get().is_some()).await);
            self.first_reports().await;
            self.heartbeats(Heartbeats::new(for_heartbeats), owes, &arrivals, tempo).await
        };
        let _manager = ManagerGuard(&self.manager);
        let age = SESSION_AGE.mul_f64(rand::random_range(0.75..1.0));
        tokio::select! {
            () = shutdown.cancelled() => End::Shutdown,
            _ = renewed.changed() => End::Renewed,
            () = sleep(age) => End::Renewed,
            // A host describes itself only at the beginning of a session.
            Ok(()) = found.changed() => End::Renewed,
            Ok(()) = surroundings.changed() => End::Renewed,
            end = calls => end,
            end = heartbeats => end,
        }
    }

    /// Waits until the managers know which tasks have ended while no daemon ran. A heartbeat, or a request for
    /// assignments, would make them take the dead tasks of a rebooted host for serving ones, and cancel their successors.
    async fn first_reports(&self) {
        let due = *self.first_reports_due.get_or_init(|| Instant::now() + FIRST_REPORTS_TIMEOUT);
        let _ = timeout_at(due, self.reports.ends_acknowledged()).await;
    }
}

/// Clears the shared client of the manager when its session ends.
struct ManagerGuard<'s>(&'s watch::Sender<ManagerClient>);

impl Drop for ManagerGuard<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

async fn deadline<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    match timeout(limit, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded(format!("no answer within {} ms", limit.as_millis()))),
    }
}
