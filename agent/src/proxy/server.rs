//! The main loop of the proxy's process, which gives up its privileges and then serves the requests of daemons.

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shoal_common::route::HTTPS_PORT;
use shoal_proxy::{
    Limits, Proxy,
    access::{self, AccessLog},
    spool::{self, Spool},
};
use std::{
    io,
    net::TcpListener,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net,
    },
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::UnixListener,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    confine,
    wire::{Reply, Request},
};
use crate::helper::wire::{BUILD, Connection, encode};

const MAX_CONNECTIONS: u64 = 100_000;
const MAX_THREADS: usize = 16;
/// How long a retired process keeps its connections.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a process without sockets waits for a daemon.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(500);

pub(super) fn run(socket: &Path, log_dir: &Path, cgroup_parent: &str, memory_bytes: u64) -> io::Result<()> {
    confine::close_inherited()?;
    confine::limit_memory(cgroup_parent, memory_bytes);
    let log = access::open(log_dir).inspect_err(|error| tracing::warn!(%error, "the proxy keeps no access log")).ok();
    let spool = spool::open(log_dir).inspect_err(|error| tracing::warn!(%error, "the proxy spools no answers")).ok();
    let control = net::UnixListener::bind(socket)?;
    control.set_nonblocking(true)?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
    // The other files are for the connections to tasks.
    let connections = files.map_or(MAX_CONNECTIONS, |files| MAX_CONNECTIONS.min(files / 4 * 3));
    confine::drop_privileges(socket.parent().unwrap_or(socket))?;
    let log = log.map_or(Ok(AccessLog::default()), AccessLog::start)?;
    let limits = Limits { connections: usize::try_from(connections).unwrap_or(usize::MAX), memory_bytes };
    let proxy = Proxy::start(threads, limits, log, spool.map(|file| Spool::start(file, limits)).transpose()?)?;
    let server = Arc::new(Server { proxy, memory_bytes, listening: Mutex::default() });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let control = UnixListener::from_std(control)?;
        tokio::select! {
            () = server.until_done() => Ok(()),
            never = server.accept(control) => never,
        }
    })
}

struct Server {
    proxy: Proxy,
    memory_bytes: u64,
    listening: Mutex<Listening>,
}

#[derive(Default)]
struct Listening {
    sockets: Vec<TcpListener>,
    accepting: JoinSet<io::Result<()>>,
    retired: Option<Instant>,
}

impl Server {
    async fn accept(self: &Arc<Self>, control: UnixListener) -> io::Result<()> {
        loop {
            let Ok((stream, _)) = control.accept().await else {
                // No file descriptor is left.
                sleep(CHECK_EVERY).await;
                continue;
            };
            let server = Arc::clone(self);
            tokio::spawn(async move {
                if let Err(error) = server.answer(stream.into()).await {
                    tracing::debug!(%error, "the proxy has lost its connection to a daemon");
                }
            });
        }
    }

    async fn until_done(self: &Arc<Self>) {
        let begun = Instant::now();
        loop {
            sleep(CHECK_EVERY).await;
            let listening = self.listening.lock();
            // Each connection of a daemon holds the server.
            let is_abandoned =
                listening.sockets.is_empty() && Arc::strong_count(self) == 1 && begun.elapsed() > IDLE_TIMEOUT;
            let is_overdue = listening.retired.is_some_and(|since| since.elapsed() > RETIRE_TIMEOUT);
            if is_overdue || ((is_abandoned || listening.retired.is_some()) && self.proxy.counts().connections == 0) {
                break;
            }
        }
        sleep(2 * access::WRITE_EVERY).await;
    }

    async fn answer(&self, daemon: Connection) -> io::Result<()> {
        while let Some(frame) = daemon.receive().await? {
            let mut sockets = Vec::new();
            let reply = match frame.decode()? {
                Request::Hello => {
                    let listening = self.listening.lock();
                    sockets = listening.sockets.iter().map(TcpListener::try_clone).collect::<io::Result<_>>()?;
                    Reply::Hello { build: BUILD.to_owned(), is_retiring: listening.retired.is_some() }
                }
                Request::Retire => {
                    self.listen(Vec::new()).await?;
                    self.listening.lock().retired.get_or_insert_with(Instant::now);
                    self.proxy.retire();
                    Reply::Done
                }
                Request::Configure(config) => {
                    self.proxy.configure(Arc::unwrap_or_clone(config));
                    Reply::Done
                }
                Request::SetCertificates(all) => {
                    self.proxy.set_certificates(&all);
                    Reply::Done
                }
                Request::SetFiles(all) => {
                    self.proxy.set_files(&all);
                    Reply::Done
                }
                Request::Listen => self.listen(frame.fds).await.map(|()| Reply::Done)?,
                Request::Ping => Reply::Alive { is_draining: self.proxy.is_draining() },
                Request::GetMemoryLimit => Reply::MemoryLimit { bytes: self.memory_bytes },
                Request::Count => Reply::Counts(self.proxy.counts()),
                Request::Sample(service) => Reply::Samples(self.proxy.sample(&service)),
            };
            daemon.send(&encode(&reply)?, &Vec::from_iter(sockets.iter().map(AsFd::as_fd))).await?;
        }
        Ok(())
    }

    /// Returns when the former sockets are closed.
    async fn listen(&self, sockets: Vec<OwnedFd>) -> io::Result<()> {
        let (sockets, mut accepting) = (Vec::from_iter(sockets.into_iter().map(TcpListener::from)), JoinSet::new());
        for socket in &sockets {
            accepting.spawn(self.proxy.clone().serve(socket.try_clone()?, socket.local_addr()?.port() == HTTPS_PORT));
        }
        self.listening.lock().sockets = sockets;
        std::mem::swap(&mut self.listening.lock().accepting, &mut accepting);
        accepting.shutdown().await;
        Ok(())
    }
}
