//! Finds the proxy's processes of this host, and starts a new one.

use std::{
    fs, io,
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    Host, helper,
    proxy::{
        self,
        wire::{Peer, Reply, Request},
    },
};

const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_POLL: Duration = Duration::from_millis(5);

/// The processes that an earlier daemon has left, each with its listening sockets. One with another memory limit is not
/// current, so a changed setting replaces it.
pub(super) async fn running(host: &Host) -> Vec<(Peer, Vec<OwnedFd>)> {
    let mut all = Peer::all(host.run_dir()).await;
    for (peer, _) in all.iter_mut().filter(|(peer, _)| peer.is_current) {
        let limit = peer.ask(&Request::GetMemoryLimit, &[]).await;
        peer.is_current = matches!(limit, Ok(Reply::MemoryLimit { bytes }) if bytes == host.proxy_memory_bytes());
    }
    all
}

/// Starts a proxy, and waits until it answers.
pub(super) async fn start(host: &Host) -> io::Result<Peer> {
    let dir = proxy::sockets_dir(host.run_dir());
    fs::create_dir_all(&dir)?;
    // A proxy cannot delete its own socket.
    for path in fs::read_dir(&dir)?.flatten().map(|entry| entry.path()) {
        if UnixStream::connect(&path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            fs::remove_file(path)?;
        }
    }
    let socket = dir.join(format!("{:08x}", rand::random::<u32>()));
    let mut command = helper::command(host.program(), proxy::VERB);
    command.arg(&socket).arg(host.access_log_dir());
    command.arg(host.cgroup_parent()).arg(host.proxy_memory_bytes().to_string());
    // The daemon's environment may have the password of an HTTP proxy.
    command
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| ["SHOAL_LOG", "JOURNAL_STREAM"].iter().any(|it| name == it)));
    let mut child = command.spawn()?;
    let end = Instant::now() + START_TIMEOUT;
    while Instant::now() < end {
        if let Some((peer, _)) = Peer::at(&socket).await {
            return Ok(peer);
        }
        if let Some(status) = child.try_wait()? {
            return Err(io::Error::other(format!("it has ended with {status}; the daemon's log says why")));
        }
        sleep(START_POLL).await;
    }
    child.kill().await?;
    Err(io::Error::other("it does not answer after its start"))
}
