//! Keep-alive pings for systemd's watchdog (`WatchdogSec=` in the unit). If they stop, systemd restarts the daemon,
//! while the containers run on.

use shoal_rt::apart::{self, Threads};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Sends pings as long as all async runtimes make progress. This task runs on the daemon's main runtime, and before
/// each ping it runs a task on each of the others.
pub(super) async fn run(patience: Duration, threads: Threads, end: CancellationToken) {
    while !end.is_cancelled() {
        apart::on(&threads.raft, async {}).await;
        apart::on(&threads.hosts, async {}).await;
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]) {
            tracing::warn!(%error, "cannot tell systemd that this daemon is alive");
        }
        end.run_until_cancelled(sleep(patience / 3)).await;
    }
}
