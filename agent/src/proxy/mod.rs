//! The proxy's process, which serves the cluster's routes with [`shoal_proxy`].
//!
//! It is a separate process, so that it needs no privileges, and goes on while the daemon is down. The daemon gives it the
//! listening sockets and keeps duplicates, so clients wait in the kernel's queue while a crashed process is replaced. After
//! an upgrade, the next daemon gets the sockets from the old process, and passes them to a new one. The old one then retires:
//! it accepts nothing more, and ends with its last connection.

pub(crate) mod certificates;
pub(crate) mod config;
pub(crate) mod confine;
pub(crate) mod files;
pub(crate) mod held;
mod logs;
mod server;
pub(crate) mod wire;

use shoal_proxy::{Counts, Sample};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(crate) use certificates::Certificates;
pub(crate) use logs::lines;
pub use shoal_proxy::{BUCKETS_SECONDS, RouteCounts};

use wire::{Peer, Reply, Request};

/// The subcommand of the proxy: `shoal proxy SOCKET LOG_DIR CGROUP_PARENT MEMORY_BYTES`.
pub const VERB: &str = "proxy";

/// Runs the proxy until it has retired. It must be called while the process has only one thread.
pub fn serve(socket: &Path, log_dir: &Path, cgroup_parent: &str, memory_bytes: u64) -> ExitCode {
    match server::run(socket, log_dir, cgroup_parent, memory_bytes) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the proxy of this host has failed");
            ExitCode::FAILURE
        }
    }
}

/// Each process has a socket in this directory.
pub(crate) fn sockets_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("proxies")
}

/// The counters of the process that serves. `None` if there is none.
pub(crate) async fn counts(run_dir: &Path) -> Option<Counts> {
    let (peer, _) = Peer::all(run_dir).await.into_iter().find(|(peer, _)| peer.is_current)?;
    if let Ok(Reply::Counts(counts)) = peer.ask(&Request::Count, &[]).await { Some(counts) } else { None }
}

/// See [`shoal_proxy::Proxy::sample`].
pub(crate) async fn sample(run_dir: &Path, service: &str) -> Option<Vec<Sample>> {
    let (peer, _) = Peer::all(run_dir).await.into_iter().find(|(peer, _)| peer.is_current)?;
    if let Ok(Reply::Samples(all)) = peer.ask(&Request::Sample(service.to_owned()), &[]).await {
        Some(all)
    } else {
        None
    }
}

/// Ends all proxies of a host that leaves its cluster.
pub(crate) async fn quit(run_dir: &Path) {
    for (peer, _) in Peer::all(run_dir).await {
        peer.kill().await;
    }
}
