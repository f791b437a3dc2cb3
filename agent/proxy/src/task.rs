//! One task of a route: its load, and the connections to it.
//!
//! A connection has one request at a time, also with h2c. On a shared one, a client that reads slowly would use up the window,
//! the streams or the allowance for small frames of all others.

use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use shoal_common::chain;
use socket2::{SockRef, TcpKeepalive};
use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    activity::{millis, now_ms},
    config::Backend,
    limits,
    sample::Tally,
    upload::Upload,
    upstream::Upstream,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a task is avoided after a connection to it has failed.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// How long an idle connection is kept. Servers close theirs after 2 s or more, and a request that meets such a close
/// cannot always be repeated.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// Notices a host that is gone while an answer is awaited or streamed.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(5)).with_retries(3);

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) name: String,
    /// See [`Backend::id`].
    pub(crate) id: u64,
    pub(crate) is_h2c: bool,
    /// Cancelled once the task has ended, or its host counts as down.
    pub(crate) gone: CancellationToken,
    pub(crate) addr: SocketAddr,
    load: AtomicU32,
    avoided_until_ms: AtomicU64,
    /// One for each thread.
    pools: Box<[Mutex<Pool>]>,
}

#[derive(Debug, Default)]
struct Pool {
    /// Each connection with the time of its last use, the latest last.
    idle: Vec<(Connection, u64)>,
    is_swept: bool,
}

/// Dropping it ends its [`Drivers`].
#[derive(Debug)]
enum Connection {
    H1(http1::SendRequest<Upload>, DropGuard),
    H2(http2::SendRequest<Upload>, DropGuard),
}

/// Runs the futures of one connection. By themselves they would wait for ever for a task that does not read, and keep a body
/// and its charges.
#[derive(Debug, Clone, Default)]
struct Drivers(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Drivers {
    fn execute(&self, future: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(future));
    }
}

impl Task {
    pub(crate) fn new(backend: &Backend, workers: usize) -> Self {
        Self {
            name: backend.name.clone(),
            id: backend.id,
            is_h2c: backend.is_h2c,
            gone: CancellationToken::new(),
            addr: backend.addr,
            load: 0.into(),
            avoided_until_ms: 0.into(),
            pools: (0..workers).map(|_| Mutex::default()).collect(),
        }
    }

    /// How many requests the task has from this proxy.
    pub(crate) fn load(&self) -> u32 {
        self.load.load(Relaxed)
    }

    pub(crate) fn is_avoided(&self, now: u64) -> bool {
        now < self.avoided_until_ms.load(Relaxed)
    }

    async fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(self.addr).await?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        socket.set_recv_buffer_size(limits::RECEIVE_BYTES)?;
        socket.set_tcp_notsent_lowat(limits::UNSENT_BYTES)?;
        let drivers = Drivers::default();
        let guard = drivers.0.clone().drop_guard();
        if self.is_h2c {
            let handshake = limits::of_h2c_task(drivers.clone()).handshake(TokioIo::new(stream));
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            drivers.execute(connection);
            return Ok(Connection::H2(sender, guard));
        }
        let handshake = limits::of_task().handshake(TokioIo::new(Upstream::new(stream)));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        drivers.execute(connection.with_upgrades());
        Ok(Connection::H1(sender, guard))
    }

    fn take(&self, worker: usize, now: u64) -> Option<Connection> {
        let idle = &mut self.pools[worker].lock().idle;
        while let Some((connection, _)) = idle.pop().filter(|(_, since)| now < since + millis(KEPT_FOR)) {
            match &connection {
                Connection::H1(sender, _) if sender.is_ready() => return Some(connection),
                Connection::H2(sender, _) if !sender.is_closed() => return Some(connection),
                Connection::H1(..) | Connection::H2(..) => {}
            }
        }
        None
    }

    fn keep(self: &Arc<Self>, worker: usize, connection: Connection) {
        let mut pool = self.pools[worker].lock();
        pool.idle.push((connection, now_ms()));
        if !std::mem::replace(&mut pool.is_swept, true) {
            tokio::spawn(Arc::clone(self).sweep(worker));
        }
    }

    /// Closes the connections that stay idle, until there are none.
    async fn sweep(self: Arc<Self>, worker: usize) {
        loop {
            sleep(KEPT_FOR).await;
            let (mut pool, now) = (self.pools[worker].lock(), now_ms());
            pool.idle.retain(|(_, since)| now < since + millis(KEPT_FOR));
            pool.is_swept = !pool.idle.is_empty();
            if !pool.is_swept {
                return;
            }
        }
    }
}

/// One request at a task. Dropping it gives its connection back.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) task: Arc<Task>,
    /// Where the answer is counted, if it belongs to a sample.
    pub(crate) tally: Option<Arc<Tally>>,
    worker: usize,
    connection: Option<Connection>,
    /// Whether the whole answer has passed. Otherwise a connection of h2c may still hold its stream.
    pub(crate) is_reusable: bool,
}

/// Why a task has not answered.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No byte of the request was written.
    Unsent(Box<Request<Upload>>),
    Broken(String),
    Late,
}

impl Lease {
    pub(crate) fn new(task: Arc<Task>, worker: usize) -> Self {
        task.load.fetch_add(1, Relaxed);
        Self { task, tally: None, worker, connection: None, is_reusable: false }
    }

    /// After a failure, the task is avoided for a while.
    pub(crate) async fn connect(&mut self, now: u64) -> io::Result<()> {
        self.connection = self.task.take(self.worker, now);
        if self.connection.is_none() {
            // Most requests find a connection, so this future must not make each of them larger.
            let connected = Box::pin(timeout(CONNECT_TIMEOUT, self.task.connect())).await;
            let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let until = if connected.is_ok() { 0 } else { now_ms() + millis(AVOIDED_FOR) };
            self.task.avoided_until_ms.store(until, Relaxed);
            self.connection = Some(connected?);
        }
        Ok(())
    }

    pub(crate) async fn send(&mut self, request: Request<Upload>) -> Result<Response<Incoming>, Failure> {
        let failure = |mut error: TrySendError<Request<Upload>>| match error.take_message() {
            Some(request) => Failure::Unsent(Box::new(request)),
            None => Failure::Broken(chain(&error.into_error())),
        };
        match &mut self.connection {
            Some(Connection::H1(sender, _)) => sender.try_send_request(request).await.map_err(failure),
            Some(Connection::H2(sender, _)) => Box::pin(sender.try_send_request(request)).await.map_err(failure),
            None => Err(Failure::Unsent(Box::new(request))),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.task.load.fetch_sub(1, Relaxed);
        match self.connection.take() {
            Some(Connection::H1(sender, guard)) if sender.is_ready() => {
                self.task.keep(self.worker, Connection::H1(sender, guard));
            }
            // The connection may not have noticed yet that its answer is complete. If that was cut off, it closes.
            Some(Connection::H1(mut sender, guard)) if !sender.is_closed() => {
                let (task, worker) = (Arc::clone(&self.task), self.worker);
                tokio::spawn(async move {
                    if let Ok(Ok(())) = timeout(KEPT_FOR, sender.ready()).await {
                        task.keep(worker, Connection::H1(sender, guard));
                    }
                });
            }
            Some(Connection::H2(sender, guard)) if self.is_reusable && !sender.is_closed() => {
                self.task.keep(self.worker, Connection::H2(sender, guard));
            }
            Some(Connection::H1(..) | Connection::H2(..)) | None => {}
        }
    }
}
