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
    Closed,
    handover::Handover,
    keeper::{Keeper, SILENT_AFTER, State},
    told,
    wire::{self, Answer, Ask, Line, Spot},
};

/// How long to wait for a reply, except to an assignment. The supervisor notices a hanging process earlier than this.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for the answer to an assignment. The largest ones take a second or two.
const TELL_LIMIT: Duration = Duration::from_secs(60);
/// The pause between two attempts to send an assignment.
const TELL_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Down(String),
    #[error("the resolver of this host does not answer")]
    Talk(#[source] io::Error),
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
pub(crate) struct Place {
    pub(crate) ns: Ns,
    pub(crate) at: SocketAddr,
}

impl Place {
    pub(crate) fn inside(container: Ns) -> Self {
        Self { ns: container, at: SocketAddr::new(RESOLVER_ADDRESS, RESOLVER_PORT) }
    }
}

#[derive(Debug)]
struct Inner {
    keeper: Keeper,
    kernel: Kernel,
    /// Carries requests to serve containers.
    serving: Talk,
    /// Carries requests for published ports.
    ports: Talk,
    /// Carries assignments.
    names: Talk,
    counts: Talk,
    /// The assignment that DNS queries are answered from.
    told: watch::Sender<Arc<Assignment>>,
}

/// A connection that is opened on demand, for one request at a time. The number identifies the process that it leads
/// to.
#[derive(Debug, Default)]
struct Talk(Mutex<Option<(u64, Line)>>);

impl Client {
    pub(crate) fn new(program: PathBuf, run_dir: PathBuf, resolv_conf: PathBuf, kernel: Kernel) -> Self {
        let state = watch::Sender::new(State::Down("the resolver of this host has not been started yet".to_owned()));
        Self(Arc::new(Inner {
            keeper: Keeper {
                program,
                run_dir,
                resolv_conf,
                state,
                ended: watch::Sender::default(),
                handover: Handover::default(),
            },
            kernel,
            serving: Talk::default(),
            ports: Talk::default(),
            names: Talk::default(),
            counts: Talk::default(),
            told: watch::Sender::default(),
        }))
    }

    pub(crate) fn resolv_conf(&self) -> &Path {
        &self.0.keeper.resolv_conf
    }

    /// Counts the processes that have ended. The next one must be given every container again.
    pub(crate) fn ended(&self) -> watch::Receiver<u64> {
        self.0.keeper.ended.subscribe()
    }

    /// Why DNS queries are not answered at the moment, if they are not.
    pub(crate) fn trouble(&self) -> Option<String> {
        match &*self.0.keeper.state.borrow() {
            State::Up(_) => None,
            State::Down(why) => Some(why.clone()),
        }
    }

    /// Sets the assignment that DNS queries are answered from. [`Client::run`] sends it.
    pub(crate) fn tell(&self, assignment: Arc<Assignment>) {
        self.0.told.send_replace(assignment);
    }

    /// Keeps the process running and up to date. Never ends by itself.
    pub(crate) async fn run(&self) {
        let keep_running = async {
            // Wait for an assignment. Until then, a process of another build answers better than a new one that knows
            // no names.
            let _ = self.0.told.subscribe().wait_for(|assignment| assignment.node.is_some()).await;
            self.0.keeper.run().await;
        };
        tokio::join!(self.keep_telling(), keep_running);
    }

    /// Waits until a new resolver has taken over all work of a replaced one, so that the daemon may end.
    pub(crate) async fn finish(&self) {
        self.0.keeper.handover.finish().await;
    }

    async fn keep_telling(&self) {
        let (mut told, mut ended) = (self.0.told.subscribe(), self.ended());
        // The assignment may have been set before this loop started.
        told.mark_changed();
        // The number of the process that was sent names last, and those names.
        let mut held = None;
        loop {
            let changed = tokio::select! {
                changed = told.changed() => changed,
                changed = ended.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            let assignment = told.borrow_and_update().clone();
            if assignment.node.is_none() {
                // There is no assignment yet. What the process has from an earlier daemon is better than nothing.
                continue;
            }
            let names = Arc::new(told::names(&assignment));
            let mut warned = false;
            while let Err(error) = self.tell_now(&names, &mut held).await {
                held = None;
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(error = chain(&error), "cannot send the latest names to the resolver");
                }
                sleep(TELL_PAUSE).await;
                if told.has_changed().unwrap_or(true) {
                    break;
                }
            }
        }
    }

    async fn tell_now(&self, names: &Arc<Assignment>, held: &mut Option<(u64, Arc<Assignment>)>) -> Result<(), Error> {
        self.up().await?;
        let number = match &*self.0.keeper.state.borrow() {
            State::Up(number) => *number,
            State::Down(why) => return Err(Error::Down(why.clone())),
        };
        let known = held.as_ref().filter(|(of, _)| *of == number).map(|(_, known)| &**known);
        let Some(ask) = told::ask(known, names) else { return Ok(()) };
        // Encoding a large assignment would block a worker thread.
        let encoded = tokio::task::spawn_blocking(move || wire::encode(&ask)).await;
        let encoded = encoded.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(Error::Talk)?;
        done(self.call(&self.0.names, encoded, &[], TELL_LIMIT).await?)?;
        *held = Some((number, Arc::clone(names)));
        Ok(())
    }

    /// Has the resolver answer a container's DNS queries at this address. Returns once it does.
    pub(crate) async fn serve(&self, place: Place, task: WorkloadId, scope: Scope) -> Result<(), Error> {
        let Place { ns, at } = place;
        let netns = self.0.kernel.netns(ns).map_err(|source| Error::Namespace { task, source })?;
        let sockets = |source| Error::Sockets { task, source };
        let has_servers = !scope.servers.is_empty();
        let spot = Spot { netns: netns.identity().map_err(sockets)?, at };
        let ask = Ask::Serve { task, scope, spot };
        match self.ask(&self.0.serving, &ask, &[]).await? {
            Answer::Unsocketed => {}
            other
            @ (Answer::Done | Answer::Failed(_) | Answer::Hello { .. } | Answer::Held(_) | Answer::Counted(_)) => {
                return done(other);
            }
        }
        // Reuse the sockets that a replaced process had in this namespace, if there was one.
        let handover = &self.0.keeper.handover;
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
        done(self.ask(&self.0.serving, &Ask::Stop { task }, &[]).await?)
    }

    /// Has the resolver listen at these ports of the host, and at no others, until its process ends. Returns the ports
    /// at which it cannot, and why.
    pub(crate) async fn hold(
        &self,
        ports: impl IntoIterator<Item = (Listener, Vec<SocketAddr>)>,
    ) -> Result<BTreeMap<Listener, Closed>, Error> {
        match self.ask(&self.0.ports, &Ask::Hold(ports.into_iter().collect()), &[]).await? {
            Answer::Held(closed) => {
                self.0.keeper.handover.listened();
                Ok(closed.into_iter().collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// The containers that the resolver serves, including those that an earlier daemon asked for.
    pub(crate) async fn serving(&self) -> Result<BTreeSet<WorkloadId>, Error> {
        match self.ask(&self.0.serving, &Ask::Hello, &[]).await? {
            Answer::Hello { serving, .. } => Ok(serving),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn counts(&self) -> Result<shoal_dns::Counts, Error> {
        match self.ask(&self.0.counts, &Ask::Count, &[]).await? {
            Answer::Counted(counts) => Ok(counts),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(&self, talk: &Talk, ask: &Ask, fds: &[BorrowedFd<'_>]) -> Result<Answer, Error> {
        self.call(talk, wire::encode(ask).map_err(Error::Talk)?, fds, CALL_LIMIT).await
    }

    async fn call(&self, talk: &Talk, ask: Vec<u8>, fds: &[BorrowedFd<'_>], limit: Duration) -> Result<Answer, Error> {
        // Do this before taking the lock. Otherwise each caller in the queue would wait for the full time, one after
        // another.
        self.up().await?;
        let mut line = talk.0.lock().await;
        let number = match &*self.0.keeper.state.borrow() {
            State::Up(number) => *number,
            State::Down(why) => return Err(Error::Down(why.clone())),
        };
        let held = line.take().filter(|(of, _)| *of == number).map(|(_, line)| line);
        let answered = async {
            let open = match held {
                Some(open) => open,
                None => Line::connect(&super::socket(&self.0.keeper.run_dir)).await?,
            };
            open.send(&ask, fds).await?;
            let answer = open.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?.decode()?;
            Ok::<_, io::Error>((open, answer))
        };
        let (open, answer) = tokio::select! {
            answered = timeout(limit, answered) => match answered {
                Ok(answered) => answered.map_err(Error::Talk)?,
                Err(_) => return Err(Error::Talk(io::ErrorKind::TimedOut.into())),
            },
            // Fail with the reason as soon as the process goes down, instead of waiting for the timeout.
            why = self.goes_down() => return Err(Error::Down(why)),
        };
        *line = Some((number, open));
        Ok(answer)
    }

    /// Waits a moment for the process to come up.
    async fn up(&self) -> Result<(), Error> {
        let mut state = self.0.keeper.state.subscribe();
        let is_up = timeout(SILENT_AFTER, state.wait_for(|state| matches!(state, State::Up(_)))).await.is_ok();
        match self.trouble() {
            Some(why) if !is_up => Err(Error::Down(why)),
            Some(_) | None => Ok(()),
        }
    }

    async fn goes_down(&self) -> String {
        let mut state = self.0.keeper.state.subscribe();
        loop {
            if let State::Down(why) = &*state.borrow_and_update() {
                return why.clone();
            }
            // The sender lives as long as `self`.
            let _ = state.changed().await;
        }
    }
}

fn done(answer: Answer) -> Result<(), Error> {
    match answer {
        Answer::Done => Ok(()),
        Answer::Failed(why) => Err(Error::Refused(why)),
        other @ (Answer::Hello { .. } | Answer::Held(_) | Answer::Counted(_) | Answer::Unsocketed) => {
            Err(unexpected(&other))
        }
    }
}

fn unexpected(answer: &Answer) -> Error {
    Error::Talk(io::Error::other(format!("unexpected answer: {answer:?}")))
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
        client.0.keeper.state.send_replace(State::Up(0));

        client.tell(Arc::new(fixture::assignment(1, &[1])));
        let received = async { Line::from(resolver.accept().await.unwrap().0).receive().await.unwrap().unwrap() };
        tokio::select! {
            _ = timeout(CALL_LIMIT, client.keep_telling()) => panic!("the resolver got nothing"),
            frame = received => assert!(matches!(frame.decode().unwrap(), Ask::Tell(_))),
        }
    }
}
