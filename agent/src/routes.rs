//! The daemon's side of routes. It keeps one [`crate::proxy`] of this build serving the host's assignment, and retires all others.
//!
//! The proxy gets a new table once the kernel leads to its tasks. The host acknowledges an assignment that removes a
//! task only when its proxy has no request there, and the task's host waits for those acknowledgements before the stop
//! signal.

mod launch;

use shoal_common::{Generation, assignment::Assignment};
use shoal_proxy::Config;
use shoal_rt::Backoff;
use socket2::Socket;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::proxy::{
    certificates::{Certificates, KeyPairs},
    config,
    files::RouteFiles,
    wire::{Peer, Reply, Request},
};
use crate::{
    Host,
    helper::Restarts,
    network::progress::Converged,
    resolver::listening_socket,
    yielded::{Holder, proxy_listeners},
};

const PING_EVERY: Duration = Duration::from_secs(1);
/// How often the proxy is asked while the end of a task waits for its requests.
const DRAIN_POLL: Duration = Duration::from_millis(10);
/// How long a new table waits until the kernel leads to its tasks.
const KERNEL_TIMEOUT: Duration = Duration::from_millis(500);
/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// The pause between two attempts to get a port that another process of Shoal has. Finding that process is costly.
const BIND_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// How many connections wait in the kernel, as while a process is replaced.
const BACKLOG: i32 = 4096;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The proxy has no request at a task that has stopped serving in this generation or before. `None`: there is no proxy
    /// to wait for.
    pub(crate) settled: Option<Generation>,
    /// Why routes are not served here, or not at all ports.
    pub(crate) problem: Option<String>,
}

impl Progress {
    /// The part of the kernel's generation that the proxy has reached too.
    pub(crate) fn limit(&self, kernel: Generation) -> Generation {
        self.settled.map_or(kernel, |settled| settled.min(kernel))
    }
}

/// The process that serves, and what it has been sent.
struct Current {
    peer: Peer,
    config: Option<Arc<Config>>,
    certificates: Option<KeyPairs>,
    files: Option<RouteFiles>,
    sockets: usize,
}

pub(crate) struct Supervisor {
    host: Host,
    converged: watch::Receiver<Converged>,
    certificates: watch::Receiver<KeyPairs>,
    files: watch::Receiver<RouteFiles>,
    progress: watch::Sender<Progress>,
    sockets: BTreeMap<SocketAddr, Socket>,
    /// Why a socket is missing that is not yielded, and when to try again.
    unbound: Option<(String, Instant)>,
    bind_pause: Backoff,
    current: Option<Current>,
    /// The processes that retire once the current one serves.
    others: Vec<Peer>,
}

impl Supervisor {
    pub(crate) fn new(
        host: Host,
        converged: watch::Receiver<Converged>,
        certificates: &Certificates,
        files: watch::Receiver<RouteFiles>,
    ) -> Self {
        Self {
            host,
            converged,
            certificates: certificates.subscribe(),
            files,
            progress: watch::Sender::default(),
            sockets: BTreeMap::new(),
            unbound: None,
            bind_pause: Backoff::new(BIND_RETRY.0, BIND_RETRY.1),
            current: None,
            others: Vec::new(),
        }
    }

    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Never returns. When the future is dropped, the proxy goes on.
    pub(crate) async fn run(mut self, mut assignments: watch::Receiver<Arc<Assignment>>) {
        // Visitors wait during each pause, so one answer of a proxy makes the next pause short again.
        let mut restarts = Restarts::new(RETRY, Duration::ZERO);
        let (mut source, mut wanted) = (Arc::<Assignment>::default(), None);
        let mut yields = self.host.yielded().changes();
        self.adopt().await;
        loop {
            let assignment = assignments.borrow_and_update().clone();
            if (&assignment.node, &assignment.ingress) != (&source.node, &source.ingress) {
                let next = config::of(&assignment).map(Arc::new);
                if next != wanted && wanted.is_some() {
                    let is_seen = |kernel: &Converged| kernel.seen >= assignment.generation;
                    let _ = timeout(KERNEL_TIMEOUT, self.converged.wait_for(is_seen)).await;
                }
                wanted = next;
            }
            source = assignment;
            let pause = match &wanted {
                Some(config) => self.pass(config, source.generation, &mut restarts).await,
                // Without an assignment, a proxy keeps what an earlier daemon has sent it.
                None if source.node.is_none() => Duration::MAX,
                None => self.stop().await,
            };
            let ends = async {
                match &self.current {
                    Some(current) if wanted.is_some() => current.peer.ends().await,
                    Some(_) | None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = assignments.changed() => {}
                Ok(()) = self.certificates.changed() => {}
                Ok(()) = self.files.changed() => {}
                Ok(()) = yields.changed() => {}
                () = ends => {}
                () = shoal_rt::clock::tick(pause) => {}
            }
        }
    }

    /// Finds the processes that an earlier daemon has left, and duplicates their sockets.
    async fn adopt(&mut self) {
        let address = |fd: OwnedFd| {
            let socket = Socket::from(fd);
            Some((socket.local_addr().ok()?.as_socket()?, socket))
        };
        for (peer, sockets) in launch::running(&self.host).await {
            self.sockets.extend(sockets.into_iter().filter_map(address));
            match self.current {
                None if peer.is_current => self.current = Some(Current::of(peer)),
                None | Some(_) => self.others.push(peer),
            }
        }
    }

    /// Returns how long to wait for the next pass.
    async fn pass(&mut self, config: &Arc<Config>, generation: Generation, restarts: &mut Restarts) -> Duration {
        self.bind().await;
        let before = self.progress.borrow().settled.unwrap_or_default();
        let problem = self.yielded_port().or_else(|| self.unbound.as_ref().map(|(why, _)| why.clone()));
        let (progress, pause) = match self.serve(config).await {
            Ok(true) => (Progress { settled: Some(before), problem }, DRAIN_POLL),
            Ok(false) => (Progress { settled: Some(generation), problem }, PING_EVERY),
            Err(error) => {
                if let Some(current) = self.current.take() {
                    current.peer.kill().await;
                }
                (
                    Progress { settled: None, problem: Some(format!("its proxy does not run: {error}")) },
                    restarts.pause(),
                )
            }
        };
        if progress.settled.is_some() {
            restarts.note_up();
        }
        if let Some(problem) = progress.problem.as_ref().filter(|_| self.progress.borrow().problem != progress.problem)
        {
            tracing::error!(problem, "this host does not serve its routes");
        }
        self.progress.send_replace(progress);
        pause
    }

    /// Sends the process what it lacks. Returns whether it still has requests at tasks that are about to end.
    async fn serve(&mut self, config: &Arc<Config>) -> io::Result<bool> {
        let current = match &mut self.current {
            Some(current) => current,
            none => none.insert(Current::of(launch::start(&self.host).await?)),
        };
        let certificates = self.certificates.borrow_and_update().clone();
        // A process of an earlier daemon may have certificates that this one could not read.
        if !certificates.is_empty() && current.certificates.as_ref() != Some(&certificates) {
            current.peer.ask(&Request::SetCertificates(Arc::clone(&certificates)), &[]).await?;
            current.certificates = Some(certificates);
        }
        let files = self.files.borrow_and_update().clone();
        if current.files.replace(Arc::clone(&files)).is_none_or(|sent| !Arc::ptr_eq(&sent, &files)) {
            current.peer.ask(&Request::SetFiles(files), &[]).await?;
        }
        if current.config.replace(Arc::clone(config)).as_ref() != Some(config) {
            current.peer.ask(&Request::Configure(Arc::clone(config)), &[]).await?;
        }
        if current.sockets != self.sockets.len() {
            current.peer.ask(&Request::Listen, &Vec::from_iter(self.sockets.values().map(AsFd::as_fd))).await?;
            current.sockets = self.sockets.len();
        }
        retire(std::mem::take(&mut self.others)).await;
        Ok(matches!(current.peer.ask(&Request::Ping, &[]).await?, Reply::Alive { is_draining: true }))
    }

    /// Gives the ports back. Returns how long to wait for the next pass.
    async fn stop(&mut self) -> Duration {
        self.others.extend(self.current.take().map(|current| current.peer));
        (self.sockets, self.unbound) = Default::default();
        retire(std::mem::take(&mut self.others)).await;
        self.progress.send_if_modified(|progress| std::mem::take(progress) != Progress::default());
        Duration::MAX
    }

    /// Opens the listening sockets that are missing.
    async fn bind(&mut self) {
        self.unbound.take_if(|(_, retry_at)| Instant::now() >= *retry_at);
        if self.unbound.is_some() {
            return;
        }
        for listener in proxy_listeners() {
            let (at, claim) = (listener.at, (Holder::Proxy, listener));
            if self.sockets.contains_key(&at) || self.host.yielded().now().contains_key(&claim) {
                continue;
            }
            let opened = tokio::task::spawn_blocking(move || listening_socket(listener)).await;
            match opened.unwrap_or_else(|panic| Err((panic.to_string(), None))) {
                Ok(socket) => self.sockets.extend(socket.filter(|it| it.listen(BACKLOG).is_ok()).map(|it| (at, it))),
                Err((_, Some(owner))) => self.host.yielded().change(|yields| drop(yields.insert(claim, owner))),
                Err((why, None)) => {
                    self.unbound.get_or_insert_with(|| (why, Instant::now() + self.bind_pause.delay()));
                }
            }
        }
    }

    /// Says which port this host has left to another program.
    fn yielded_port(&self) -> Option<String> {
        let yields = self.host.yielded().now();
        let (listener, owner) = proxy_listeners().find_map(|it| Some((it, yields.get(&(Holder::Proxy, it))?)))?;
        Some(format!("{listener} is in use by {owner}"))
    }
}

impl Current {
    fn of(peer: Peer) -> Self {
        Self { peer, config: None, certificates: None, files: None, sockets: 0 }
    }
}

async fn retire(peers: Vec<Peer>) {
    for peer in peers {
        if peer.ask(&Request::Retire, &[]).await.is_err() {
            peer.kill().await;
        }
    }
}
