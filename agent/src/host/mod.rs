//! This host: its containers, kernel and resolver. It exists whether or not the host is in a cluster.

mod description;
mod leave;
mod standing;
mod tunnel_key;

use parking_lot::Mutex;
use shoal_common::{
    Invalid, NetworkId, NodeId, WorkloadId,
    assignment::{
        Assignment, GuestAssignment,
        backends::{Observed, Serving},
    },
    directory::HostPaths,
    guest::{GuestKey, Wiring},
    lan::LanAddresses,
    task::TaskState,
};
use shoal_kernel::{Kernel, KernelConfig, load_br_netfilter};
use shoal_restic::Restic;
use shoal_runtime::{Runtime, RuntimeConfig, SupervisorProgram, boot_id};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

use crate::{
    attach::AttachWaiters,
    boot::Boot,
    health::HealthReport,
    kept_logs::KeptLogs,
    network_check::Checks,
    proxy,
    resolver::Client,
    shutdown::{self, Shutdown},
    snapshot_contents::SnapshotContents,
    store::{self, AssignmentStore},
    yielded::Yielded,
};

pub use standing::Standing;

/// The paths of a host. Two hosts on one machine need different directories, cgroups and network namespaces.
#[derive(Debug, Clone)]
pub struct HostConfig {
    /// Images, containers and the stored assignment. Survives a reboot.
    pub data_dir: PathBuf,
    /// Locks of running containers, and network namespaces. A reboot must empty it.
    pub run_dir: PathBuf,
    /// The parent cgroup of all containers, and of the proxy.
    pub cgroup_parent: String,
    /// The program to start as `PROGRAM resolve RUN_DIR RESOLV_CONF` for the resolver, as `PROGRAM proxy …` for routes, as
    /// `PROGRAM float RUN_DIR` for floating addresses, and as `PROGRAM tunnel …` for each WireGuard link, if the kernel has none.
    pub program: PathBuf,
    pub supervisor: SupervisorProgram,
    /// The proxy's memory limit; default: a share of the host's memory.
    pub proxy_memory_bytes: Option<u64>,
    /// The host's network namespace; default: that of the calling thread.
    pub host_ns: Option<PathBuf>,
    /// The host's own resolv.conf, with the upstream DNS servers.
    pub resolv_conf: PathBuf,
    /// An address of the host at which the resolver also answers clients that are not containers.
    pub dns_listen: Option<SocketAddr>,
    /// How long containers may be frozen for a snapshot.
    pub snapshot_pause_max: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot open the container runtime")]
    Runtime(#[source] shoal_runtime::Error),
    #[error("cannot access the kernel's network configuration")]
    Kernel(#[source] shoal_kernel::Error),
    #[error("cannot read the host's network")]
    Network(#[source] shoal_kernel::Error),
    #[error("cannot create the directory {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot protect the directory {}", path.display())]
    Protect {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot generate a key for this host's tunnel")]
    TunnelKey(#[source] io::Error),
    #[error("cannot read the boot id of this host")]
    Boot(#[source] io::Error),
    #[error("cannot read how much memory this host has from /proc/meminfo")]
    Memory(#[source] io::Error),
    #[error(transparent)]
    Bridge(Invalid),
    #[error("this host's hostname cannot be used")]
    Hostname(#[source] Invalid),
    #[error("cannot delete the stored assignment")]
    Forget(#[from] store::Error),
    #[error("cannot remove all of shoal's state from this host: {}", .0.join("; "))]
    NotCleared(Vec<String>),
}

/// Handle on a host. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Host(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    runtime: Runtime,
    kernel: Kernel,
    resolver: Client,
    program: PathBuf,
    data_dir: PathBuf,
    run_dir: PathBuf,
    access_log_dir: PathBuf,
    tunnel_key: PathBuf,
    cgroup_parent: String,
    proxy_memory_bytes: u64,
    kept_logs: KeptLogs,
    snapshot_contents: SnapshotContents,
    kernel_boot: String,
    boot: Boot,
    standing: Standing,
    dns_listen: Option<SocketAddr>,
    restic: Restic,
    snapshot_pause_max: Duration,
    store: AssignmentStore,
    waiting: AttachWaiters,
    checks: Checks,
    yielded: Yielded,
    health_report: watch::Sender<HealthReport>,
    history: watch::Sender<crate::history::History>,
    repairs: AtomicU64,
    shutdown: Shutdown,
    /// Whether secrets or certificates are lacking, which even a manager without a quorum can send.
    lacks_secrets: AtomicBool,
    /// Guests that their runtimes have released, and that are still assigned.
    released: watch::Sender<BTreeSet<GuestKey>>,
    /// The addresses for which another machine has answered, as the managers have last acknowledged them.
    answered: watch::Sender<LanAddresses>,
    /// The addresses of managers that they have announced, or that a user has named. See `Managers::addresses`.
    announced: watch::Sender<BTreeMap<NodeId, SocketAddr>>,
    /// What this host knows about the backends on other hosts.
    observed: watch::Sender<Observed>,
    /// See [`Host::set_has_manager`]. It changes only under the lock of `observed`.
    has_manager: AtomicBool,
    /// The tasks whose present process runs and passes its checks. `None` until the agent has looked.
    working: watch::Sender<Option<BTreeSet<WorkloadId>>>,
    /// What this host has found at the paths that services mount.
    paths: watch::Sender<HostPaths>,
    /// The assignment of the running agent. It is empty if no agent runs.
    assignment: Mutex<watch::Receiver<Arc<Assignment>>>,
    /// Its newest assignment, which the network follows. It is ahead of the other one until it is stored.
    received: Mutex<watch::Receiver<Arc<Assignment>>>,
    networks: Mutex<Option<Box<dyn Networks>>>,
    task_states: Mutex<Option<Box<dyn TaskStates>>>,
}

/// What the running agent knows of its tasks. The managers may not have heard it yet.
pub(crate) trait TaskStates: std::fmt::Debug + Send {
    fn state_of(&self, task: WorkloadId) -> Option<TaskState>;
}

/// How far the running agent has brought the networks of its containers.
pub(crate) trait Networks: std::fmt::Debug + Send {
    fn wiring(&self, assignment: &Assignment, container: WorkloadId) -> Option<shoal_proto::pb::Wiring>;
}

impl Host {
    /// Opens everything, and adopts running containers. Changes no container and no link.
    pub async fn open(config: HostConfig) -> Result<Host, Error> {
        for path in [&config.data_dir, &config.run_dir] {
            fs::create_dir_all(path).map_err(|source| Error::Directory { path: path.clone(), source })?;
        }
        // A process that can connect to a socket in this directory controls a container or the resolver.
        let private = fs::Permissions::from_mode(0o700);
        fs::set_permissions(&config.run_dir, private)
            .map_err(|source| Error::Protect { path: config.run_dir.clone(), source })?;
        if let Err(why) = load_br_netfilter() {
            tracing::warn!(%why, "cannot load the kernel module br_netfilter: containers on overlay networks will not start");
        }
        let kernel =
            KernelConfig { run_dir: config.run_dir.clone(), host_ns: config.host_ns, program: config.program.clone() };
        let kernel = Kernel::open(kernel).map_err(Error::Kernel)?;
        let runtime = RuntimeConfig {
            data_dir: config.data_dir.clone(),
            run_dir: config.run_dir.clone(),
            cgroup_parent: config.cgroup_parent.clone(),
            supervisor: config.supervisor,
        };
        let runtime = Runtime::open(runtime).await.map_err(Error::Runtime)?;
        let store = AssignmentStore::new(&config.data_dir);
        let resolver = Client::new(config.program.clone(), config.run_dir.clone(), config.resolv_conf, kernel.clone());
        let proxy_memory_bytes = match config.proxy_memory_bytes {
            Some(bytes) => bytes,
            None => proxy::confine::default_memory_bytes(description::total_memory_bytes()?),
        };
        let kernel_boot = boot_id().map_err(Error::Boot)?;
        Ok(Self(Arc::new(Inner {
            boot: Boot::open(&config.run_dir, &kernel_boot),
            standing: Standing::open(&config.data_dir),
            kernel_boot,
            snapshot_contents: SnapshotContents::default(),
            kept_logs: KeptLogs::new(runtime.clone(), config.data_dir.join("logs")),
            runtime,
            kernel,
            resolver,
            program: config.program,
            cgroup_parent: config.cgroup_parent,
            proxy_memory_bytes,
            data_dir: config.data_dir.clone(),
            run_dir: config.run_dir,
            access_log_dir: config.data_dir.join("access"),
            tunnel_key: config.data_dir.join(tunnel_key::FILE),
            dns_listen: config.dns_listen,
            restic: Restic::new(&config.data_dir),
            snapshot_pause_max: config.snapshot_pause_max,
            store,
            waiting: AttachWaiters::default(),
            checks: Checks::default(),
            yielded: Yielded::open(&config.data_dir),
            health_report: watch::Sender::default(),
            history: watch::Sender::default(),
            repairs: AtomicU64::new(0),
            shutdown: Shutdown::default(),
            lacks_secrets: AtomicBool::new(false),
            released: watch::Sender::default(),
            answered: watch::Sender::default(),
            observed: watch::Sender::default(),
            has_manager: AtomicBool::new(false),
            working: watch::Sender::default(),
            paths: watch::Sender::default(),
            announced: watch::Sender::default(),
            assignment: Mutex::new(watch::channel(Arc::default()).1),
            received: Mutex::new(watch::channel(Arc::default()).1),
            networks: Mutex::default(),
            task_states: Mutex::default(),
        })))
    }

    pub fn standing(&self) -> &Standing {
        &self.0.standing
    }

    pub fn restic(&self) -> &Restic {
        &self.0.restic
    }

    pub(crate) fn snapshot_pause_max(&self) -> Duration {
        self.0.snapshot_pause_max
    }

    pub fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    pub(crate) fn assignment(&self) -> Arc<Assignment> {
        self.0.assignment.lock().borrow().clone()
    }

    pub(crate) fn received(&self) -> Arc<Assignment> {
        self.0.received.lock().borrow().clone()
    }

    pub(crate) fn assignments(&self) -> watch::Receiver<Arc<Assignment>> {
        self.0.assignment.lock().clone()
    }

    pub(crate) fn wiring(&self, container: WorkloadId) -> Option<shoal_proto::pb::Wiring> {
        let assignment = self.assignment();
        self.0.networks.lock().as_ref()?.wiring(&assignment, container)
    }

    pub(crate) fn follow_networks(&self, networks: impl Networks + 'static) {
        *self.0.networks.lock() = Some(Box::new(networks));
    }

    pub(crate) fn task_state(&self, task: WorkloadId) -> Option<TaskState> {
        self.0.task_states.lock().as_ref()?.state_of(task)
    }

    pub(crate) fn follow_tasks(&self, states: impl TaskStates + 'static) {
        *self.0.task_states.lock() = Some(Box::new(states));
    }

    /// Uses these assignments from now on. Each agent must call this when it starts.
    pub(crate) fn follow(&self, [stored, received]: [watch::Receiver<Arc<Assignment>>; 2]) {
        *self.0.assignment.lock() = stored;
        *self.0.received.lock() = received;
    }

    /// The guests to disconnect: their runtimes have released them, but the managers do not know that yet.
    pub fn released(&self) -> &watch::Sender<BTreeSet<GuestKey>> {
        &self.0.released
    }

    pub(crate) fn answered(&self) -> &watch::Sender<LanAddresses> {
        &self.0.answered
    }

    /// Call this repeatedly, for as long as secrets or certificates are lacking.
    pub(crate) fn ask_for_secrets(&self) {
        self.0.lacks_secrets.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::ask_for_secrets`] was called since the last time.
    pub(crate) fn take_wish_for_secrets(&self) -> bool {
        self.0.lacks_secrets.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn observed(&self) -> &watch::Sender<Observed> {
        &self.0.observed
    }

    pub(crate) fn working(&self) -> &watch::Sender<Option<BTreeSet<WorkloadId>>> {
        &self.0.working
    }

    pub(crate) fn paths(&self) -> &watch::Sender<HostPaths> {
        &self.0.paths
    }

    /// Says whether a manager passes on what other hosts report. Those then stop correcting what they have told this one directly.
    pub(crate) fn set_has_manager(&self, has_manager: bool) {
        self.0.observed.send_if_modified(|observed| {
            self.0.has_manager.store(has_manager, Ordering::Relaxed);
            has_manager && !std::mem::take(&mut observed.serving).is_empty()
        });
    }

    /// Records what another host says about its own tasks, unless this host has a manager. Returns whether it was recorded.
    pub(crate) fn learn_serving(&self, node: NodeId, serving: Serving) -> bool {
        let mut is_taken = false;
        self.0.observed.send_if_modified(|observed| {
            is_taken = !self.0.has_manager.load(Ordering::Relaxed);
            match serving.is_empty() {
                true => observed.serving.remove(&node).is_some(),
                false => is_taken && observed.serving.insert(node, serving.clone()) != Some(serving),
            }
        });
        is_taken
    }

    pub(crate) fn announced(&self) -> &watch::Sender<BTreeMap<NodeId, SocketAddr>> {
        &self.0.announced
    }

    /// Compares the kernel with what a network needs. Returns the commands that would remove the differences.
    pub async fn check_network(&self, network: NetworkId) -> Result<Vec<String>, String> {
        let checked = self.0.checks.ask(network).await;
        Ok(checked.ok_or("this host is in no cluster")??.differences)
    }

    /// Whether a guest exists, and its runtime has not released it.
    pub(crate) fn has_guest(&self, id: WorkloadId, guest: &GuestAssignment) -> bool {
        let is_released = self.0.released.borrow().contains(&guest.spec.key);
        let exists = || match guest.spec.wiring {
            Wiring::Ours => self.0.kernel.adopt(id, guest),
            Wiring::Theirs => self.0.kernel.has_guest(&guest.spec),
            // The link is out of sight once Docker has moved it. Docker always releases the guest, even after a crash.
            Wiring::Moved => true,
        };
        guest.spec.boot == self.0.kernel_boot && !is_released && exists()
    }

    /// The local address at which packets to this host's advertised address arrive.
    pub(crate) fn local_address(&self, advertised: IpAddr) -> IpAddr {
        self.0.kernel.local_address(advertised)
    }

    /// The program that this host starts for its helper processes: see [`HostConfig::program`].
    pub(crate) fn program(&self) -> &Path {
        &self.0.program
    }

    pub(crate) fn dns_listen(&self) -> Option<SocketAddr> {
        self.0.dns_listen
    }

    pub(crate) fn run_dir(&self) -> &Path {
        &self.0.run_dir
    }

    pub(crate) fn cgroup_parent(&self) -> &str {
        &self.0.cgroup_parent
    }

    pub(crate) fn proxy_memory_bytes(&self) -> u64 {
        self.0.proxy_memory_bytes
    }

    pub(crate) fn access_log_dir(&self) -> &Path {
        &self.0.access_log_dir
    }

    pub(crate) fn kept_logs(&self) -> &KeptLogs {
        &self.0.kept_logs
    }

    pub(crate) fn snapshot_contents(&self) -> &SnapshotContents {
        &self.0.snapshot_contents
    }

    /// Identifies the present boot of this host.
    pub fn boot(&self) -> &str {
        &self.0.kernel_boot
    }

    /// Whether this daemon is the first one since the host has booted.
    pub(crate) fn has_booted(&self) -> bool {
        self.0.boot.is_new
    }

    pub fn kernel(&self) -> &Kernel {
        &self.0.kernel
    }

    pub(crate) fn resolver(&self) -> &Client {
        &self.0.resolver
    }

    /// Waits until the daemon can end without interrupting this host's DNS and published ports. Call it while the agent runs.
    pub async fn finish(&self) {
        self.0.resolver.finish().await;
    }

    /// Stops all containers, because the host will be switched off. From now on, this process starts none.
    pub async fn shut_down(&self) -> Result<(), shutdown::Error> {
        self.0.shutdown.begin();
        shutdown::release_floating(&self.0.run_dir, &self.0.kernel).await;
        self.0.shutdown.around(self.assignments(), shutdown::stop_all(&self.0.data_dir, &self.0.run_dir)).await
    }

    pub fn shuts_down(&self) -> bool {
        self.0.shutdown.has_begun()
    }

    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.0.shutdown
    }

    /// Clients that are attached to containers that have not started yet.
    pub(crate) fn waiting(&self) -> &AttachWaiters {
        &self.0.waiting
    }

    pub(crate) fn checks(&self) -> &Checks {
        &self.0.checks
    }

    pub(crate) fn yielded(&self) -> &Yielded {
        &self.0.yielded
    }

    pub(crate) fn health_report(&self) -> &watch::Sender<HealthReport> {
        &self.0.health_report
    }

    pub(crate) fn history(&self) -> &watch::Sender<crate::history::History> {
        &self.0.history
    }

    pub(crate) fn repairs(&self) -> &AtomicU64 {
        &self.0.repairs
    }

    pub(crate) fn store(&self) -> &AssignmentStore {
        &self.0.store
    }

    /// Deletes the stored assignment, which is useless in another cluster. The announced addresses go with it: they would
    /// hide the next cluster's managers that have the same ids.
    pub fn delete_stored_assignment(&self) -> Result<(), Error> {
        self.0.announced.send_modify(BTreeMap::clear);
        Ok(self.0.store.forget()?)
    }
}
