//! The containers whose DNS queries are answered: the sockets of each, and the task that answers on them.

use futures::{FutureExt as _, future::BoxFuture};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, AssignmentDelta, Refused},
    chain,
};
use shoal_dns::{Asker, OwnWay, Resolver, Scope, ServeError, Servers, Way, Zone};
use shoal_kernel::NetNs;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, TcpListener as StdTcpListener, UdpSocket as StdUdpSocket},
    os::fd::OwnedFd,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpStream, UdpSocket},
    sync::{Mutex, watch},
    task::JoinHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::wire::{Binding, Reply};

/// How long to wait for a TCP connection to a container's own DNS server.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// RFC 1035 §4.2.
const DNS_PORT: u16 = 53;
/// How long a new process waits for the names of the host before it refuses to serve a container.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that this process serves: the names, and containers by task ID.
#[derive(Debug)]
pub(super) struct Served {
    resolver: Resolver,
    /// The assignment that the daemon sent last. Every answer comes from it.
    known: parking_lot::Mutex<Assignment>,
    zone: watch::Sender<Arc<Zone>>,
    /// Whether the daemon has sent an assignment yet.
    has_assignment: watch::Sender<bool>,
    /// The host's upstream servers.
    pub(super) servers: watch::Sender<Vec<SocketAddr>>,
    tasks: Mutex<BTreeMap<WorkloadId, Serving>>,
}

/// Everything that this process has of one container.
#[derive(Debug)]
struct Serving {
    binding: Binding,
    asker: watch::Sender<Arc<Asker>>,
    /// The container's network namespace. It is held only if the container has its own DNS servers.
    own_way: Option<NetNs>,
    answering: JoinHandle<()>,
    end: CancellationToken,
}

/// The descriptors that come with [`super::wire::Request::Serve`].
#[derive(Debug)]
struct Sockets {
    udp: StdUdpSocket,
    tcp: StdTcpListener,
    own_way: Option<NetNs>,
}

/// Reaches a container's own DNS servers from the container's namespace.
#[derive(Debug)]
struct TaskWay(NetNs);

impl Way for TaskWay {
    fn udp(&self, local: SocketAddr) -> BoxFuture<'_, io::Result<UdpSocket>> {
        async move {
            let socket = self.0.udp_socket(local).await?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        }
        .boxed()
    }

    fn tcp(&self, server: SocketAddr) -> BoxFuture<'_, io::Result<TcpStream>> {
        async move {
            let stream = self.0.tcp_stream(server, CONNECT_TIMEOUT).await?;
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)
        }
        .boxed()
    }
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the resolver has not received this host's assignment yet")]
    NoAssignment,
    #[error("the sockets of {task}'s resolver did not arrive: the resolver has too many open files")]
    Lost { task: WorkloadId },
    #[error("cannot answer DNS queries of {task}")]
    Serve {
        task: WorkloadId,
        #[source]
        source: ServeError,
    },
}

impl Default for Served {
    fn default() -> Self {
        Self {
            resolver: Resolver::new(),
            known: parking_lot::Mutex::default(),
            zone: watch::Sender::default(),
            has_assignment: watch::Sender::new(false),
            servers: watch::Sender::default(),
            tasks: Mutex::default(),
        }
    }
}

impl Served {
    /// Sets the assignment that every answer comes from.
    pub(super) fn set_assignment(&self, assignment: Assignment) {
        let mut known = self.known.lock();
        *known = assignment;
        self.zone.send_replace(Arc::new(Zone::of(&known).with_views(known.views())));
        self.has_assignment.send_replace(true);
    }

    /// Applies a change to the assignment. Refuses a change that is based on another generation.
    pub(super) fn change(&self, delta: AssignmentDelta) -> Result<(), Refused> {
        let mut known = self.known.lock();
        known.fold(delta)?;
        let next = self.zone.borrow().after(&known).with_views(known.views());
        self.zone.send_replace(Arc::new(next));
        Ok(())
    }

    pub(super) async fn tasks(&self) -> BTreeSet<WorkloadId> {
        self.tasks.lock().await.keys().copied().collect()
    }

    pub(super) async fn serve(
        &self,
        task: WorkloadId,
        scope: Scope,
        binding: Binding,
        fds: Vec<OwnedFd>,
        fds_lost: bool,
    ) -> Reply {
        match self.try_serve(task, scope, binding, fds, fds_lost).await {
            Ok(answer) => answer,
            Err(refusal) => Reply::Failed(chain(&refusal)),
        }
    }

    async fn try_serve(
        &self,
        task: WorkloadId,
        scope: Scope,
        binding: Binding,
        fds: Vec<OwnedFd>,
        fds_lost: bool,
    ) -> Result<Reply, Refusal> {
        let mut has_assignment = self.has_assignment.subscribe();
        // Without an assignment, the process would deny every name of the cluster.
        if !timeout(ASSIGNMENT_TIMEOUT, has_assignment.wait_for(|has_assignment| *has_assignment))
            .await
            .is_ok_and(|has_assignment| has_assignment.is_ok())
        {
            return Err(Refusal::NoAssignment);
        }
        let mut tasks = self.tasks.lock().await;
        if let Some(serving) = tasks.get(&task) {
            if serving.suits(binding, &scope) {
                let asker = self.asker(scope, serving.own_way.as_ref());
                serving.asker.send_replace(Arc::new(asker));
                return Ok(Reply::Done);
            }
            if let Some(serving) = tasks.remove(&task) {
                serving.release().await;
            }
        }
        let Some(sockets) = Sockets::of(fds) else {
            return if fds_lost { Err(Refusal::Lost { task }) } else { Ok(Reply::NeedsSockets) };
        };
        let asker = watch::Sender::new(Arc::new(self.asker(scope, sockets.own_way.as_ref())));
        let end = CancellationToken::new();
        let Sockets { udp, tcp, own_way } = sockets;
        let answering = self
            .resolver
            .serve(udp, tcp, asker.subscribe(), self.zone.subscribe(), end.clone())
            .map_err(|source| Refusal::Serve { task, source })?;
        tasks.insert(task, Serving { binding, asker, own_way, answering, end });
        Ok(Reply::Done)
    }

    /// Stops serving a container. Returns once all its descriptors are closed.
    pub(super) async fn stop(&self, task: WorkloadId) {
        let serving = self.tasks.lock().await.remove(&task);
        if let Some(serving) = serving {
            serving.release().await;
        }
    }

    fn asker(&self, scope: Scope, own_way: Option<&NetNs>) -> Asker {
        let own: Vec<SocketAddr> = scope.servers.iter().map(|ip: &IpAddr| SocketAddr::new(*ip, DNS_PORT)).collect();
        let servers = match own_way {
            Some(netns) if !own.is_empty() => {
                Servers { addresses: watch::Sender::new(own).subscribe(), way: Arc::new(TaskWay(netns.clone())) }
            }
            Some(_) | None => Servers { addresses: self.servers.subscribe(), way: Arc::new(OwnWay) },
        };
        Asker { scope, servers }
    }
}

impl Serving {
    fn suits(&self, binding: Binding, scope: &Scope) -> bool {
        self.binding == binding && !self.answering.is_finished() && (scope.servers.is_empty() || self.own_way.is_some())
    }

    async fn release(self) {
        self.end.cancel();
        if let Err(error) = self.answering.await {
            tracing::error!(%error, "answering the DNS queries of a container failed");
        }
    }
}

impl Sockets {
    fn of(fds: Vec<OwnedFd>) -> Option<Self> {
        let mut fds = fds.into_iter();
        let (udp, tcp) = (fds.next()?, fds.next()?);
        Some(Self { udp: udp.into(), tcp: tcp.into(), own_way: fds.next().map(NetNs::from) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use std::os::fd::AsRawFd;

    const SCOPE: Scope =
        Scope { task: Some(WorkloadId(1)), networks: Vec::new(), servers: Vec::new(), only_ours: false };

    fn binding(netns: u64) -> Binding {
        Binding { netns: (0, netns), at: (shoal_dns::RESOLVER_ADDRESS, DNS_PORT).into() }
    }

    fn sockets() -> Vec<OwnedFd> {
        loop {
            let udp = StdUdpSocket::bind("127.0.0.1:0").unwrap();
            if let Ok(tcp) = StdTcpListener::bind(udp.local_addr().unwrap()) {
                return vec![udp.into(), tcp.into()];
            }
        }
    }

    fn is_open(fd: i32) -> bool {
        std::fs::read_link(format!("/proc/self/fd/{fd}")).is_ok_and(|to| to.to_string_lossy().starts_with("socket"))
    }

    #[tokio::test]
    async fn a_task_that_ends_leaves_no_descriptor() {
        let served = Served::default();
        served.set_assignment(fixture::assignment(1, &[1]));
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(1), vec![], false).await, Reply::NeedsSockets);
        let fds = sockets();
        let raw: Vec<i32> = fds.iter().map(AsRawFd::as_raw_fd).collect();
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(1), fds, false).await, Reply::Done);
        assert!(raw.iter().all(|fd| is_open(*fd)));
        // A repeated request needs no sockets, even if the scope has changed.
        let other = Scope { networks: vec![fixture::NETWORK], ..SCOPE };
        assert_eq!(served.serve(WorkloadId(1), other, binding(1), vec![], false).await, Reply::Done);
        served.stop(WorkloadId(1)).await;
        assert!(!raw.iter().any(|fd| is_open(*fd)) && served.tasks().await.is_empty());
    }

    #[tokio::test]
    async fn a_container_is_served_in_its_new_namespace() {
        let served = Served::default();
        served.set_assignment(fixture::assignment(1, &[1]));
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(1), sockets(), false).await, Reply::Done);
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(2), vec![], false).await, Reply::NeedsSockets);
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(2), sockets(), false).await, Reply::Done);
        // Its own DNS servers are reached from its namespace, so that must be sent too.
        let own = Scope { servers: vec![[192, 0, 2, 53].into()], ..SCOPE };
        assert_eq!(served.serve(WorkloadId(1), own, binding(2), vec![], false).await, Reply::NeedsSockets);
    }

    #[tokio::test]
    async fn an_address_that_was_changed_needs_other_sockets() {
        let served = Served::default();
        served.set_assignment(fixture::assignment(1, &[1]));
        assert_eq!(served.serve(WorkloadId(1), SCOPE, binding(1), sockets(), false).await, Reply::Done);
        let other = Binding { at: ([192, 0, 2, 1], DNS_PORT).into(), ..binding(1) };
        assert_eq!(served.serve(WorkloadId(1), SCOPE, other, vec![], false).await, Reply::NeedsSockets);
    }

    #[tokio::test]
    async fn lost_descriptors_are_reported() {
        let served = Served::default();
        served.set_assignment(fixture::assignment(1, &[1]));
        let Reply::Failed(why) = served.serve(WorkloadId(1), SCOPE, binding(1), vec![], true).await else { panic!() };
        assert!(why.contains("too many open files"), "{why}");
    }

    #[tokio::test]
    async fn without_an_assignment_no_container_is_served() {
        let Reply::Failed(why) = Served::default().serve(WorkloadId(1), SCOPE, binding(1), sockets(), false).await
        else {
            panic!()
        };
        assert!(why.contains("has not received"), "{why}");
    }
}
