//! This host's membership in a cluster. `init`, `join` and `leave` change it, one at a time.

mod activate;
mod active;
mod address;
mod certificate;
mod departure;
mod entry;
mod joined;
mod joining;
mod kept_log;
mod leave;
mod recovery;
mod rejoin;
mod role;
mod unlock;

use anyhow::Context;
use shoal_agent::{Disk, Guests, Host};
use shoal_common::{
    NodeId, Timestamp,
    build::Build,
    finding::Code,
    node::{Availability, NodeDescription, Role},
};
use shoal_manager::{
    Encryption, Fault, Heard, Level, Manager, ManagerHandle, NO_CLUSTER, blobs::Blobs, membership::bootstrap, raise,
};
use shoal_proto::pb::{self};
use shoal_rt::not_a_manager;
use shoal_rt::{
    Credentials, Fatal, Identity, JoinToken,
    apart::{self, Threads},
    durable,
    incoming::{self, Connection},
};
use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};
use tokio::sync::{Mutex, mpsc, watch};
use tonic::{Status, transport::Channel};

use crate::{
    config::Config,
    dial::{SharedDial, any_manager},
    membership::{
        joined::{AddressOrigin, Joined, Stage},
        role::remove_dir,
    },
};
use active::Active;
pub(crate) use leave::forget;
pub(crate) use role::copy_message;

/// How long a manager may take to answer a join, which needs a write to the Raft log.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a host may take for its first session after a join. The managers count a new one as down after 30 s.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the leader may take to reach a new manager. It is long enough for an election.
const REACHED_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the local socket waits for a manager to open its log, before it answers that this host is not a manager.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a daemon that is asked to end waits for the managers to record that.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The answer to calls on a host that was removed from its cluster.
pub(crate) const REMOVED: &str = "this host was removed from its cluster: run shoal leave";

pub(crate) struct Cluster {
    pub(crate) build: Build,
    config: Config,
    host: Host,
    disk: Disk,
    blobs: Blobs,
    slot: watch::Sender<Option<Manager>>,
    handle: ManagerHandle,
    heard: Heard,
    fatal: Fatal,
    threads: Threads,
    /// Passes connections of remote users to their server, which outlives memberships.
    users: mpsc::Sender<io::Result<Connection>>,
    active: Mutex<Option<Active>>,
    dial: SharedDial,
}

/// The parsed arguments of `shoal init`.
pub(crate) struct Init {
    pub(crate) advertise_addr: String,
    pub(crate) address_pools: Vec<ipnet::Ipv4Net>,
    pub(crate) subnet_prefix_len: u8,
    pub(crate) data_path_port: Option<u16>,
    pub(crate) encryption: Encryption,
    pub(crate) availability: Availability,
}

pub(crate) struct Initialised {
    pub(crate) node: NodeId,
    pub(crate) worker_token: JoinToken,
    pub(crate) manager_token: JoinToken,
    pub(crate) control_addr: SocketAddr,
    pub(crate) warnings: Vec<String>,
}

/// The cluster part of `shoal info`.
pub(crate) struct Standing {
    pub(crate) node: NodeId,
    pub(crate) role: Role,
    pub(crate) control_addr: SocketAddr,
    pub(crate) expires: Timestamp,
    pub(crate) agent: shoal_agent::AgentStatus,
}

impl Cluster {
    pub(crate) fn new(
        config: Config,
        build: Build,
        host: Host,
        fatal: Fatal,
        threads: Threads,
        users: mpsc::Sender<io::Result<Connection>>,
    ) -> Self {
        let (slot, handle) = shoal_manager::handle();
        let (heard, active) = (Heard::default(), Mutex::new(None));
        let joined = config.joined();
        let disk = Disk::new(host.clone(), config.image_marks, move || joined.try_exists().unwrap_or(true));
        let blobs = Blobs::new(config.uploads_dir(), config.upload_quota_bytes);
        let dial = SharedDial::default();
        Self { build, config, host, disk, blobs, slot, handle, heard, fatal, threads, users, active, dial }
    }

    pub(crate) fn handle(&self) -> ManagerHandle {
        self.handle.clone()
    }

    pub(crate) fn host(&self) -> &Host {
        &self.host
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn blobs(&self) -> Blobs {
        self.blobs.clone()
    }

    pub(crate) fn storage(&self) -> shoal_manager::snapshots::Storage {
        shoal_manager::snapshots::Storage { restic: self.host.restic().clone(), blobs: self.blobs() }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Waits until a manager has read its log, for at most [`OPEN_TIMEOUT`]. Calls that need a manager wait until then
    /// too.
    pub(crate) async fn settle(&self, role: Option<Role>) {
        if role == Some(Role::Manager) {
            let _ = tokio::time::timeout(OPEN_TIMEOUT, self.handle.settled()).await;
        }
        self.handle.set_known();
    }

    /// Restores the membership at a start of the daemon. Returns the host's role, or `None` if it is in no cluster.
    pub(crate) async fn resume(&self) -> anyhow::Result<Option<Role>> {
        self.resume_in(&mut *self.active.lock().await).await
    }

    /// Makes this host again the manager whose log its last leave has set aside.
    pub(crate) async fn undo_leave(&self) -> Result<(), Status> {
        let mut active = self.active.lock().await;
        self.not_yet_in(active.as_ref())?;
        kept_log::bring_back(&self.config, &self.host).map_err(failed)?;
        self.resume_in(&mut active).await.map_err(failed)?;
        drop(active);
        let _ = tokio::time::timeout(OPEN_TIMEOUT, self.handle.settled()).await;
        Ok(())
    }

    async fn resume_in(&self, active: &mut Option<Active>) -> anyhow::Result<Option<Role>> {
        let identity = Identity::load(&self.config.identity()).context("cannot read this host's identity")?;
        let path = self.config.joined();
        let joined = Joined::find(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let begun = joined.as_ref().is_some_and(|joined| joined.stage != Stage::Member);
        let (identity, joined) = match (identity, joined) {
            (Some(identity), Some(joined)) if joined.stage != Stage::Leaving => {
                (identity, self.entered(joined).context("cannot record that this host is in its cluster")?)
            }
            (Some(_), Some(_)) => {
                self.clear().await?;
                return Ok(None);
            }
            (Some(_), None) => {
                anyhow::bail!("{} is missing, but this host has an identity: restore the file", path.display())
            }
            // A crash in the middle of `init`, `join` or `leave` has left these files, and nothing needs them.
            (None, joined) if begun || (joined.is_none() && !self.config.raft_dir().exists()) => {
                if let Err(error) = self.clear().await {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "cannot remove everything that an earlier cluster left on this host"
                    );
                }
                return Ok(None);
            }
            (None, _) => {
                // A file system may not be mounted yet, or somebody may have moved a file. The rest may be the only
                // copy of the cluster's state, so do not touch it.
                let why = format!(
                    "{}: {} is missing, but this host is in a cluster, because {} or {} exists. Nothing \
                     was changed. To recover, restore the file and restart the daemon. To give this host up instead, \
                     run 'shoal leave --force'",
                    Code::IdentityMissing,
                    self.config.identity().display(),
                    path.display(),
                    self.config.raft_dir().display(),
                );
                tracing::error!(why, "this host has lost its identity");
                self.handle.set_fault(Some(Fault { why, lasting: true }));
                return Ok(None);
            }
        };
        let listener = incoming::listen(self.config.listen_addr)?;
        let (joined, description) = self.located(joined).await?;
        let role = identity.role;
        *active = Some(self.activate(Credentials::new(identity), joined, description, listener, None));
        Ok(Some(role))
    }

    pub(crate) async fn standing(&self) -> Option<Standing> {
        self.active.lock().await.as_ref().map(|active| {
            let identity = active.credentials.current();
            Standing {
                node: identity.node,
                role: identity.role,
                control_addr: active.control_addr,
                expires: identity.expires,
                agent: active.agent.status(),
            }
        })
    }

    pub(crate) async fn init(&self, init: Init) -> Result<Initialised, Status> {
        let mut active = self.active.lock().await;
        self.not_yet_in(active.as_ref())?;
        let (control_addr, origin) = self.control_addr(&init.advertise_addr, None).await?;
        let description = self.describe(control_addr, origin).await.map_err(failed)?;
        let data_path_port = init.data_path_port.unwrap_or(self.config.data_path_port);
        if init.encryption.by_default
            && let Some(link) = self.host.kernel().foreign_vxlan(data_path_port).await.map_err(failed)?
        {
            return Err(Status::failed_precondition(format!(
                "the VXLAN link {link:?} of this host has UDP port {data_path_port}, which the cluster's tunnels need: choose \
                 another one with 'shoal init --data-path-port PORT'"
            )));
        }
        let founding = bootstrap::Founding {
            incarnation: bootstrap::new_incarnation(),
            description: description.clone(),
            address_pools: init.address_pools,
            subnet_prefix_len: init.subnet_prefix_len,
            data_path_port,
            encryption: init.encryption,
            availability: init.availability,
        };
        let incarnation = founding.incarnation.clone();
        let (dir, heartbeat) = (self.config.raft_dir(), self.config.raft_heartbeat);
        let founded = async move { bootstrap::found(&dir, founding, heartbeat).await };
        let mut done =
            self.enter_first(&mut active, bootstrap::FIRST, description, origin, incarnation, founded).await?;
        done.warnings.extend(self.warning_of_choice(&init.advertise_addr, control_addr.ip()).await);
        Ok(done)
    }

    /// Makes this host the first manager of a cluster, which `founded` creates in the directory of the log.
    async fn enter_first(
        &self,
        active: &mut Option<Active>,
        first: NodeId,
        description: NodeDescription,
        origin: AddressOrigin,
        incarnation: String,
        founded: impl Future<Output = Result<bootstrap::Founded, bootstrap::Error>> + Send + 'static,
    ) -> Result<Initialised, Status> {
        let control_addr = description.control_addr;
        let listener = self.listen()?;
        remove_dir(&self.config.raft_dir()).map_err(failed)?;
        self.host.delete_stored_assignment().map_err(failed)?;
        let joined = Joined {
            join_key: None,
            control_addr,
            managers: BTreeMap::from([(first, control_addr)]),
            incarnation: Some(incarnation),
            stage: Stage::Entering,
            origin: Some(origin),
        };
        joined.store(&self.config.joined()).map_err(failed)?;
        let founded = apart::on(&self.threads.raft, founded).await.map_err(|error| {
            // Remove what the failed attempt has written.
            let _ = remove_dir(&self.config.raft_dir());
            let _ = durable::remove(&self.config.joined());
            Status::from(error)
        })?;
        let identity = founded.manager.credentials.current();
        let node = identity.node;
        identity.store(&self.config.identity()).map_err(failed)?;
        let joined = self.entered(joined).map_err(failed)?;
        let credentials = founded.manager.credentials.clone();
        *active = Some(self.activate(credentials, joined, description, listener, Some(founded.manager)));
        // Wait for the manager, because the user's next command may need it.
        self.handle.settled().await;
        let (worker_token, manager_token) = (founded.worker_token, founded.manager_token);
        Ok(Initialised { node, worker_token, manager_token, control_addr, warnings: Vec::new() })
    }

    /// Marks the membership as complete once the identity is stored. Without this, a host that loses its identity later
    /// would delete its log, and a host that leaves would join again as the node that has left.
    fn entered(&self, mut joined: Joined) -> io::Result<Joined> {
        if joined.stage == Stage::Entering {
            joined.stage = Stage::Member;
            joined.store(&self.config.joined())?;
        }
        joining::forget(&self.config.joining());
        Ok(joined)
    }

    fn not_yet_in(&self, active: Option<&Active>) -> Result<(), Status> {
        match (active, self.handle.fault()) {
            (None, None) => Ok(()),
            (None, Some(fault)) => Err(Status::failed_precondition(fault.why)),
            (Some(active), _) if leave::is_only_manager(&active.credentials, &active.agent) => {
                Err(Status::failed_precondition(format!(
                    "this host is in a cluster already, as {}; {}. To end that cluster, run 'shoal leave --force'",
                    active.credentials.current().node,
                    leave::ONLY_MANAGER
                )))
            }
            (Some(active), _) => Err(Status::failed_precondition(format!(
                "this host is in a cluster already, as {}: run 'shoal leave' first, on a manager with --force",
                active.credentials.current().node
            ))),
        }
    }

    /// Connects to any manager, with this host's certificate.
    pub(crate) async fn to_a_manager(&self) -> Result<Channel, Status> {
        let (credentials, managers) = {
            let active = self.active.lock().await;
            let Some(active) = active.as_ref() else {
                return Err(not_a_manager::status(NO_CLUSTER));
            };
            if active.agent.status().removed {
                return Err(not_a_manager::status(REMOVED));
            }
            (active.credentials.clone(), active.agent.managers())
        };
        self.dial.connect(Box::pin(async move { any_manager(&credentials, managers).await })).await
    }

    /// A warning about this host for `shoal info`, or an empty text.
    pub(crate) fn warning(&self) -> String {
        let copies = self.host.standing().copies().join(", ");
        if !copies.is_empty() {
            return format!(
                "{}: the machine at {copies} is a copy of this one, and is refused: run 'shoal leave' there",
                Code::HostCopied
            );
        }
        let Ok(manager) = self.handle.manager() else { return String::new() };
        if !manager.consensus.is_led() {
            let applied = manager.consensus.state().borrow().applied;
            return format!(
                "the managers have no quorum, because most of them do not answer; this one knows the log up to entry \
                 {applied}. To recover, {}",
                Code::NoQuorum.remedy()
            );
        }
        if let Some(why) = raise::refusal(&manager.consensus.state().borrow()) {
            return why;
        }
        let dir = self.config.raft_dir();
        match manager.consensus.space() {
            Level::Low(percent) => {
                format!("the disk of the managers' log is {percent} % full: free some space below {}", dir.display())
            }
            Level::Full => format!(
                "{}: the disk of the managers' log is full, so this manager cannot lead: free some space in {}",
                Code::LogDiskFull,
                dir.display()
            ),
            Level::Enough => String::new(),
        }
    }

    /// The containers of other runtimes on this host.
    pub(crate) async fn guests(&self) -> Result<Guests, Status> {
        let active = self.active.lock().await;
        active.as_ref().map(|active| active.agent.guests()).ok_or_else(|| not_a_manager::status(NO_CLUSTER))
    }

    /// The containers of this host, from its own records.
    pub(crate) async fn own_containers(&self) -> Option<pb::ListContainersReply> {
        self.active.lock().await.as_ref()?.agent.containers()
    }

    /// Connects to another host, with this manager's certificate. Returns `None` if `node` is this host. A call that
    /// `sends_stream` gets a connection of its own.
    pub(crate) async fn to_node(&self, node: NodeId, sends_stream: bool) -> Result<Option<Channel>, Status> {
        if self.standing().await.is_some_and(|standing| standing.node == node) {
            return Ok(None);
        }
        let manager = self.handle.manager()?;
        let addr = manager.consensus.state().borrow().nodes.get(&node).map(|n| n.description.control_addr);
        let addr = addr.ok_or_else(|| Status::not_found(format!("there is no {node}")))?;
        let why = |why| Status::unavailable(format!("{} cannot be reached at {addr}: {why}", self.node_name(node)));
        let lines = &manager.lines;
        let connected = if sends_stream { lines.connect_apart(node).await } else { lines.connect(node).await };
        connected.map(Some).map_err(why)
    }

    /// The name of a node for a message. A host that is not a manager knows only its id.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        match self.handle.manager() {
            Ok(manager) => manager.consensus.state().borrow().node_name(node),
            Err(_) => node.to_string(),
        }
    }

    /// Tells the managers that this daemon will be back, unless the host is leaving. A manager's Raft must still run.
    pub(crate) async fn announce_restart(&self) {
        let announced = async {
            let agent = self.active.lock().await.as_ref().filter(|it| !it.is_leaving).map(|it| it.agent.clone());
            match agent.filter(|agent| !agent.status().removed) {
                Some(agent) => agent.announce_restart().await.map_err(|status| status.message().to_owned()),
                None => Ok(()),
            }
        };
        let outcome = tokio::time::timeout(ANNOUNCE_TIMEOUT, announced).await;
        if let Err(why) = outcome.unwrap_or_else(|_| Err(format!("no answer within {ANNOUNCE_TIMEOUT:?}"))) {
            tracing::warn!(why, "cannot tell the managers that this daemon restarts; they may replace its tasks");
        }
    }

    /// Ends the membership's tasks for a stop of the daemon. Containers and their networks keep running.
    pub(crate) async fn end(&self) {
        if let Some(active) = self.active.lock().await.take() {
            active.end().await;
        }
    }
}

/// Converts an error that the state of this host has caused into a status, with its chain of causes.
pub(crate) fn failed(error: impl Into<anyhow::Error>) -> Status {
    Status::failed_precondition(format!("{:#}", error.into()))
}
