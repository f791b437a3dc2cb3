//! The requests of the daemon to a proxy, its replies, and the daemon's end of a connection.

use serde::{Deserialize, Serialize};
use shoal_common::route::HostName;
use shoal_proxy::{Config, Counts, KeyPair, Sample};
use std::{
    collections::BTreeMap,
    fs, io,
    os::fd::{BorrowedFd, OwnedFd},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

use super::files::RouteFiles;
use crate::helper::{
    process::Process,
    wire::{BUILD, Connection, Frame, encode},
};

/// A process that has not answered for this long is killed. That breaks its connections, so a busy host must not cause it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// `Hello`, `Retire` and their replies must not change, because every build has to understand them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Hello,
    Retire,
    Configure(Arc<Config>),
    SetCertificates(Arc<BTreeMap<HostName, KeyPair>>),
    SetFiles(RouteFiles),
    /// Accepts clients at the sockets that come with this request, and at no others.
    Listen,
    /// The reply is [`Reply::Alive`].
    Ping,
    Count,
    /// See [`shoal_proxy::Proxy::sample`].
    Sample(String),
    GetMemoryLimit,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The listening sockets come with it.
    Hello {
        build: String,
        is_retiring: bool,
    },
    Done,
    /// See [`shoal_proxy::Proxy::is_draining`].
    Alive {
        is_draining: bool,
    },
    Counts(Counts),
    Samples(Vec<Sample>),
    MemoryLimit {
        bytes: u64,
    },
}

/// A proxy, as the daemon sees it.
#[derive(Debug)]
pub(crate) struct Peer {
    connection: Connection,
    process: Option<Process>,
    /// Whether it is of this build, and has not retired.
    pub(crate) is_current: bool,
}

impl Peer {
    /// All proxies of the host, each with its listening sockets. One that does not answer is killed.
    pub(crate) async fn all(run_dir: &Path) -> Vec<(Self, Vec<OwnedFd>)> {
        let mut all = Vec::new();
        for entry in fs::read_dir(super::sockets_dir(run_dir)).into_iter().flatten().flatten() {
            all.extend(Self::at(&entry.path()).await);
        }
        all
    }

    pub(crate) async fn at(socket: &Path) -> Option<(Self, Vec<OwnedFd>)> {
        let connection = Connection::connect(socket).await.ok()?;
        let mut peer = Self { process: Process::behind(&connection).ok().flatten(), connection, is_current: false };
        match peer.exchange(&Request::Hello, &[]).await.and_then(|frame| Ok((frame.decode()?, frame.fds))) {
            Ok((Reply::Hello { build, is_retiring }, sockets)) => {
                peer.is_current = build == BUILD && !is_retiring;
                Some((peer, sockets))
            }
            Ok(_) | Err(_) => {
                peer.kill().await;
                None
            }
        }
    }

    pub(crate) async fn ask(&self, request: &Request, sockets: &[BorrowedFd<'_>]) -> io::Result<Reply> {
        self.exchange(request, sockets).await?.decode()
    }

    async fn exchange(&self, request: &Request, sockets: &[BorrowedFd<'_>]) -> io::Result<Frame> {
        let exchange = async {
            self.connection.send(&encode(request)?, sockets).await?;
            self.connection.receive().await?.ok_or_else(|| io::Error::other("it has ended"))
        };
        timeout(ANSWER_TIMEOUT, exchange).await?
    }

    pub(crate) async fn ends(&self) {
        self.connection.ends().await;
    }

    pub(crate) async fn kill(self) {
        let Some(process) = self.process else { return };
        if !matches!(tokio::task::spawn_blocking(move || process.kill(KILL_TIMEOUT)).await, Ok(Ok(true))) {
            tracing::warn!("cannot end a proxy of this host");
        }
    }
}
