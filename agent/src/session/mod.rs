//! The agent's session with the managers: with one of them at a time, and with the next one when that fails.

mod arrivals;
mod calls;
pub(crate) mod departures;
mod flows;
mod health_report;
pub(crate) mod managers;
mod merge;
mod removal;
pub(crate) mod report;
pub(crate) mod stall;

use rand::seq::SliceRandom;
use shoal_common::{
    Generation, NodeId,
    assignment::{Assignment, AssignmentDelta, NodeAssignment},
    chain,
    directory::HostPaths,
    node::NodeDescription,
};
use shoal_proto::{
    Heartbeats, MAX_ASSIGNMENT_BYTES,
    parts::Joined,
    pb::{self, assignments_reply::Kind, dispatcher_client::DispatcherClient},
};
use shoal_rt::{Attempts, Credentials, Removed, Tempo, connect::connect_session, passed_on, tls::Purpose};
use shoal_runtime::Volumes;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    net::SocketAddr,
    sync::{Arc, OnceLock},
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
        arrivals::Arrivals, departures::Departures, health_report::LastHealthReport, managers::Managers, merge::merged,
        removal::Removal, report::Reports, stall::Stall,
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
    pub(crate) assignment: watch::Sender<Arc<Assignment>>,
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
        // A refusal that names another node is not meant for this host, and must not end its containers.
        match Removed::in_status(status) {
            Some(removed) if removed.node == own => End::Removed(reason),
            Some(_) | None => End::Lost(reason),
        }
    }
}

impl Session {
    /// Talks to managers until `shutdown`.
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        tokio::select! {
            () = self.rounds(shutdown) => {}
            () = self.notice_when_alone() => {}
            () = flows::run(&self.host, self.assignment.subscribe(), self.manager.subscribe()) => {}
        }
    }

    async fn notice_when_alone(&self) {
        loop {
            let is_alone = timeout(ALONE_AFTER, self.heard.notified()).await.is_err();
            self.session_state.send_if_modified(|state| std::mem::replace(&mut state.is_alone, is_alone) != is_alone);
        }
    }

    async fn rounds(&self, shutdown: CancellationToken) {
        let (mut tempo, mut stall) = (Tempo::default(), Stall::default());
        let (mut last, mut attempts) = (None, Attempts::default());
        let mut removal = Removal::default();
        'rounds: loop {
            let mut refusals = BTreeSet::new();
            let managers = self.managers(last);
            let known = managers.len();
            for (asked, addr) in managers {
                let credentials = self.credentials.clone();
                let connect = async move {
                    let channel = connect_session(Purpose::Heartbeats, addr, asked, &credentials).await;
                    channel.map(|channel| (addr, channel)).map_err(|error| chain(&error))
                };
                let connected =
                    shutdown.run_until_cancelled(attempts.next(asked, tempo.connect_timeout(), connect)).await;
                let begun = Instant::now();
                let (node, addr, end) = match connected {
                    None => return,
                    Some(Err(why)) => (asked, addr, End::Lost(why)),
                    Some(Ok((node, (addr, channel)))) => {
                        let end = self.with((node, addr), channel, &mut tempo, &mut stall, &shutdown).await;
                        if matches!(end, End::Lost(_)) {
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
                match end {
                    End::Shutdown => return,
                    End::Renewed => continue 'rounds,
                    End::Removed(reason) => {
                        refusals.insert(node);
                        self.log_failure(&format!("manager {node} at {addr} refuses this host"), reason);
                    }
                    End::Lost(reason) => {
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
            let channel = connect_session(Purpose::Calls, addr, node, &self.credentials).await.ok()?;
            self.manager
                .send_replace(Some(DispatcherClient::new(channel).max_decoding_message_size(MAX_ASSIGNMENT_BYTES)));
            std::future::pending::<Option<()>>().await
        };
        let _ = timeout(SECRETS_TIME, offer).await;
    }

    /// Logs why there is no session. A repeated reason is logged only at debug level.
    fn log_failure(&self, what: &str, reason: String) {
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

    /// All known managers in random order, so that a thousand agents spread over them. The last one used comes last.
    fn managers(&self, last: Option<NodeId>) -> Vec<(NodeId, SocketAddr)> {
        let mut managers = Vec::from_iter(self.managers.addresses());
        managers.shuffle(&mut rand::rng());
        managers.sort_by_key(|(node, _)| Some(*node) == last);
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
            let channel = match connect_session(Purpose::Calls, addr, node, &self.credentials).await {
                Ok(channel) => channel,
                Err(error) => return End::Lost(chain(&error)),
            };
            let client = DispatcherClient::new(channel).max_decoding_message_size(MAX_ASSIGNMENT_BYTES);
            self.manager.send_replace(Some(client.clone()));
            has_calls.send_replace(true);
            let assignments = async {
                self.first_reports().await;
                self.assignments(client.clone(), owed, &arrivals, stall).await
            };
            tokio::select! {
                end = assignments => end,
                end = self.confirm_departures(client.clone()) => end,
                end = self.report(client.clone()) => end,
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

    /// Receives assignments until the stream fails. Sets `owed` to the newest generation that the manager wants
    /// acknowledged.
    async fn assignments(
        &self,
        mut client: DispatcherClient<Channel>,
        owed: watch::Sender<Generation>,
        arrivals: &watch::Sender<Arrivals>,
        stall: &mut Stall,
    ) -> End {
        let LinkFacts { underlay_mtu, keys } = self.found.borrow().clone();
        let Surroundings { underlay, unplugged, routes, own, floating, mut conditions, unreached } =
            self.surroundings.borrow().clone();
        conditions.extend(stall.condition());
        let description = NodeDescription {
            underlay_mtu,
            keys,
            underlay,
            unplugged,
            routes,
            own,
            floating,
            conditions,
            unreached,
            ..self.description.clone()
        };
        let held = pb::Assignment::from(Assignment::clone(&self.assignment.borrow().clone()));
        let request = pb::AssignmentsRequest {
            description: Some(description.into()),
            have_generation: held.generation,
            have_digest: shoal_proto::convert::digest(&held),
            takes_patches: true,
        };
        let mut stream = match client.assignments(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) => return End::of(self.own(), "cannot request assignments", &status),
        };
        let mut joined = Joined::default();
        loop {
            arrivals.send_modify(|it| it.set_waiting(true));
            let message = stream.message().await;
            arrivals.send_modify(|it| it.set_waiting(false));
            let taken = match message {
                Ok(Some(message)) => match joined.add(message) {
                    Ok(None) => continue,
                    Ok(Some(message)) => self.take(message).await.map_err(End::Lost),
                    Err(error) => Err(End::Lost(format!("its assignment is invalid: {error}"))),
                },
                Ok(None) => return End::Lost("it closed the stream of assignments".to_owned()),
                Err(status) => Err(End::of(self.own(), "the stream of assignments failed", &status)),
            };
            let acknowledge = match taken {
                Ok(_) if stall.end() => return End::Renewed,
                Ok(acknowledge) => acknowledge,
                Err(end) => {
                    if let End::Lost(why) = &end {
                        stall.failed(why);
                    }
                    return end;
                }
            };
            if acknowledge {
                owed.send_replace(self.assignment.borrow().generation);
            }
            self.session_state.send_if_modified(|session_state| {
                let now = SessionState { connected: true, removed: false, ..*session_state };
                std::mem::replace(session_state, now) != now
            });
        }
    }

    /// Applies a message to the assignment, stores the result, and publishes it. Returns whether the manager wants an
    /// acknowledgement.
    async fn take(&self, message: pb::AssignmentsReply) -> Result<bool, String> {
        let kind = message.kind.ok_or("it sent an empty assignment")?;
        let (before, whole) = (self.assignment.borrow().clone(), matches!(kind, Kind::Complete(_)));
        let (held, is_removed) = (Arc::clone(&before), self.session_state.borrow().removed);
        // Merging a large assignment takes long, and would delay the heartbeats that this task sends.
        let merged = tokio::task::spawn_blocking(move || merged(&held, kind, is_removed)).await;
        let (next, delta) = merged.map_err(|error| error.to_string())??;
        if next.node.as_ref().is_none_or(|n| n.id != self.credentials.current().node) {
            return Err("it sent the assignment of another node".to_owned());
        }
        for (task, row) in &delta.tasks.upsert {
            tracing::debug!(index = next.generation.0, %task, name = row.name, desired = ?row.desired, "assigned");
        }
        self.reports.compare_health(&next, delta.tasks.upsert.keys().copied());
        let next = Arc::new(next);
        // Store a higher generation even if nothing else has changed: it shows how far the managers' log has come.
        if next.generation > before.generation || !delta.changes_nothing(&before) {
            self.remember(next.clone(), delta).await?;
        }
        if whole {
            self.reports.compare(&next);
        }
        self.node.send_if_modified(|node| {
            let news = *node != next.node;
            node.clone_from(&next.node);
            news
        });
        self.assignment.send_replace(next);
        self.host.announced().send_modify(BTreeMap::clear);
        Ok(message.acknowledge)
    }

    /// Empties the assignment of a host that was removed. The cluster runs its tasks elsewhere, so they would run
    /// twice.
    async fn drop_assignment(&self) {
        let present = self.assignment.borrow().clone();
        let node = present.node.clone().map(|node| NodeAssignment { floating: BTreeMap::new(), proxy: None, ..node });
        let empty = Assignment { generation: present.generation, node, ..Assignment::default() };
        if empty == *present {
            return;
        }
        let delta = AssignmentDelta::between(&present, &empty);
        let empty = Arc::new(empty);
        if let Err(error) = self.remember(empty.clone(), delta).await {
            tracing::error!(
                error,
                "cannot store that this host was removed; after a restart it would run its tasks again"
            );
        }
        self.assignment.send_replace(empty);
    }

    /// Stores an assignment before the host acts on it. Otherwise a restarted host would accept an older one from a
    /// manager that lags. A full disk is no error.
    async fn remember(&self, assignment: Arc<Assignment>, delta: AssignmentDelta) -> Result<(), String> {
        let store = self.store.clone();
        match tokio::task::spawn_blocking(move || store.store(&assignment, &delta)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                Err(format!("cannot store its assignment, so this host does not act on it: {}", chain(&error)))
            }
            Err(error) => Err(format!("cannot store its assignment, so this host does not act on it: {error}")),
        }
    }

    /// Sends a heartbeat in each period, and an extra one as soon as the host has applied a generation that it `owes`.
    async fn heartbeats(
        &self,
        mut client: Heartbeats,
        mut owes: watch::Receiver<Generation>,
        arrivals: &watch::Sender<Arrivals>,
        tempo: &mut Tempo,
    ) -> End {
        let mut sent = LastHealthReport::default();
        loop {
            let begun = Instant::now();
            let health_report = sent.next(&self.host, self.credentials.current().expires);
            let request = {
                let converged = self.converged.borrow();
                pb::HeartbeatRequest {
                    applied_generation: self.proxy.borrow().limit(converged.seen).0,
                    failed_operations: converged.failed_operations,
                    checkup: health_report,
                }
            };
            let acknowledged = Generation(request.applied_generation);
            // A busy manager may take a while, but the agent must leave a dead one well within the node timeout (5
            // periods).
            match deadline(tempo.period() * 2, client.send(request)).await {
                Ok(reply) => {
                    self.heard.notify_one();
                    tempo.follow(Duration::from_millis(reply.period_ms));
                    let is_missing =
                        reply.has_no_stream || Generation(reply.sent_generation) > self.assignment.borrow().generation;
                    if arrivals.send_if_modified(|it| it.is_overdue(is_missing, tempo.period(), Instant::now())) {
                        return End::Lost("the assignments that it sends do not arrive".to_owned());
                    }
                }
                Err(status) => return End::of(self.own(), "it did not accept a heartbeat", &status),
            }
            let applied = async {
                let owed = owes.wait_for(|owed| *owed > acknowledged).await.map(|owed| *owed);
                match owed {
                    Ok(owed) => {
                        drop(self.converged.clone().wait_for(|converged| converged.seen >= owed).await);
                        drop(self.proxy.clone().wait_for(|proxy| proxy.limit(owed) == owed).await);
                    }
                    // The stream of assignments has ended, and so does the session.
                    Err(_) => std::future::pending().await,
                }
            };
            let _ = timeout_at(begun + tempo.period(), applied).await;
        }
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
