//! The daemon's client of the resolver's process, which the [`ResolverSupervisor`] keeps running.
//!
//! Each kind of request has its own connection. So a large assignment on its way delays neither a container that needs
//! names nor a published port.

use shoal_common::{WorkloadId, assignment::Assignment, chain};
use shoal_dns::{RESOLVER_ADDRESS, Scope};
use shoal_kernel::Kernel;
use shoal_plan::{Listener, Ns, names::RESOLVER_PORT};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

use super::{
    PortError,
    handover::Handover,
    names,
    supervisor::{ResolverSupervisor, SILENT_AFTER, State},
    wire::{self, Binding, Connection, Reply, Request},
};

/// How long to wait for a reply, except to an assignment. The supervisor notices a hanging process earlier than this.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the answer to an assignment. The largest ones take a second or two.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts to send an assignment.
const RESEND_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Down(String),
    #[error("the resolver of this host does not answer")]
    Io(#[source] io::Error),
    #[error("cannot open the network namespace of {task} for its resolver")]
    Namespace {
        task: WorkloadId,
        #[source]
        source: shoal_kernel::Error,
    },
    #[error("cannot open the sockets of {task}'s resolver")]
    Sockets {
        task: WorkloadId,
        #[source]
        source: io::Error,
    },
    #[error("{0}")]
    Refused(String),
}

/// The connections to the resolver. Clones talk to the same process.
#[derive(Debug, Clone)]
pub(crate) struct Client(Arc<Inner>);

/// Where the resolver listens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListenAddress {
    pub(crate) ns: Ns,
    pub(crate) at: SocketAddr,
}

impl ListenAddress {
    pub(crate) fn inside(container: Ns) -> Self {
        Self { ns: container, at: SocketAddr::new(RESOLVER_ADDRESS, RESOLVER_PORT) }
    }
}

#[derive(Debug)]
struct Inner {
    supervisor: ResolverSupervisor,
    kernel: Kernel,
    /// Carries requests to serve containers.
    serving: LazyConnection,
    /// Carries requests for published ports.
    ports: LazyConnection,
    /// Carries assignments.
    names: LazyConnection,
    counts: LazyConnection,
    /// The assignment that DNS queries are answered from.
    assignments: watch::Sender<Arc<Assignment>>,
}

/// A connection that is opened on demand, for one request at a time. The number identifies the resolver process.
#[derive(Debug, Default)]
struct LazyConnection(Mutex<Option<(u64, Connection)>>);

impl Client {
    pub(crate) fn new(program: PathBuf, run_dir: PathBuf, resolv_conf: PathBuf, kernel: Kernel) -> Self {
        let state = watch::Sender::new(State::Down("the resolver of this host has not been started yet".to_owned()));
        Self(Arc::new(Inner {
            supervisor: ResolverSupervisor {
                program,
                run_dir,
                resolv_conf,
                state,
                ended: watch::Sender::default(),
                handover: Handover::default(),
            },
            kernel,
            serving: LazyConnection::default(),
            ports: LazyConnection::default(),
            names: LazyConnection::default(),
            counts: LazyConnection::default(),
            assignments: watch::Sender::default(),
        }))
    }

    pub(crate) fn resolv_conf(&self) -> &Path {
        &self.0.supervisor.resolv_conf
    }

    /// Counts the resolver processes that have ended. Each new one must be told again which containers to serve.
    pub(crate) fn ended(&self) -> watch::Receiver<u64> {
        self.0.supervisor.ended.subscribe()
    }

    /// Why DNS queries are not answered at the moment, if they are not.
    pub(crate) fn why_down(&self) -> Option<String> {
        match &*self.0.supervisor.state.borrow() {
            State::Up(_) => None,
            State::Down(why) => Some(why.clone()),
        }
    }

    /// Sets the assignment that DNS queries are answered from. [`Client::run`] sends it.
    pub(crate) fn set_assignment(&self, assignment: Arc<Assignment>) {
        self.0.assignments.send_replace(assignment);
    }

    /// Keeps the resolver's process running and up to date. Never ends by itself.
    pub(crate) async fn run(&self) {
        let keep_running = async {
            // Wait for an assignment before replacing a resolver of another build: a new one would know no names yet.
            let _ = self.0.assignments.subscribe().wait_for(|assignment| assignment.node.is_some()).await;
            self.0.supervisor.run().await;
        };
        tokio::join!(self.send_assignments(), keep_running);
    }

    /// Waits until a new resolver has taken over all work of a replaced one, so that the daemon may end.
    pub(crate) async fn finish(&self) {
        self.0.supervisor.handover.finish().await;
    }

    async fn send_assignments(&self) {
        let (mut assignments, mut ended) = (self.0.assignments.subscribe(), self.ended());
        // The assignment may have been set before this loop started.
        assignments.mark_changed();
        // The names that were sent last, and the number of the resolver process that got them.
        let mut held = None;
        loop {
            let changed = tokio::select! {
                changed = assignments.changed() => changed,
                changed = ended.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            let assignment = assignments.borrow_and_update().clone();
            if assignment.node.is_none() {
                // There is no assignment yet, so the resolver keeps the names that an earlier daemon sent.
                continue;
            }
            let names = Arc::new(names::of(&assignment));
            let mut warned = false;
            while let Err(error) = self.send_names(&names, &mut held).await {
                held = None;
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(error = chain(&error), "cannot send the latest names to the resolver");
                }
                sleep(RESEND_PAUSE).await;
                if assignments.has_changed().unwrap_or(true) {
                    break;
                }
            }
        }
    }

    async fn send_names(
        &self,
        names: &Arc<Assignment>,
        held: &mut Option<(u64, Arc<Assignment>)>,
    ) -> Result<(), Error> {
        self.up().await?;
        let number = match &*self.0.supervisor.state.borrow() {
            State::Up(number) => *number,
            State::Down(why) => return Err(Error::Down(why.clone())),
        };
        let known = held.as_ref().filter(|(of, _)| *of == number).map(|(_, known)| &**known);
        let Some(ask) = names::request(known, names) else { return Ok(()) };
        // Encoding a large assignment would block a worker thread.
        let encoded = tokio::task::spawn_blocking(move || wire::encode(&ask)).await;
        let encoded = encoded.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(Error::Io)?;
        done(self.call(&self.0.names, encoded, &[], ASSIGNMENT_TIMEOUT).await?)?;
        *held = Some((number, Arc::clone(names)));
        Ok(())
    }

    /// Makes the resolver answer a container's DNS queries at this address. Returns once it listens.
    pub(crate) async fn serve(&self, address: ListenAddress, task: WorkloadId, scope: Scope) -> Result<(), Error> {
        let ListenAddress { ns, at } = address;
        let netns = self.0.kernel.netns(ns).map_err(|source| Error::Namespace { task, source })?;
        let sockets = |source| Error::Sockets { task, source };
        let has_servers = !scope.servers.is_empty();
        let binding = Binding { netns: netns.identity().map_err(sockets)?, at };
        let ask = Request::Serve { task, scope, binding };
        match self.ask(&self.0.serving, &ask, &[]).await? {
            Reply::NeedsSockets => {}
            other @ (Reply::Done
            | Reply::Failed(_)
            | Reply::Hello { .. }
            | Reply::Unavailable(_)
            | Reply::Counted(_)) => {
                return done(other);
            }
        }
        // Reuse the sockets that a replaced process had in this namespace, if there was one.
        let handover = &self.0.supervisor.handover;
        let bound = match at {
            SocketAddr::V4(at) if handover.has_sockets() => netns.bound(at).await.map_err(sockets)?,
            SocketAddr::V4(_) | SocketAddr::V6(_) => Vec::new(),
        };
        let (udp, tcp) = match handover.sockets(&bound).map_err(sockets)? {
            // The UDP socket is listed first.
            Some([udp, tcp]) => (udp.into(), tcp.into()),
            None => netns.sockets(at).await.map_err(sockets)?,
        };
        let own = has_servers.then(|| netns.as_fd());
        let fds: Vec<BorrowedFd<'_>> = [udp.as_fd(), tcp.as_fd()].into_iter().chain(own).collect();
        done(self.ask(&self.0.serving, &ask, &fds).await?)?;
        handover.answered(&bound);
        Ok(())
    }

    pub(crate) async fn stop(&self, task: WorkloadId) -> Result<(), Error> {
        done(self.ask(&self.0.serving, &Request::Stop { task }, &[]).await?)
    }

    /// Makes the resolver listen at exactly these ports of the host, until its process ends. Returns the ports that failed, and
    /// why.
    pub(crate) async fn listen_at(
        &self,
        ports: impl IntoIterator<Item = (Listener, Vec<SocketAddr>)>,
    ) -> Result<BTreeMap<Listener, PortError>, Error> {
        match self.ask(&self.0.ports, &Request::Listen(ports.into_iter().collect()), &[]).await? {
            Reply::Unavailable(closed) => {
                self.0.supervisor.handover.listened();
                Ok(closed.into_iter().collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// The containers that the resolver serves, including those that an earlier daemon asked for.
    pub(crate) async fn serving(&self) -> Result<BTreeSet<WorkloadId>, Error> {
        match self.ask(&self.0.serving, &Request::Hello, &[]).await? {
            Reply::Hello { serving, .. } => Ok(serving),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn counts(&self) -> Result<shoal_dns::Counts, Error> {
        match self.ask(&self.0.counts, &Request::Count, &[]).await? {
            Reply::Counted(counts) => Ok(counts),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(&self, slot: &LazyConnection, ask: &Request, fds: &[BorrowedFd<'_>]) -> Result<Reply, Error> {
        self.call(slot, wire::encode(ask).map_err(Error::Io)?, fds, CALL_TIMEOUT).await
    }

    async fn call(
        &self,
        slot: &LazyConnection,
        ask: Vec<u8>,
        fds: &[BorrowedFd<'_>],
        limit: Duration,
    ) -> Result<Reply, Error> {
        // Wait for the resolver before taking the lock. Otherwise the queued callers would time out one after another.
        self.up().await?;
        let mut connection = slot.0.lock().await;
        let number = match &*self.0.supervisor.state.borrow() {
            State::Up(number) => *number,
            State::Down(why) => return Err(Error::Down(why.clone())),
        };
        let held = connection.take().filter(|(of, _)| *of == number).map(|(_, connection)| connection);
        let answered = async {
            let open = match held {
                Some(open) => open,
                None => Connection::connect(&super::socket(&self.0.supervisor.run_dir)).await?,
            };
            open.send(&ask, fds).await?;
            let answer = open.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?.decode()?;
            Ok::<_, io::Error>((open, answer))
        };
        let (open, answer) = tokio::select! {
            answered = timeout(limit, answered) => match answered {
                Ok(answered) => answered.map_err(Error::Io)?,
                Err(_) => return Err(Error::Io(io::ErrorKind::TimedOut.into())),
            },
            // Fail with the reason as soon as the process goes down, instead of waiting for the timeout.
            why = self.goes_down() => return Err(Error::Down(why)),
        };
        *connection = Some((number, open));
        Ok(answer)
    }

    /// Waits a moment for the process to come up.
    async fn up(&self) -> Result<(), Error> {
        let mut state = self.0.supervisor.state.subscribe();
        let is_up = timeout(SILENT_AFTER, state.wait_for(|state| matches!(state, State::Up(_)))).await.is_ok();
        match self.why_down() {
            Some(why) if !is_up => Err(Error::Down(why)),
            Some(_) | None => Ok(()),
        }
    }

    async fn goes_down(&self) -> String {
        let mut state = self.0.supervisor.state.subscribe();
        loop {
            if let State::Down(why) = &*state.borrow_and_update() {
                return why.clone();
            }
            // The sender lives as long as `self`.
            let _ = state.changed().await;
        }
    }
}

fn done(answer: Reply) -> Result<(), Error> {
    match answer {
        Reply::Done => Ok(()),
        Reply::Failed(why) => Err(Error::Refused(why)),
        other @ (Reply::Hello { .. } | Reply::Unavailable(_) | Reply::Counted(_) | Reply::NeedsSockets) => {
            Err(unexpected(&other))
        }
    }
}

fn unexpected(answer: &Reply) -> Error {
    Error::Io(io::Error::other(format!("unexpected answer: {answer:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixture, resolver::socket};
    use nix::sched::{CloneFlags, unshare};
    use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
    use shoal_kernel::KernelConfig;
    use tokio::net::UnixListener;

    /// A daemon that reaches no manager gets no other assignment than the one from its disk.
    #[tokio::test]
    async fn an_assignment_from_before_the_start_reaches_the_resolver() {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).unwrap();
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let config = KernelConfig { run_dir: dir.path().into(), host_ns: None, program: PathBuf::new() };
        let client = Client::new(PathBuf::new(), dir.path().into(), PathBuf::new(), Kernel::open(config).unwrap());
        unmount(dir.path().join("netns"), UnmountFlags::DETACH).unwrap();
        let resolver = UnixListener::bind(socket(dir.path())).unwrap();
        client.0.supervisor.state.send_replace(State::Up(0));

        client.set_assignment(Arc::new(fixture::assignment(1, &[1])));
        let received = async { Connection::from(resolver.accept().await.unwrap().0).receive().await.unwrap().unwrap() };
        tokio::select! {
            _ = timeout(CALL_TIMEOUT, client.send_assignments()) => panic!("the resolver got nothing"),
            frame = received => assert!(matches!(frame.decode().unwrap(), Request::SetAssignment(_))),
        }
    }
}
